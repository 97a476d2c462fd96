// CausalConv. Threads split the channels, so no sum depends on their number.
#include "recurrence.h"

typedef struct {
  const void *x, *weight;
  const gk_link *links;
  void *out;
  int64_t seqs, seq_len, channels;
  // Backward only.
  const void *dout;
  float *dpre; // the gradient before SiLU
  void *dx, *dweight;
  int dweight_type, accumulate;
  // Decoding only.
  gk_ragged batch;
  void *state;
} gk_causal_conv_args;

#ifdef GK_LEVEL
enum { TAPS = 4 };

// conv_part is one thread's channels and its scratch rows, which are padded to whole steps.
// Index j refers to the ancestor or descendant at distance j.
typedef struct {
  int64_t first, n;
  float *weight[TAPS], *dweight[TAPS], *sum[TAPS], *zeros;
} conv_part;

enum { CONV_SCRATCH_ROWS = 3 * TAPS + 1 };

INLINED conv_part conv_begin(const gk_call *c, int thread, int threads, int type) {
  const gk_causal_conv_args *o = c->args;
  conv_part p;
  int64_t end;
  gk_split(o->channels, STEP_LANES, thread, threads, &p.first, &end);
  p.n = end - p.first;
  // One more line per row keeps the rows in different sets of the L1 cache.
  const int64_t stride = (p.n + STEP_LANES - 1) / STEP_LANES * STEP_LANES + LANES;
  float *row = gk_pool_scratch(c->ctx->pool, thread);
  memset(row, 0, CONV_SCRATCH_ROWS * stride * sizeof *row);
  for (int j = 0; j < TAPS; j++, row += 3 * stride) {
    p.weight[j] = row, p.dweight[j] = row + stride, p.sum[j] = row + 2 * stride;
    for (int64_t i = 0; i < p.n; i++) row[i] = load_one(o->weight, type, (p.first + i) * TAPS + TAPS - 1 - j);
  }
  p.zeros = row;
  return p;
}

// conv_ancestors finds the thread's channels of a row and of its ancestors. seq is the sequence's first row.
INLINED void conv_ancestors(const void **x, const gk_causal_conv_args *o, const conv_part *p, int type, int64_t seq, int64_t row) {
  for (int j = 0; j < TAPS; j++) {
    x[j] = row < 0 ? p->zeros : at(o->x, type, (seq + row) * o->channels + p->first);
    if (row >= 0) row = o->links[seq + row].parent;
  }
}

// conv_step returns Σ_j weight[j]·x[j] for the channels from i on.
INLINED void conv_step(vf *y, const conv_part *p, const void *const *x, int type, int64_t i) {
  EACH_STEP y[k] = v_set(0);
  GK_UNROLL
  for (int j = TAPS - 1; j >= 0; j--) {
    vf in[STEP];
    v_lds(in, STEP, x[j], type, i, p->n);
    EACH_STEP y[k] = v_fma(v_load(p->weight[j] + i + k * LANES), in[k], y[k]);
  }
}

INLINED void conv_row(void *out, const conv_part *p, const void *const *x, int type) {
  for (int64_t i = 0; i < p->n; i += STEP_LANES) {
    vf y[STEP], divisor[STEP];
    conv_step(y, p, x, type, i);
    one_plus_exp_minus(divisor, y);
    EACH_STEP y[k] = v_div(y[k], divisor[k]);
    v_sts(out, STEP, type, i, p->n, y);
  }
}

INLINED void causal_conv(const gk_call *c, int thread, int threads, int type) {
  const gk_causal_conv_args *o = c->args;
  const conv_part p = conv_begin(c, thread, threads, type);
  for (int64_t seq = 0; seq < o->seqs * o->seq_len; seq += o->seq_len)
    for (int64_t row = 0; row < o->seq_len; row++) {
      const void *x[TAPS];
      conv_ancestors(x, o, &p, type, seq, row);
      conv_row(at_w(o->out, type, (seq + row) * o->channels + p.first), &p, x, type);
    }
}

// conv_descendants adds dpre of row's descendants, from distance j on, to the sums for each distance.
// A sum of one row is only a pointer to that row.
static void conv_descendants(const void **sums, const gk_causal_conv_args *o, const conv_part *p, int64_t seq, int64_t row, int j) {
  if (j == TAPS || row + 1 == o->seq_len || o->links[seq + row + 1].parent != row) return;
  for (int64_t child = row + 1; child >= 0; child = o->links[seq + child].sibling) {
    const float *dpre = o->dpre + (seq + child) * o->channels + p->first;
    if (sums[j] == p->zeros) sums[j] = dpre;
    else {
      for (int64_t i = 0; i < p->n; i += LANES) v_store(p->sum[j] + i, v_add(v_ld(sums[j], GK_F32, i, p->n), v_ld(dpre, GK_F32, i, p->n)));
      sums[j] = p->sum[j];
    }
    conv_descendants(sums, o, p, seq, child, j + 1);
  }
}

