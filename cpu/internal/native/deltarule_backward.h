// DeltaRuleBackward, in the notation of package device.
//
// Phase 0 runs each value head of each sequence twice. The reverse pass keeps Z for dv, and Zᵀ for Z·u.
// The forward pass rebuilds Sᵀ for dq and S′·dv. Keeping both Z and Zᵀ makes every sum run down a column.
// Phase 1 adds the value heads of each key head, and the sequences' gradients of the parameters.
#include "deltarule.h"

typedef struct {
  gk_delta_inputs in;
  const gk_link *links;
  const float *u;
  const void *dout;
  float *scratch;
  void *dqkv, *da, *db, *da_log, *ddt_bias;
  int64_t seqs, seq_len, depth;
  int dparam_type, accumulate;
} gk_delta_rule_backward_args;

#ifdef GK_LEVEL
// delta_grads is the part of Scratch for one value head of one sequence.
typedef struct {
  float *dq, *dk, *dv; // by row; dq and dk are those of the normalized q and k
  float *dg;           // by row
  float *params;       // the sums for DALog and DDTBias
  float *exact;        // by tile: (e^g·Z′)ᵀ of its first row, from which that row's dg is exact
} delta_grads;

INLINED delta_grads delta_grads_of(const gk_delta_rule_backward_args *o, int64_t item) {
  const int64_t n = o->seq_len, dk = o->in.key_size, dv = o->in.value_size, tiles = (n + DELTA_ROWS - 1) / DELTA_ROWS;
  float *dq = o->scratch + item * (n * (2 * dk + dv + 1) + 2 + tiles * dk * dv), *dg = dq + n * (2 * dk + dv);
  return (delta_grads){dq, dq + n * dk, dq + 2 * n * dk, dg, dg + n, dg + n + 2};
}

// A rank_one is the product of a column, with an element for each row of a strip, and a strip's row.
typedef struct {
  const float *column;
  vf row[STRIP_VECTORS];
} rank_one;

INLINED rank_one rank_one_of(const float *column, const float *row, float scale) {
  rank_one p = {.column = column};
  EACH_OF(STRIP_VECTORS) p.row[k] = v_mul(v_set(scale), v_load(row + k * LANES));
  return p;
}

// strip_reverse sets m = decay·m + child + own, and stores mᵀx in out.
INLINED void strip_reverse(float *restrict m, int64_t n, float decay, rank_one child, rank_one own, const float *x, float *out) {
  const vf scale = v_set(decay);
  vf sum[STRIP_VECTORS];
  EACH_OF(STRIP_VECTORS) sum[k] = v_set(0);
#pragma GCC unroll 4
  for (int64_t i = 0; i < n; i++) EACH_OF(STRIP_VECTORS) {
    vf z = v_fma(v_set(child.column[i]), child.row[k], v_mul(scale, v_load(m + i * STRIP_WIDTH + k * LANES)));
    z = v_fma(v_set(own.column[i]), own.row[k], z);
    v_store(m + i * STRIP_WIDTH + k * LANES, z);
    sum[k] = v_fma(v_set(x[i]), z, sum[k]);
  }
  EACH_OF(STRIP_VECTORS) v_store(out + k * LANES, sum[k]);
}

// strip_finish sets to = decay·m + child, and adds `add` unless it is NULL.
INLINED void strip_finish(float *to, const float *m, int64_t n, float decay, rank_one child, const float *add) {
  for (int64_t i = 0; i < n; i++) EACH_OF(STRIP_VECTORS) {
    const int64_t j = i * STRIP_WIDTH + k * LANES;
    const vf z = v_fma(v_set(child.column[i]), child.row[k], v_mul(v_set(decay), v_load(m + j)));
    v_store(to + j, add != NULL ? v_add(z, v_load(add + j)) : z);
  }
}

// reverse_operands are the tile's buffers in the roles that they have for Z or for Zᵀ:
// m += own_column·own_rowᵀ, out = mᵀx, and the parent receives e^g·(m − child_column·child_rowᵀ).
typedef struct {
  const float *own_column, *own_row, *x, *child_column, *child_row;
  float *out;
  const float *out_scale; // by row, or NULL
  int64_t rows, columns;  // of the state
} reverse_operands;

