// DeltaRule and DeltaRuleDecode, and the parts that the backward pass shares.
//
// A thread takes one value head of one sequence at a time, in tiles of rows. The columns of a state are
// independent, so it runs a tile's rows on one strip of columns, which stays in the L1 cache, and then on
// the next. Every sum runs down a column, so its order does not depend on the strip's width.
#ifndef GK_DELTARULE_H
#define GK_DELTARULE_H

#include "recurrence.h"

typedef struct {
  const void *qkv, *a, *b, *a_log, *dt_bias;
  int64_t key_heads, value_heads, key_size, value_size;
} gk_delta_inputs;

typedef struct {
  gk_delta_inputs in;
  const gk_link *links;
  void *out;
  float *u;
  int64_t seqs, seq_len, depth;
} gk_delta_rule_args;

typedef struct {
  gk_delta_inputs in;
  gk_ragged batch;
  float *state;
  void *out;
} gk_delta_rule_decode_args;

#ifdef GK_LEVEL
// A strip has two registers per row on x86. Its sums then hide the latency of a multiply-add.
enum { DELTA_ROWS = 64, STRIP_VECTORS = GK_LEVEL == 2 ? 2 : 1, STRIP_WIDTH = STRIP_VECTORS * LANES };

// A smaller decay counts as zero. Multiplying by it would produce denormal numbers, which are slow.
static const float MIN_LOG_DECAY = -50;

// delta_tile is a thread's scratch. A state with n rows is stored strip by strip, each [n,STRIP_WIDTH].
// The tile's buffers have a row of stride floats for each row of the tile, and one to spare.
typedef struct {
  int64_t stride, state_len; // both head sizes are padded to stride
  float *q, *k, *u, *out, *dout, *dv, *dk;
  float *states; // the current state, then the slots; the backward pass has two of each
  float decay[DELTA_ROWS], beta[DELTA_ROWS];
} delta_tile;

enum { TILE_BUFFERS = 7 };

INLINED int64_t delta_stride(const gk_delta_inputs *in) {
  const int64_t size = in->key_size > in->value_size ? in->key_size : in->value_size;
  return (size + STRIP_WIDTH - 1) / STRIP_WIDTH * STRIP_WIDTH;
}

INLINED size_t delta_scratch(const gk_delta_inputs *in, int64_t states) {
  return (TILE_BUFFERS * (DELTA_ROWS + 1) + states * delta_stride(in)) * delta_stride(in) * sizeof(float);
}

INLINED void delta_begin(delta_tile *t, const gk_call *c, int thread, const gk_delta_inputs *in) {
  float *next = gk_pool_scratch(c->ctx->pool, thread), **buffers[TILE_BUFFERS] = {&t->q, &t->k, &t->u, &t->out, &t->dout, &t->dv, &t->dk};
  t->stride = delta_stride(in), t->state_len = t->stride * t->stride;
  for (int i = 0; i < TILE_BUFFERS; i++, next += (DELTA_ROWS + 1) * t->stride) *buffers[i] = next;
  t->states = next;
}

// The offsets in QKV of what value head h reads in a row.
INLINED int64_t query_offset(const gk_delta_inputs *in, int64_t row, int64_t h) {
  return row * (2 * in->key_heads * in->key_size + in->value_heads * in->value_size) + h / (in->value_heads / in->key_heads) * in->key_size;
}
INLINED int64_t key_offset(const gk_delta_inputs *in, int64_t row, int64_t h) {
  return query_offset(in, row, h) + in->key_heads * in->key_size;
}
INLINED int64_t value_offset(const gk_delta_inputs *in, int64_t row, int64_t h) {
  return query_offset(in, row, 0) + 2 * in->key_heads * in->key_size + h * in->value_size;
}

// widen_row copies n elements to a row of the tile, and pads it with zeros.
INLINED void widen_row(float *to, const delta_tile *t, const void *from, int type, int64_t n) {
  for (int64_t i = 0; i < t->stride; i += LANES) v_store(to + i, i < n ? v_ld(from, type, i, n) : v_set(0));
}

INLINED void narrow_row(void *to, int type, const float *from, int64_t n) {
  for (int64_t i = 0; i < n; i += LANES) v_st(to, type, i, n, v_load(from + i));
}

INLINED float dot_rows(const void *a, int type, const float *b, int64_t n) {
  vf sum = v_set(0);
  for (int64_t i = 0; i < n; i += LANES) sum = v_fma(v_ld(a, type, i, n), v_ld(b, GK_F32, i, n), sum);
  return v_sum(sum);
}

static const float L2_EPS = 1e-6f;

INLINED void l2_norm_row(float *to, const delta_tile *t, const void *from, int type, int64_t n, float scale) {
  widen_row(to, t, from, type, n);
  const vf factor = v_set(scale / sqrtf(dot_rows(to, GK_F32, to, n) + L2_EPS));
  for (int64_t i = 0; i < n; i += LANES) v_store(to + i, v_mul(v_load(to + i), factor));
}

INLINED float query_scale(const gk_delta_inputs *in) { return (float)(1 / sqrt((double)in->key_size)); }