// The rows run last to first, so the descendants' dpre is ready and usually still in the cache.
INLINED void causal_conv_backward(const gk_call *c, int thread, int threads, int type) {
  const gk_causal_conv_args *o = c->args;
  const conv_part p = conv_begin(c, thread, threads, type);
  const vf one = v_set(1);
  for (int64_t seq = 0; seq < o->seqs * o->seq_len; seq += o->seq_len)
    for (int64_t row = o->seq_len - 1; row >= 0; row--) {
      const int64_t first = (seq + row) * o->channels + p.first;
      const void *x[TAPS], *dout = at(o->dout, type, first);
      float *dpre = o->dpre + first;
      conv_ancestors(x, o, &p, type, seq, row);
      for (int64_t i = 0; i < p.n; i += STEP_LANES) {
        vf y[STEP], sigma[STEP], d[STEP];
        conv_step(y, &p, x, type, i);
        one_plus_exp_minus(sigma, y);
        EACH_STEP sigma[k] = v_div(one, sigma[k]);
        v_lds(d, STEP, dout, type, i, p.n);
        EACH_STEP d[k] = v_mul(v_mul(d[k], sigma[k]), v_fma(y[k], v_sub(one, sigma[k]), one));
        v_sts(dpre, STEP, GK_F32, i, p.n, d);
      }
      const void *sums[TAPS] = {dpre, p.zeros, p.zeros, p.zeros};
      conv_descendants(sums, o, &p, seq, row, 1);
      void *dx = at_w(o->dx, type, first);
      for (int64_t i = 0; i < p.n; i += LANES) {
        const vf in = v_ld(x[0], type, i, p.n);
        vf sum = v_set(0);
        EACH_OF(TAPS) {
          const vf d = v_ld(sums[k], GK_F32, i, p.n);
          sum = v_fma(v_load(p.weight[k] + i), d, sum);
          v_store(p.dweight[k] + i, v_fma(in, d, v_load(p.dweight[k] + i)));
        }
        v_st(dx, type, i, p.n, sum);
      }
    }
  for (int64_t i = 0; i < p.n; i++)
    for (int j = 0; j < TAPS; j++) store_one(o->dweight, o->dweight_type, (p.first + i) * TAPS + TAPS - 1 - j, p.dweight[j][i], o->accumulate);
}

INLINED void causal_conv_decode(const gk_call *c, int thread, int threads, int type) {
  const gk_causal_conv_args *o = c->args;
  const conv_part p = conv_begin(c, thread, threads, type);
  const size_t bytes = p.n * (type == GK_BF16 ? 2 : 4);
  int64_t drafts = 0; // the adjacent draft rows that end at the current one
  for (int64_t row = 0; row < o->batch.rows; row++) {
    drafts = gk_is_draft(&o->batch, row) ? drafts + 1 : 0;
    void *out = at_w(o->out, type, row * o->channels + p.first), *state[TAPS];
    if (gk_is_padding(&o->batch, row)) {
      memset(out, 0, bytes);
      continue;
    }
    const void *x[TAPS] = {at(o->x, type, row * o->channels + p.first)};
    for (int j = 1; j < TAPS; j++) {
      x[j] = state[j] = at_w(o->state, type, ((o->batch.slot[row] + 1) * (TAPS - 1) - j) * o->channels + p.first);
      if (o->batch.cached[row] == 0) memset(state[j], 0, bytes);
    }
    if (drafts > 0) // the state ends before the first draft
      for (int j = 1; j < TAPS; j++) x[j] = j < drafts ? at(o->x, type, (row - j) * o->channels + p.first) : state[j - drafts + 1];
    conv_row(out, &p, x, type);
    if (drafts > 0) continue;
    for (int j = TAPS - 1; j > 0; j--) memcpy(state[j], x[j - 1], bytes);
  }
}

#define CONV_SCRATCH (CONV_SCRATCH_ROWS * (o->channels + STEP_LANES + LANES) * sizeof(float))
GK_PLAN(causal_conv, gk_causal_conv_args, .work = o->seqs * o->seq_len * o->channels, .scratch = CONV_SCRATCH)
GK_PLAN(causal_conv_backward, gk_causal_conv_args, .work = o->seqs * o->seq_len * o->channels, .scratch = CONV_SCRATCH)
GK_PLAN(causal_conv_decode, gk_causal_conv_args, .work = (TAPS + o->batch.rows) * o->channels, .scratch = CONV_SCRATCH)
#endif