// delta_reverse runs a tile's n rows backward through the state at `states`, which its slots follow. A
// row's update for its parent is fused with the parent's own, unless it belongs to a slot or to another tile.
// At the end, the state holds e^g·Z′ of the tile's first row.
static void delta_reverse(const delta_tile *t, float *states, reverse_operands o, const gk_link *links, int64_t seq_len, int64_t first, int n) {
  const size_t bytes = o.rows * STRIP_WIDTH * sizeof(float);
  static const float zeros[STRIP_WIDTH];
  for (int64_t column = 0; column < o.columns; column += STRIP_WIDTH) {
    float *m = states + column * o.rows, decay = 1;
    const rank_one none = rank_one_of(o.own_column, zeros, 0);
    rank_one child = none;
    for (int r = n - 1; r >= 0; r--) {
      const int64_t row = first + r, at = r * t->stride, parent = row + 1 < seq_len ? links[row + 1].parent : -1;
      if (parent != row) { // the next row is a root or a later child
        if (parent >= 0) {
          float *slot = m + (1 + links[parent].slot) * t->state_len;
          strip_finish(slot, m, o.rows, decay, child, links[row + 1].sibling >= 0 ? slot : NULL);
        }
        memset(m, 0, bytes);
        decay = 1, child = none;
      } else if (links[row].slot >= 0) {
        strip_finish(m, m, o.rows, decay, child, m + (1 + links[row].slot) * t->state_len);
        decay = 1, child = none;
      }
      float *out = o.out + at + column;
      strip_reverse(m, o.rows, decay, child, rank_one_of(o.own_column + at, o.own_row + at + column, 1), o.x + at, out);
      if (o.out_scale != NULL) EACH_OF(STRIP_VECTORS) v_store(out + k * LANES, v_mul(v_set(o.out_scale[r]), v_load(out + k * LANES)));
      decay = t->decay[r], child = rank_one_of(o.child_column + at, o.child_row + at + column, -decay);
    }
    strip_finish(m, m, o.rows, decay, child, NULL);
  }
}

// delta_rebuild runs a tile's n rows forward through Sᵀ. It stores dq in t->out and completes t->dk.
// It returns dg of the first row.
static float delta_rebuild(const delta_tile *t, const gk_delta_inputs *in, const gk_link *links, int64_t first, int n, const float *exact) {
  const int64_t size = in->value_size;
  float dg = 0;
  for (int64_t column = 0; column < in->key_size; column += STRIP_WIDTH) {
    float *m = t->states + column * size;
    vf recalled[STRIP_VECTORS];
    EACH_OF(STRIP_VECTORS) recalled[k] = v_set(0);
    for (int r = 0; r < n; r++) {
      const int64_t at = r * t->stride;
      float *dk = t->dk + at + column;
      if (strip_inherit(m, size, t, links, first + r) || r == 0) strip_read(recalled, m, size, t->dv + at);
      for (int64_t j = column; r == 0 && j < column + STRIP_WIDTH && j < in->key_size; j += LANES) {
        vf sum = v_set(0);
        for (int64_t i = 0; i < size; i++) sum = v_fma(v_ld(exact + i * in->key_size, GK_F32, j, in->key_size), v_load(m + i * STRIP_WIDTH + j - column), sum);
        dg += v_sum(sum);
      }
      EACH_OF(STRIP_VECTORS) v_store(dk + k * LANES, v_fnma(v_set(t->decay[r]), recalled[k], v_load(dk + k * LANES)));
      strip_update(recalled, m, size, t->decay[r], t->u + at, t->k + at + column, t->dout + at, t->out + at + column, t->dv + at + t->stride);
      strip_keep(m, size, t, links, first + r);
    }
  }
  return dg;
}