// The gates are computed in double precision, so that their bits do not depend on the C library.
INLINED double gate_input(const gk_delta_inputs *in, int type, int64_t row, int64_t h) {
  return (double)load_one(in->a, type, row * in->value_heads + h) + load_one(in->dt_bias, type, h);
}
INLINED double softplus(double x) { return x > 30 ? x : log1p(exp(x)); }

// delta_load fills q, k, decay and beta for value head h of the n rows from first on.
INLINED void delta_load(delta_tile *t, const gk_delta_inputs *in, int type, int64_t first, int n, int64_t h) {
  const double rate = exp(load_one(in->a_log, type, h));
  const int64_t bytes = in->key_size * (type == GK_BF16 ? 2 : 4);
  for (int r = 0; r < n; r++) {
    prefetch(at(in->qkv, type, query_offset(in, first + r + 2, h)), bytes);
    prefetch(at(in->qkv, type, key_offset(in, first + r + 2, h)), bytes);
    l2_norm_row(t->q + r * t->stride, t, at(in->qkv, type, query_offset(in, first + r, h)), type, in->key_size, query_scale(in));
    l2_norm_row(t->k + r * t->stride, t, at(in->qkv, type, key_offset(in, first + r, h)), type, in->key_size, 1);
    const double g = -rate * softplus(gate_input(in, type, first + r, h));
    t->decay[r] = g < MIN_LOG_DECAY ? 0 : (float)exp(g);
    t->beta[r] = (float)(1 / (1 + exp(-load_one(in->b, type, (first + r) * in->value_heads + h))));
  }
  memset(t->k + n * t->stride, 0, t->stride * sizeof(float)); // strip_update reads one row ahead
}

// strip_read returns y = mᵀx for a strip m of n rows.
INLINED void strip_read(vf *y, const float *m, int64_t n, const float *x) {
  EACH_OF(STRIP_VECTORS) y[k] = v_set(0);
  for (int64_t i = 0; i < n; i++) EACH_OF(STRIP_VECTORS) y[k] = v_fma(v_set(x[i]), v_load(m + i * STRIP_WIDTH + k * LANES), y[k]);
}

// strip_update sets m = decay·m + a·bᵀ, stores mᵀx in out, and returns y = mᵀnext as strip_read would.
INLINED void strip_update(vf *y, float *restrict m, int64_t n, float decay, const float *a, const float *b, const float *x, float *out,
                          const float *next) {
  const vf scale = v_set(decay);
  vf column[STRIP_VECTORS], sum[STRIP_VECTORS];
  EACH_OF(STRIP_VECTORS) column[k] = v_load(b + k * LANES), sum[k] = y[k] = v_set(0);
#pragma GCC unroll 4
  for (int64_t i = 0; i < n; i++) EACH_OF(STRIP_VECTORS) {
    const vf s = v_fma(v_set(a[i]), column[k], v_mul(scale, v_load(m + i * STRIP_WIDTH + k * LANES)));
    v_store(m + i * STRIP_WIDTH + k * LANES, s);
    sum[k] = v_fma(v_set(x[i]), s, sum[k]);
    y[k] = v_fma(v_set(next[i]), s, y[k]);
  }
  EACH_OF(STRIP_VECTORS) v_store(out + k * LANES, sum[k]);
}

// strip_inherit makes strip m, which has the state of the row before, that of row's parent. It
// returns whether it had to. links are those of the sequence, or NULL for one chain of rows.
INLINED int strip_inherit(float *m, int64_t n, const delta_tile *t, const gk_link *links, int64_t row) {
  if (links == NULL || (row > 0 && links[row].parent == row - 1)) return 0;
  if (links[row].parent < 0) memset(m, 0, n * STRIP_WIDTH * sizeof *m);
  else memcpy(m, m + (1 + links[links[row].parent].slot) * t->state_len, n * STRIP_WIDTH * sizeof *m);
  return 1;
}

// strip_keep copies strip m to row's slot, if it has one.
INLINED void strip_keep(float *m, int64_t n, const delta_tile *t, const gk_link *links, int64_t row) {
  if (links != NULL && links[row].slot >= 0) memcpy(m + (1 + links[row].slot) * t->state_len, m, n * STRIP_WIDTH * sizeof *m);
}

// delta_advance runs the tile's n rows, which start at row first of their sequence. It turns v in t->u into u.
static void delta_advance(const delta_tile *t, const gk_delta_inputs *in, const gk_link *links, int64_t first, int n) {
  const int64_t size = in->key_size;
  for (int64_t column = 0; column < in->value_size; column += STRIP_WIDTH) {
    float *m = t->states + column * size;
    vf recalled[STRIP_VECTORS];
    EACH_OF(STRIP_VECTORS) recalled[k] = v_set(0);
    for (int r = 0; r < n; r++) {
      const float *key = t->k + r * t->stride;
      float *u = t->u + r * t->stride + column;
      if (strip_inherit(m, size, t, links, first + r) || r == 0) strip_read(recalled, m, size, key);
      EACH_OF(STRIP_VECTORS) v_store(u + k * LANES, v_mul(v_set(t->beta[r]), v_fnma(v_set(t->decay[r]), recalled[k], v_load(u + k * LANES))));
      strip_update(recalled, m, size, t->decay[r], key, u, t->q + r * t->stride, t->out + r * t->stride + column, key + t->stride);
      strip_keep(m, size, t, links, first + r);
    }
  }
}

