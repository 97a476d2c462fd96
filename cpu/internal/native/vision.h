// AddLayerNorm and GELU, with their backward passes. AttentionBidirectional runs the kernels of attention.h
// or attention_window.h.
#include "ops.h"

typedef struct {
  const float *residual;
  const void *x, *weight, *bias; // x may be NULL; without bias, the norm is RMSNorm
  float *sum;
  void *out;
  int64_t rows, dim;
  float eps;
} gk_add_layer_norm_args;

typedef struct {
  const void *dout, *weight;
  const float *sum, *dsum; // dsum may be NULL
  float *dresidual;
  void *dx;                       // may be NULL
  float *dweight, *dbias, *parts; // may be NULL
  int64_t rows, dim;
  float eps;
  int rms, accumulate;
} gk_add_layer_norm_backward_args;

typedef struct {
  const void *x, *dout; // dout is unused in the forward pass
  void *out;            // Out or DX
  int64_t n;
  float linear, cubic; // Φ(x) is approximated by σ(linear·x + cubic·x³), unless linear is 0
} gk_gelu_args;

#ifdef GK_LEVEL
// centered returns a vector of row − mean. Lanes past the row's end are zero.
INLINED vf centered(const float *row, int64_t i, int64_t dim, vf mean) {
  const vf d = v_sub(v_ld(row, GK_F32, i, dim), mean);
  return dim - i < LANES ? v_keep(d, 0, (int)(dim - i), v_set(0)) : d;
}

// The variance takes a pass of its own, because a row's mean can be much larger than its deviation.
INLINED void add_layer_norm(const gk_call *c, int thread, int threads, int type) {
  const gk_add_layer_norm_args o = *(const gk_add_layer_norm_args *)c->args; // a copy: no store can change it
  int64_t begin, end;
  gk_split(o.rows, 1, thread, threads, &begin, &end);
  for (int64_t first = begin * o.dim; first < end * o.dim; first += o.dim) {
    vf total = v_set(0), squares = v_set(0);
    for (int64_t i = 0; i < o.dim; i += LANES) {
      vf s = v_ld(o.residual + first, GK_F32, i, o.dim);
      if (o.x != NULL) {
        s = v_add(s, v_ld(at(o.x, type, first), type, i, o.dim));
        v_st(o.sum + first, GK_F32, i, o.dim, s);
      }
      total = v_add(total, s);
    }
    const float *row = (o.x != NULL ? o.sum : o.residual) + first;
    const vf mean = v_set(o.bias != NULL ? v_sum(total) / (float)o.dim : 0);
    for (int64_t i = 0; i < o.dim; i += LANES) {
      const vf d = centered(row, i, o.dim, mean);
      squares = v_fma(d, d, squares);
    }
    const vf rstd = v_set(inverse_rms(v_sum(squares), o.dim, o.eps));
    for (int64_t i = 0; i < o.dim; i += LANES) {
      const vf normed = v_mul(v_sub(v_ld(row, GK_F32, i, o.dim), mean), rstd);
      const vf bias = o.bias != NULL ? v_ld(o.bias, type, i, o.dim) : v_set(0);
      v_st(at_w(o.out, type, first), type, i, o.dim, v_fma(normed, v_ld(o.weight, type, i, o.dim), bias));
    }
  }
}

GK_PLAN(add_layer_norm, gk_add_layer_norm_args, .work = o->rows * o->dim)

enum { LAYER_NORM_PART = 32 }; // rows per partial sum, as in device.LayerNormScratch

// layer_norm_row_backward computes the input gradient of the row that starts at element `first`. Unless part is NULL, it
// adds the row's terms of DWeight and DBias to part's two rows.
INLINED void layer_norm_row_backward(const gk_add_layer_norm_backward_args *o, int type, int64_t first, float *part) {
  const int64_t dim = o->dim;
  const float *row = o->sum + first;
  const void *dout = at(o->dout, type, first);
  vf total = v_set(0), squares = v_set(0), g_total = v_set(0), products = v_set(0);
  for (int64_t i = 0; !o->rms && i < dim; i += LANES) total = v_add(total, v_ld(row, GK_F32, i, dim));
  const vf mean = v_set(v_sum(total) / (float)dim);
  for (int64_t i = 0; i < dim; i += LANES) {
    const vf d = centered(row, i, dim, mean), g = v_mul(v_ld(dout, type, i, dim), v_ld(o->weight, type, i, dim));
    squares = v_fma(d, d, squares);
    products = v_fma(g, d, products);
    g_total = v_add(g_total, g);
  }
  const vf rstd = v_set(inverse_rms(v_sum(squares), dim, o->eps));
  const vf g_mean = v_set(o->rms ? 0 : v_sum(g_total) / (float)dim), projection = v_mul(v_set(v_sum(products) / (float)dim), rstd);
  for (int64_t i = 0; i < dim; i += LANES) {
    const vf normed = v_mul(v_sub(v_ld(row, GK_F32, i, dim), mean), rstd), dy = v_ld(dout, type, i, dim);
    const vf g = v_sub(v_mul(dy, v_ld(o->weight, type, i, dim)), g_mean);
    const vf dx = v_fma(v_fnma(normed, projection, g), rstd, o->dsum != NULL ? v_ld(o->dsum + first, GK_F32, i, dim) : v_set(0));
    v_st(o->dresidual + first, GK_F32, i, dim, dx);
    if (o->dx != NULL) v_st(at_w(o->dx, type, first), type, i, dim, dx);
    if (part != NULL) v_st(part, GK_F32, i, dim, v_fma(dy, normed, v_ld(part, GK_F32, i, dim)));
    if (o->dbias != NULL) v_st(part + dim, GK_F32, i, dim, v_add(dy, v_ld(part + dim, GK_F32, i, dim)));
  }
}