// delta_load_backward is delta_load, and also fills u and dout. It returns the number of rows.
INLINED int delta_load_backward(delta_tile *t, const gk_delta_rule_backward_args *o, int type, int64_t seq, int64_t first, int64_t h) {
  const int n = o->seq_len - first < DELTA_ROWS ? (int)(o->seq_len - first) : DELTA_ROWS;
  const int64_t size = o->in.value_size;
  delta_load(t, &o->in, type, seq + first, n, h);
  for (int r = 0; r < n; r++) {
    const int64_t head = ((seq + first + r) * o->in.value_heads + h) * size;
    widen_row(t->u + r * t->stride, t, o->u + head, GK_F32, size);
    widen_row(t->dout + r * t->stride, t, at(o->dout, type, head), type, size);
  }
  return n;
}

// delta_gates_backward completes dg, which holds each row's own terms, and computes DA and the parameters' sums.
INLINED void delta_gates_backward(const gk_delta_rule_backward_args *o, int type, int64_t seq, int64_t h, delta_grads g) {
  const double rate = exp(load_one(o->in.a_log, type, h));
  double da_log = 0, ddt_bias = 0;
  for (int64_t row = o->seq_len - 1; row >= 0; row--) {
    const int64_t parent = o->links[seq + row].parent;
    const double x = gate_input(&o->in, type, seq + row, h), log_decay = -rate * softplus(x);
    // Without a state to decay, dg is zero. The product keeps a NaN.
    const float dg = parent < 0 || log_decay < MIN_LOG_DECAY ? 0 * g.dg[row] : g.dg[row];
    const double da = -dg * rate / (1 + exp(-x));
    if (parent >= 0 && parent % DELTA_ROWS != 0) g.dg[parent] += dg;
    store_one(o->da, type, (seq + row) * o->in.value_heads + h, (float)da, 0);
    da_log += dg * log_decay, ddt_bias += da;
  }
  g.params[0] = (float)da_log, g.params[1] = (float)ddt_bias;
}

INLINED void delta_head_backward(delta_tile *t, const gk_delta_rule_backward_args *o, int type, int64_t item) {
  const gk_delta_inputs *in = &o->in;
  const int64_t seq = item / in->value_heads * o->seq_len, h = item % in->value_heads, dk = in->key_size, dv = in->value_size;
  const gk_link *links = o->links + seq;
  const delta_grads g = delta_grads_of(o, item);
  float *transposed = t->states + (1 + o->depth) * t->state_len;
  for (int64_t first = (o->seq_len - 1) / DELTA_ROWS * DELTA_ROWS; first >= 0; first -= DELTA_ROWS) {
    const int n = delta_load_backward(t, o, type, seq, first, h);
    delta_reverse(t, t->states, (reverse_operands){t->q, t->dout, t->k, t->k, t->dv, t->dv, t->beta, dk, dv}, links, o->seq_len, first, n);
    delta_reverse(t, transposed, (reverse_operands){t->dout, t->q, t->u, t->dv, t->k, t->dk, NULL, dv, dk}, links, o->seq_len, first, n);
    store_strips(g.exact + first / DELTA_ROWS * dk * dv, transposed, dv, dk);
    for (int r = 0; r < n; r++) {
      narrow_row(g.dk + (first + r) * dk, GK_F32, t->dk + r * t->stride, dk);
      narrow_row(g.dv + (first + r) * dv, GK_F32, t->dv + r * t->stride, dv);
    }
  }
  for (int64_t first = 0; first < o->seq_len; first += DELTA_ROWS) {
    const int n = delta_load_backward(t, o, type, seq, first, h);
    for (int r = 0; r < n; r++) {
      widen_row(t->dk + r * t->stride, t, g.dk + (first + r) * dk, GK_F32, dk);
      widen_row(t->dv + r * t->stride, t, g.dv + (first + r) * dv, GK_F32, dv);
    }
    memset(t->dv + n * t->stride, 0, t->stride * sizeof(float)); // strip_update reads one row ahead
    const float exact = delta_rebuild(t, in, links, first, n, g.exact + first / DELTA_ROWS * dk * dv);
    for (int r = 0; r < n; r++) {
      const int64_t row = first + r, i = r * t->stride, v = value_offset(in, seq + row, h);
      narrow_row(g.dq + row * dk, GK_F32, t->out + i, dk);
      narrow_row(g.dk + row * dk, GK_F32, t->dk + i, dk);
      narrow_row(at_w(o->dqkv, type, v), type, t->dv + i, dv);
      g.dg[row] = r == 0 ? exact : dot_rows(t->q + i, GK_F32, t->out + i, dk) - dot_rows(at(in->qkv, type, v), type, t->dv + i, dv);
      // DB = (1−β)·r·u, where dv = β·r, and (1−β)/β = e^−B. If β underflows, dv and u are zero.
      const int64_t gate = (seq + row) * in->value_heads + h;
      const double odds = exp(-fmax(load_one(in->b, type, gate), -100));
      store_one(o->db, type, gate, (float)(odds * dot_rows(t->dv + i, GK_F32, t->u + i, dv)), 0);
    }
  }
  delta_gates_backward(o, type, seq, h, g);
}

