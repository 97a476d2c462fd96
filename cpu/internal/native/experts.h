// The operations of a mixture of experts, except for its GEMM.
#include "ops.h"

typedef struct {
  const float *logits;
  int32_t *chosen, *slot, *source, *offsets;
  float *weights;
  const int32_t *counted;
  int32_t *load; // or NULL
  int64_t rows, experts, count;
  int normalize;
} gk_route_args;

typedef struct {
  const float *logits;
  const int32_t *chosen, *slot;
  const float *dweights;
  void *dlogits;
  int64_t rows, experts, count;
  int normalize;
} gk_route_backward_args;

typedef struct {
  const void *src;
  const int32_t *slot;
  void *dst;
  int64_t rows, count, dim;
  int accumulate;
} gk_combine_rows_args;

typedef struct {
  const void *gate_up;
  const float *weights;
  void *out;        // backward: DGateUp
  const void *dout; // backward
  float *dweights;  // backward
  int64_t rows, dim;
  int sigmoid;
} gk_expert_swiglu_args;

#ifdef GK_LEVEL
// choose_experts finds a row's largest logits by insertion into the sorted list `keys`.
static void choose_experts(const float *logits, int64_t experts, int64_t count, int32_t *chosen, float *keys) {
  for (int64_t e = 0; e < experts; e++) {
    const float key = logits[e] == logits[e] ? logits[e] : INFINITY;
    if (e >= count && key <= keys[count - 1]) continue;
    int64_t j = e < count ? e : count - 1;
    for (; j > 0 && key > keys[j - 1]; j--) keys[j] = keys[j - 1], chosen[j] = chosen[j - 1];
    keys[j] = key, chosen[j] = (int32_t)e;
  }
}

// routing_softmax sets p to a row's probabilities. p needs room for whole vectors.
static void routing_softmax(float *p, const float *logits, int64_t experts, const int32_t *chosen, int64_t count, int normalize) {
  const int64_t padded = (experts + LANES - 1) / LANES * LANES;
  const float largest = logits[chosen[0]];
  for (int64_t e = 0; e < padded; e++) p[e] = normalize || e >= experts ? -INFINITY : logits[e] - largest;
  for (int64_t j = 0; j < count; j++) p[chosen[j]] = logits[chosen[j]] - largest;
  vf sum = v_set(0);
  for (int64_t e = 0; e < padded; e += LANES) {
    vf x = v_load(p + e);
    v_exps(&x, 1);
    v_store(p + e, x);
    sum = v_add(sum, x);
  }
  const vf total = v_set(v_sum(sum));
  for (int64_t e = 0; e < padded; e += LANES) v_store(p + e, v_div(v_load(p + e), total));
}

// sort_choices is a counting sort. Until then, slot holds the bits of each choice's weight.
static void sort_choices(const gk_route_args *o, int32_t *next) {
  memset(o->offsets, 0, (size_t)(o->experts + 1) * 4);
  if (o->load != NULL) memset(o->load, 0, (size_t)o->experts * 4);
  for (int64_t i = 0; i < o->rows * o->count; i++) o->offsets[o->chosen[i] + 1]++;
  for (int64_t e = 0; e < o->experts; e++) o->offsets[e + 1] += next[e] = o->offsets[e];
  for (int64_t t = 0, i = 0; t < o->rows; t++) {
    for (int64_t j = 0; j < o->count; j++, i++) {
      const int32_t slot = next[o->chosen[i]]++;
      memcpy(o->weights + slot, o->slot + i, 4);
      o->slot[i] = slot, o->source[slot] = (int32_t)t;
      if (o->load != NULL) o->load[o->chosen[i]] += o->counted[t] >= 0;
    }
  }
}

static void route(const gk_call *c, int thread, int threads, int type) {
  const gk_route_args *o = c->args;
  void *scratch = gk_pool_scratch(c->ctx->pool, thread);
  (void)type; // always fp32
  if (c->phase == 1) {
    if (thread == 0) sort_choices(o, scratch);
    return;
  }
  int64_t begin, end;
  gk_split(o->rows, 1, thread, threads, &begin, &end);
  for (int64_t t = begin; t < end; t++) {
    const float *logits = o->logits + t * o->experts;
    int32_t *chosen = o->chosen + t * o->count;
    choose_experts(logits, o->experts, o->count, chosen, scratch);
    routing_softmax(scratch, logits, o->experts, chosen, o->count, o->normalize);
    for (int64_t j = 0; j < o->count; j++) memcpy(o->slot + t * o->count + j, (float *)scratch + chosen[j], 4);
  }
}