// delta_forward computes value head h of the n rows of the sequence that starts at row seq. u may be NULL.
INLINED void delta_forward(delta_tile *t, const gk_delta_inputs *in, int type, const gk_link *links, int64_t seq, int64_t n, int64_t h,
                           void *out, float *u) {
  for (int64_t first = 0; first < n; first += DELTA_ROWS) {
    const int rows = n - first < DELTA_ROWS ? (int)(n - first) : DELTA_ROWS;
    delta_load(t, in, type, seq + first, rows, h);
    for (int r = 0; r < rows; r++)
      widen_row(t->u + r * t->stride, t, at(in->qkv, type, value_offset(in, seq + first + r, h)), type, in->value_size);
    delta_advance(t, in, links, first, rows);
    for (int r = 0; r < rows; r++) {
      const int64_t head = ((seq + first + r) * in->value_heads + h) * in->value_size;
      narrow_row(at_w(out, type, head), type, t->out + r * t->stride, in->value_size);
      if (u != NULL) narrow_row(u + head, GK_F32, t->u + r * t->stride, in->value_size);
    }
  }
}

INLINED void delta_rule(const gk_call *c, int thread, int threads, int type) {
  const gk_delta_rule_args *o = c->args;
  delta_tile t;
  (void)threads;
  delta_begin(&t, c, thread, &o->in);
  for (int64_t item; (item = gk_next(c)) < o->seqs * o->in.value_heads;) {
    const int64_t seq = item / o->in.value_heads * o->seq_len;
    delta_forward(&t, &o->in, type, o->links + seq, seq, o->seq_len, item % o->in.value_heads, o->out, o->u);
  }
}

// load_strips and store_strips convert between the strips of a state and a row-major [rows,columns] matrix.
INLINED void load_strips(float *strips, const float *matrix, int64_t rows, int64_t columns) {
  for (int64_t i = 0; i < rows; i++)
    for (int64_t j = 0; j < columns; j += STRIP_WIDTH)
      EACH_OF(STRIP_VECTORS) v_store(strips + j * rows + i * STRIP_WIDTH + k * LANES, v_ld(matrix + i * columns, GK_F32, j + k * LANES, columns));
}
INLINED void store_strips(float *matrix, const float *strips, int64_t rows, int64_t columns) {
  for (int64_t i = 0; i < rows; i++)
    for (int64_t j = 0; j < columns; j += STRIP_WIDTH)
      EACH_OF(STRIP_VECTORS) v_st(matrix + i * columns, GK_F32, j + k * LANES, columns, v_load(strips + j * rows + i * STRIP_WIDTH + k * LANES));
}

INLINED void delta_rule_decode(const gk_call *c, int thread, int threads, int type) {
  const gk_delta_rule_decode_args *o = c->args;
  const gk_delta_inputs *in = &o->in;
  delta_tile t;
  delta_begin(&t, c, thread, in);
  int64_t item = 0;
  for (int64_t row = 0, end; row < o->batch.rows; row = end) {
    end = gk_run_end(&o->batch, row);
    int64_t first_draft = row + 1;
    while (first_draft < end && !gk_is_draft(&o->batch, first_draft)) first_draft++;
    for (int64_t h = 0; h < in->value_heads; h++) {
      if (item++ % threads != thread) continue;
      if (gk_is_padding(&o->batch, row)) {
        for (int64_t r = row; r < end; r++)
          memset(at_w(o->out, type, (r * in->value_heads + h) * in->value_size), 0, in->value_size * (type == GK_BF16 ? 2 : 4));
        continue;
      }
      float *state = o->state + (o->batch.slot[row] * in->value_heads + h) * in->key_size * in->value_size;
      if (o->batch.cached[row] == 0) memset(t.states, 0, t.state_len * sizeof(float));
      else load_strips(t.states, state, in->key_size, in->value_size);
      delta_forward(&t, in, type, NULL, row, first_draft - row, h, o->out, NULL);
      store_strips(state, t.states, in->key_size, in->value_size);
      delta_forward(&t, in, type, NULL, first_draft, end - first_draft, h, o->out, NULL);
    }
  }
}

INLINED int64_t delta_work(const gk_delta_inputs *in, int64_t rows) { return rows * in->value_heads * in->key_size * in->value_size / 4; }

GK_PLAN(delta_rule, gk_delta_rule_args, .work = delta_work(&o->in, o->seqs * o->seq_len), .scratch = delta_scratch(&o->in, 1 + o->depth))
GK_PLAN(delta_rule_decode, gk_delta_rule_decode_args, .work = delta_work(&o->in, o->batch.rows), .scratch = delta_scratch(&o->in, 1))
#endif
#endif