// l2_norm_backward writes the gradient of x, given that of the normalized x in `group` parts, step floats apart.
INLINED void l2_norm_backward(void *dx, const void *x, int type, int64_t n, float scale, float *dy, int64_t group, int64_t step) {
  vf squares = v_set(0), dot = v_set(0);
  for (int64_t i = 0; i < n; i += LANES) {
    const vf in = v_ld(x, type, i, n);
    vf d = v_ld(dy, GK_F32, i, n);
    for (int64_t part = 1; part < group; part++) d = v_add(d, v_ld(dy + part * step, GK_F32, i, n));
    if (group > 1) v_st(dy, GK_F32, i, n, d);
    squares = v_fma(in, in, squares), dot = v_fma(in, d, dot);
  }
  const float norm2 = v_sum(squares) + L2_EPS;
  const vf factor = v_set(scale / sqrtf(norm2)), along = v_set(v_sum(dot) / norm2);
  for (int64_t i = 0; i < n; i += LANES) v_st(dx, type, i, n, v_mul(factor, v_fnma(along, v_ld(x, type, i, n), v_ld(dy, GK_F32, i, n))));
}

INLINED void delta_rule_backward(const gk_call *c, int thread, int threads, int type) {
  const gk_delta_rule_backward_args *o = c->args;
  const gk_delta_inputs *in = &o->in;
  if (c->phase == 0) {
    delta_tile t;
    delta_begin(&t, c, thread, in);
    for (int64_t item; (item = gk_next(c)) < o->seqs * in->value_heads;) delta_head_backward(&t, o, type, item);
    return;
  }
  const int64_t group = in->value_heads / in->key_heads, size = in->key_size, step = delta_grads_of(o, 1).dq - o->scratch;
  int64_t begin, end;
  gk_split(o->seqs * o->seq_len, 1, thread, threads, &begin, &end);
  for (int64_t row = begin; row < end; row++)
    for (int64_t h = 0; h < in->value_heads; h += group) {
      const delta_grads g = delta_grads_of(o, row / o->seq_len * in->value_heads + h);
      const int64_t q = query_offset(in, row, h), k = key_offset(in, row, h), i = row % o->seq_len * size;
      l2_norm_backward(at_w(o->dqkv, type, q), at(in->qkv, type, q), type, size, query_scale(in), g.dq + i, group, step);
      l2_norm_backward(at_w(o->dqkv, type, k), at(in->qkv, type, k), type, size, 1, g.dk + i, group, step);
    }
  for (int64_t h = 0; thread == 0 && h < in->value_heads; h++)
    for (int param = 0; param < 2; param++) {
      float sum = 0;
      for (int64_t s = 0; s < o->seqs; s++) sum += delta_grads_of(o, s * in->value_heads + h).params[param];
      store_one(param == 0 ? o->da_log : o->ddt_bias, o->dparam_type, h, sum, o->accumulate);
    }
}

GK_PLAN(delta_rule_backward, gk_delta_rule_backward_args, .work = 3 * delta_work(&o->in, o->seqs * o->seq_len), .phases = 2,
        .scratch = delta_scratch(&o->in, 2 * (1 + o->depth)))
#endif