// sum_layer_norm_parts adds columns [begin, end) of the partial sums of DWeight or DBias, in order.
static void sum_layer_norm_parts(const gk_add_layer_norm_backward_args *o, float *to, const float *part, int64_t begin, int64_t end) {
  if (!o->accumulate) memset(to + begin, 0, (size_t)(end - begin) * sizeof *to);
  for (int64_t r = 0; r < o->rows; r += LAYER_NORM_PART, part += 2 * o->dim)
    for (int64_t i = begin; i < end; i += LANES) v_st(to, GK_F32, i, end, v_add(v_ld(to, GK_F32, i, end), v_ld(part, GK_F32, i, end)));
}

INLINED void add_layer_norm_backward(const gk_call *c, int thread, int threads, int type) {
  int64_t begin, end;
  const gk_add_layer_norm_backward_args o = *(const gk_add_layer_norm_backward_args *)c->args;
  if (c->phase == 1) {
    gk_split(o.dim, LANES, thread, threads, &begin, &end);
    sum_layer_norm_parts(c->args, o.dweight, o.parts, begin, end);
    if (o.dbias != NULL) sum_layer_norm_parts(c->args, o.dbias, o.parts + o.dim, begin, end);
    return;
  }
  gk_split(o.rows, o.parts != NULL ? LAYER_NORM_PART : 1, thread, threads, &begin, &end);
  for (int64_t r = begin; r < end; r++) {
    float *part = o.parts != NULL ? o.parts + r / LAYER_NORM_PART * 2 * o.dim : NULL;
    if (part != NULL && r % LAYER_NORM_PART == 0) memset(part, 0, (size_t)(2 * o.dim) * sizeof *part);
    layer_norm_row_backward(&o, type, r * o.dim, part);
  }
}

GK_PLAN(add_layer_norm_backward, gk_add_layer_norm_backward_args, .work = o->rows * o->dim, .phases = o->parts != NULL ? 2 : 1)

// normal_cdf computes Φ(x). It is scalar, because only a vision encoder's mergers use the exact GELU.
INLINED void normal_cdf(vf *phi, const vf *x) {
  float lanes[STEP_LANES];
  EACH_STEP v_store(lanes + k * LANES, x[k]);
  for (int j = 0; j < STEP_LANES; j++) lanes[j] = 0.5f * (1 + erff(lanes[j] * 0.7071067812f));
  EACH_STEP phi[k] = v_load(lanes + k * LANES);
}

// inverse_gate computes 1/σ(linear·x + cubic·x³).
INLINED void inverse_gate(vf *y, const vf *x, const gk_gelu_args *o) {
  vf u[STEP];
  EACH_STEP u[k] = v_mul(x[k], v_fma(v_mul(x[k], x[k]), v_set(o->cubic), v_set(o->linear)));
  one_plus_exp_minus(y, u);
}

INLINED void gelu(const gk_call *c, int thread, int threads, int type) {
  const gk_gelu_args o = *(const gk_gelu_args *)c->args;
  int64_t begin, end;
  gk_split(o.n, GRANULE, thread, threads, &begin, &end);
  for (int64_t i = begin; i < end; i += STEP_LANES) {
    vf x[STEP], y[STEP];
    v_lds(x, STEP, o.x, type, i, end);
    if (o.linear != 0) {
      inverse_gate(y, x, &o);
      EACH_STEP y[k] = v_div(x[k], y[k]);
    } else {
      normal_cdf(y, x);
      EACH_STEP y[k] = v_mul(x[k], y[k]);
    }
    v_sts(o.out, STEP, type, i, end, y);
  }
}

GK_PLAN(gelu, gk_gelu_args, .work = o->n)

INLINED void gelu_backward(const gk_call *c, int thread, int threads, int type) {
  const gk_gelu_args o = *(const gk_gelu_args *)c->args;
  int64_t begin, end;
  gk_split(o.n, GRANULE, thread, threads, &begin, &end);
  for (int64_t i = begin; i < end; i += STEP_LANES) {
    vf x[STEP], phi[STEP], slope[STEP], d[STEP];
    v_lds(x, STEP, o.x, type, i, end);
    if (o.linear != 0) {
      inverse_gate(phi, x, &o);
      EACH_STEP phi[k] = v_div(v_set(1), phi[k]);
      EACH_STEP slope[k] = v_mul(v_fnma(phi[k], phi[k], phi[k]), v_fma(v_mul(x[k], x[k]), v_set(3 * o.cubic), v_set(o.linear)));
    } else {
      normal_cdf(phi, x);
      EACH_STEP slope[k] = v_mul(v_mul(x[k], x[k]), v_set(-0.5f));
      v_exps(slope, STEP);
      EACH_STEP slope[k] = v_mul(slope[k], v_set(0.3989422804f)); // 1/√(2π)
    }
    v_lds(d, STEP, o.dout, type, i, end);
    EACH_STEP d[k] = v_mul(d[k], v_fma(x[k], slope[k], phi[k]));
    v_sts(o.out, STEP, type, i, end, d);
  }
}

GK_PLAN(gelu_backward, gk_gelu_args, .work = o->n)
#endif