INLINED void route_backward(const gk_call *c, int thread, int threads, int type) {
  const gk_route_backward_args *o = c->args;
  float *p = gk_pool_scratch(c->ctx->pool, thread), *dp = p + o->experts + LANES;
  int64_t begin, end;
  gk_split(o->rows, 1, thread, threads, &begin, &end);
  for (int64_t t = begin; t < end; t++) {
    const int32_t *chosen = o->chosen + t * o->count;
    routing_softmax(p, o->logits + t * o->experts, o->experts, chosen, o->count, o->normalize);
    memset(dp, 0, (size_t)(o->experts + LANES) * 4);
    float mean = 0;
    for (int64_t j = 0; j < o->count; j++) {
      dp[chosen[j]] = o->dweights[o->slot[t * o->count + j]];
      mean += p[chosen[j]] * dp[chosen[j]];
    }
    for (int64_t e = 0; e < o->experts; e += LANES)
      v_st(at_w(o->dlogits, type, t * o->experts), type, e, o->experts, v_mul(v_load(p + e), v_sub(v_load(dp + e), v_set(mean))));
  }
}

INLINED void combine_rows(const gk_call *c, int thread, int threads, int type) {
  const gk_combine_rows_args o = *(const gk_combine_rows_args *)c->args; // a copy, which stores cannot alias
  int64_t begin, end;
  gk_split(o.rows, 1, thread, threads, &begin, &end);
  for (int64_t t = begin; t < end; t++) {
    void *dst = at_w(o.dst, type, t * o.dim);
    for (int64_t i = 0; i < o.dim; i += LANES) {
      vf sum = o.accumulate ? v_ld(dst, type, i, o.dim) : v_set(0);
      for (int64_t j = 0; j < o.count; j++) sum = v_add(sum, v_ld(at(o.src, type, o.slot[t * o.count + j] * o.dim), type, i, o.dim));
      v_st(dst, type, i, o.dim, sum);
    }
  }
}

INLINED vf v_sigmoid(vf x) {
  x = v_sub(v_set(0), x);
  v_exps(&x, 1);
  return v_div(v_set(1), v_add(v_set(1), x));
}

INLINED void expert_swiglu(const gk_call *c, int thread, int threads, int type) {
  const gk_expert_swiglu_args o = *(const gk_expert_swiglu_args *)c->args;
  int64_t begin, end;
  gk_split(o.rows, 1, thread, threads, &begin, &end);
  for (int64_t t = begin; t < end; t++) {
    const vf weight = o.sigmoid ? v_sigmoid(v_set(o.weights[t])) : v_set(o.weights[t]);
    const void *gates = at(o.gate_up, type, 2 * t * o.dim), *ups = at(gates, type, o.dim);
    for (int64_t i = 0; i < o.dim; i += LANES) {
      const vf gate = v_ld(gates, type, i, o.dim), up = v_mul(weight, v_ld(ups, type, i, o.dim));
      v_st(at_w(o.out, type, t * o.dim), type, i, o.dim, v_mul(v_mul(gate, v_sigmoid(gate)), up));
    }
  }
}

INLINED void expert_swiglu_backward(const gk_call *c, int thread, int threads, int type) {
  const gk_expert_swiglu_args o = *(const gk_expert_swiglu_args *)c->args;
  const vf one = v_set(1);
  int64_t begin, end;
  gk_split(o.rows, 1, thread, threads, &begin, &end);
  for (int64_t t = begin; t < end; t++) {
    vf weight = v_set(o.weights[t]), slope = one, sum = v_set(0);
    if (o.sigmoid) {
      weight = v_sigmoid(weight);
      slope = v_mul(weight, v_sigmoid(v_set(-o.weights[t])));
    }
    const void *gates = at(o.gate_up, type, 2 * t * o.dim), *ups = at(gates, type, o.dim);
    void *dgates = at_w(o.out, type, 2 * t * o.dim), *dups = at_w(dgates, type, o.dim);
    for (int64_t i = 0; i < o.dim; i += LANES) {
      const vf gate = v_ld(gates, type, i, o.dim), up = v_ld(ups, type, i, o.dim), sigma = v_sigmoid(gate);
      const vf d = v_mul(v_ld(at(o.dout, type, t * o.dim), type, i, o.dim), sigma), dup = v_mul(d, gate);
      sum = v_fma(dup, up, sum);
      v_st(dgates, type, i, o.dim, v_mul(v_mul(v_mul(weight, d), up), v_fma(gate, v_sub(one, sigma), one)));
      v_st(dups, type, i, o.dim, v_mul(weight, dup));
    }
    o.dweights[t] = v_sum(v_mul(sum, slope));
  }
}

GK_PLAN(route, gk_route_args, .work = o->rows * o->experts, .scratch = 4 * (o->experts + LANES), .phases = 2)
GK_PLAN(route_backward, gk_route_backward_args, .work = o->rows * o->experts, .scratch = 8 * (o->experts + LANES))
GK_PLAN(combine_rows, gk_combine_rows_args, .work = o->rows * o->count * o->dim / 4)
GK_PLAN(expert_swiglu, gk_expert_swiglu_args, .work = o->rows * o->dim)
GK_PLAN(expert_swiglu_backward, gk_expert_swiglu_args, .work = o->rows * o->dim)
#endif
