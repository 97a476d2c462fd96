// Attention, backward. A tile of query rows and a block of keys give probabilities P (from LSE) and
// score gradients S; the tile's DQ adds S·K, the block's DK and DV add Sᵀ·Q and Pᵀ·DOut. The order of
// every sum is by keys or by rows, ascending, whoever computes it. So there are three ways with the same
// bits: where heads are enough for all threads, and a head's gradients fit the scratch, both
// directions are done together; else DQ by tiles and DK, DV by blocks, each computing P and S for itself.
// Long sequences in fp32 use a wavefront instead, which computes P and S once for any number of heads.
//
// Where a mask applies, scores stay in registers until they have become P and S. On x86-64, unmasked keys use plain GEMMs.

typedef struct {
  float *q, *dout, *dq;    // [ROWS][padded]; q is scaled
  float *p, *s;            // [ROWS][SCORES]
  float *lse, *d;          // [ROWS]; LSE of base 2
  int64_t *first, *end;    // [ROWS]: keys that a row sees
  key_ends *ends;          // of the current block, or NULL
  float *blocks;           // each: keys across, values across, keys along, DK, DV
  int64_t slots, *packed;
} memory_backward;

enum { BLOCK_PARTS = 5, MAX_RUNS = 4096 };

// SCORE_ROWS rows and WIDTH keys of both scores fit the registers.
#if GK_LEVEL == 2
enum { SCORE_ROWS = 4 };
#else
enum { SCORE_ROWS = 2 };
#endif
enum { WIDTH = TILE_VECTORS * LANES };

static memory_backward backward_memory(const gk_call *c, int thread, int padded) {
  memory_backward m;
  m.packed = (int64_t *)gk_pool_scratch(c->ctx->pool, thread) + MAX_RUNS; // after the wavefront's progress
  m.first = m.packed + MAX_SLOTS;
  m.end = m.first + ROWS;
  key_ends *ends = (key_ends *)(m.end + ROWS);
  m.ends = ((const gk_attention_args *)c->args)->end ? ends : NULL;
  float *f = (float *)(ends + 1);
  m.q = f, f += ROWS * padded;
  m.dout = f, f += ROWS * padded;
  m.dq = f, f += ROWS * padded;
  m.p = f, f += ROWS * SCORES;
  m.s = f, f += ROWS * SCORES;
  m.lse = f, f += ROWS;
  m.d = f, f += ROWS;
  m.blocks = f;
  char *end = (char *)gk_pool_scratch(c->ctx->pool, thread) + gk_pool_scratch_bytes(c->ctx->pool);
  m.slots = (end - (char *)f) / (int64_t)(BLOCK_PARTS * KEYS * (int64_t)padded * (int64_t)sizeof(float));
  if (m.slots > MAX_SLOTS) m.slots = MAX_SLOTS;
  return m;
}

// packed_block returns the memory of a block, packed; its DK and DV are zero where it was packed anew.
static float *packed_block(const head *h, memory_backward *m, int64_t block) {
  int64_t slot = block % m->slots, part = KEYS * (int64_t)h->padded;
  float *f = m->blocks + slot * BLOCK_PARTS * part;
  if (m->packed[slot] == block) return f;
  pack_across(h, h->k, block * KEYS, f);
  pack_across(h, h->v, block * KEYS, f + part);
  pack_along(h, h->k, block * KEYS, f + 2 * part);
  memset(f + 3 * part, 0, (size_t)(2 * part) * sizeof *f);
  m->packed[slot] = block;
  return f;
}

static void load_tile(const head *h, memory_backward *m, int64_t begin, int many) {
  const gk_attention_args *o = h->args;
  int padded = h->padded;
  for (int i = 0; i < (many + STRIP - 1) / STRIP * STRIP; i++) {
    float *q = m->q + i * padded, *dout = m->dout + i * padded;
    memset(m->dq + i * padded, 0, (size_t)padded * sizeof *m->dq);
    if (i >= many) {
      memset(q, 0, (size_t)padded * sizeof *q);
      memset(dout, 0, (size_t)padded * sizeof *dout);
      m->lse[i] = m->d[i] = 0;
      m->first[i] = m->end[i] = 0;
      continue;
    }
    int64_t row = query(h, begin + i);
    pack_row(q, at(o->q, h->type, row * h->size), h->type, h->size, padded, scale2(o));
    pack_row(dout, at(o->dout, h->type, row * h->size), h->type, h->size, padded, 1);
    m->lse[i] = (float)(LOG2_E * o->lse[row]);
    m->d[i] = o->d[row];
    m->first[i] = first_key(h, begin + i), m->end[i] = end_key(h, begin + i);
  }
  fetch_rows(h, o->q, begin + many, begin + many + ROWS);
  fetch_rows(h, o->dout, begin + many, begin + many + ROWS);
  fetch_rows(h, o->dq, begin, begin + many);
}

// score_both makes P and S of SCORE_ROWS rows, from row i of the tile on, and WIDTH keys, from key `key` of the
// block on.
INLINED void score_both(const memory_backward *m, int i, int key, int64_t base, const float *keys, const float *values,
                        int size, int padded, int masked) {
  vf p[SCORE_ROWS][TILE_VECTORS], s[SCORE_ROWS][TILE_VECTORS];
  GK_UNROLL
  for (int r = 0; r < SCORE_ROWS; r++)
    GK_UNROLL
    for (int j = 0; j < TILE_VECTORS; j++) p[r][j] = s[r][j] = v_set(0);
  const float *q = m->q + i * padded, *dout = m->dout + i * padded;
  for (int64_t k = 0; k < size; k++) {
    vf key_k[TILE_VECTORS], value_k[TILE_VECTORS];
    GK_UNROLL
    for (int j = 0; j < TILE_VECTORS; j++) {
      key_k[j] = v_load(keys + k * PANEL + j * LANES);
      value_k[j] = v_load(values + k * PANEL + j * LANES);
    }
    GK_UNROLL
    for (int r = 0; r < SCORE_ROWS; r++) {
      vf x = v_set(q[r * padded + k]), y = v_set(dout[r * padded + k]);
      GK_UNROLL
      for (int j = 0; j < TILE_VECTORS; j++) {
        p[r][j] = v_fma(x, key_k[j], p[r][j]);
        s[r][j] = v_fma(y, value_k[j], s[r][j]);
      }
    }
  }
  GK_UNROLL
  for (int r = 0; r < SCORE_ROWS; r++) {
    vf lse = v_set(m->lse[i + r]), d = v_set(m->d[i + r]);
    EACH_OF(TILE_VECTORS) p[r][k] = v_sub(p[r][k], lse);
    v_weights(p[r], TILE_VECTORS);
    EACH_OF(TILE_VECTORS) {
      s[r][k] = v_mul(p[r][k], v_sub(s[r][k], d));
      if (masked) {
        p[r][k] = keep_seen(p[r][k], m->first[i + r], m->end[i + r], base + key + k * LANES, 0);
        s[r][k] = keep_seen(s[r][k], m->first[i + r], m->end[i + r], base + key + k * LANES, 0);
        p[r][k] = keep_unended(p[r][k], m->ends, key + k * LANES, m->end[i + r], 0);
        s[r][k] = keep_unended(s[r][k], m->ends, key + k * LANES, m->end[i + r], 0);
      }
      v_store(m->p + (i + r) * SCORES + key + k * LANES, p[r][k]);
      v_store(m->s + (i + r) * SCORES + key + k * LANES, s[r][k]);
    }
  }
}

// score_strip_backward makes P and S of 8 rows and keys [from, to) of a block: from is a multiple of 32, to of
// WIDTH.
static __attribute__((noinline)) void score_strip_backward(const memory_backward *m, int i, int64_t base, int from, int to,
                                                           const float *keys, const float *values, int size, int padded) {
  for (int key = from; key < to; key += WIDTH)
    for (int row = i; row < i + STRIP; row += SCORE_ROWS) {
      int64_t panel = key / PANEL * PANEL * (int64_t)size + key % PANEL;
      if (all_seen(m->first + row, m->end + row, m->ends, SCORE_ROWS, base, key, WIDTH))
        score_both(m, row, key, base, keys + panel, values + panel, size, padded, 0);
      else score_both(m, row, key, base, keys + panel, values + panel, size, padded, 1);
    }
}

// backward_unmasked handles the leading keys of a packed block that every row of a full tile attends to,
// as plain GEMMs, and returns their number, a multiple of PANEL. The summation order is backward_block's.
static __attribute__((noinline)) int backward_unmasked(const head *h, const memory_backward *m, float *block, int64_t base,
                                                       int want_dq, int want_dkv) {
  const int size = h->size, padded = h->padded;
  const int64_t part = KEYS * (int64_t)padded, visible = m->end[0] - base;
  const int step = GK_LEVEL == 2 ? DENSE_COLS : PANEL;
  int keys = 0;
  while (keys < KEYS && keys + step <= visible && none_ended(m->ends, keys, step, m->end[ROWS - 1])) keys += step;
  if (keys == 0 || !all_seen(m->first, m->end, NULL, ROWS, base, 0, keys)) return 0;
  dense_product(m->p, SCORES, m->q, padded, 1, block, PANEL, PANEL * size, size, ROWS, keys, 0);
  dense_product(m->s, SCORES, m->dout, padded, 1, block + part, PANEL, PANEL * size, size, ROWS, keys, 0);
  for (int r = 0; r < ROWS; r++) {
    const vf lse = v_set(m->lse[r]), d = v_set(m->d[r]);
    float *p = m->p + r * SCORES, *s = m->s + r * SCORES;
    for (int j = 0; j < keys; j += STEP_LANES) {
      vf weight[STEP];
      EACH_STEP weight[k] = v_sub(v_load(p + j + k * LANES), lse);
      v_weights(weight, STEP);
      EACH_STEP v_store(p + j + k * LANES, weight[k]);
      EACH_STEP v_store(s + j + k * LANES, v_mul(weight[k], v_sub(v_load(s + j + k * LANES), d)));
    }
  }
  if (want_dq) head_product(m->dq, m->s, SCORES, 1, block + 2 * part, keys, ROWS, padded, 1);
  if (want_dkv) {
    head_product(block + 3 * part, m->s, 1, SCORES, m->q, ROWS, keys, padded, 1);
    head_product(block + 4 * part, m->p, 1, SCORES, m->dout, ROWS, keys, padded, 1);
  }
  return keys;
}

// clear_scores zeroes P and S of `rows` rows, from row i of the tile on, and keys [from, to) of the block.
INLINED void clear_scores(const memory_backward *m, int i, int rows, int from, int to) {
  for (int r = i; r < i + rows && from < to; r++) {
    memset(m->p + r * SCORES + from, 0, (size_t)(to - from) * sizeof *m->p);
    memset(m->s + r * SCORES + from, 0, (size_t)(to - from) * sizeof *m->s);
  }
}

// backward_block accumulates the gradients of the loaded tile, rows [begin, begin+many), and one block of keys.
static void backward_block(const head *h, memory_backward *m, int64_t begin, int many, int64_t block, int want_dq,
                           int want_dkv) {
  int padded = h->padded;
  const int64_t base = block * KEYS, part = KEYS * (int64_t)padded;
  key_range of_tile = visible_keys(h, begin, begin + many, base, (key_range){0, KEYS});
  if (is_empty(of_tile)) return;
  float *f = packed_block(h, m, block);
  load_ends(h, base, KEYS, m->ends);
  // score_both needs more loads per FMA than a GEMM, so x86-64 uses it only where a mask applies.
  const int done = has_dense_path(padded) && many == ROWS ? backward_unmasked(h, m, f, base, want_dq, want_dkv) : 0;
  if (done > 0) of_tile = visible_keys(h, begin, begin + many, base, (key_range){done, of_tile.hi});
  if (is_empty(of_tile)) return;
  // DK and DV read P and S of keys [low, high), in the rows at and after each key's position.
  const int low = of_tile.lo / STRIP * STRIP, high = (of_tile.hi + STRIP - 1) / STRIP * STRIP;
  for (int i = 0; i < many; i += STRIP) {
    int rows = many - i < STRIP ? many - i : STRIP;
    const key_range visible = visible_keys(h, begin + i, begin + i + rows, base, of_tile);
    const int sees = visible.lo, end = visible.hi;
    const int from = sees < end ? sees / PANEL * PANEL : high, to = sees < end ? (end + WIDTH - 1) / WIDTH * WIDTH : high;
    if (want_dkv) {
      clear_scores(m, i, rows, low, from);
      if (m->ends) clear_scores(m, i, rows, to, high);
    }
    if (sees >= end) continue;
    score_strip_backward(m, i, base, from, to, f, f + part, h->size, padded);
    if (want_dq)
      product(m->dq + i * padded, padded, m->s + i * SCORES + sees, SCORES, 1, f + 2 * part + sees * padded, padded,
              PANEL, end - sees, rows, padded, 1);
  }
  if (!want_dkv) return;
  for (int j = low; j < high; j += STRIP) {
    const row_range r = viewing_rows(h, m->ends, begin, many, base, j, STRIP);
    if (r.from == r.to) continue;
    product(f + 3 * part + j * padded, padded, m->s + r.from * SCORES + j, 1, SCORES, m->q + r.from * padded, padded, PANEL,
            r.to - r.from, STRIP, padded, 1);
    product(f + 4 * part + j * padded, padded, m->p + r.from * SCORES + j, 1, SCORES, m->dout + r.from * padded, padded,
            PANEL, r.to - r.from, STRIP, padded, 1);
  }
}

static void store_dq(const head *h, const memory_backward *m, int64_t begin, int many) {
  for (int i = 0; i < many; i++) {
    void *to = at_w(h->args->dq, h->type, query(h, begin + i) * h->size);
    for (int d = 0; d < h->size; d += LANES)
      v_st(to, h->type, d, h->size, v_mul(v_load(m->dq + i * h->padded + d), v_set(h->args->scale)));
  }
}

static void store_block(const head *h, memory_backward *m, int64_t block) {
  const vf ln2 = v_set((float)LN_2); // q has log₂ e too much
  const float *dk = packed_block(h, m, block) + 3 * KEYS * (int64_t)h->padded, *dv = dk + KEYS * (int64_t)h->padded;
  for (int64_t j = 0; j < KEYS && block * KEYS + j < h->keys; j++) {
    int64_t to = h->kv_offset + (block * KEYS + j) * h->stride;
    for (int d = 0; d < h->size; d += LANES) {
      v_st(at_w(h->args->dk, h->type, to), h->type, d, h->size, v_mul(v_load(dk + j * h->padded + d), ln2));
      v_st(at_w(h->args->dv, h->type, to), h->type, d, h->size, v_load(dv + j * h->padded + d));
    }
  }
}

enum { BACK_ROWS = ROWS };
#include "attention_backward_parts.h"
#include "attention_backward_wavefront.h"

// sum_d computes D of up to STRIP rows. Each is one chain in the order in which backward_block multiplies DOut with
// a value: a row that sees a single key, whose value is its Out, so gets a score gradient of exactly zero.
static void sum_d(const gk_attention_args *o, memory_backward *m, int type, int64_t row, int many) {
  int size = (int)o->head_size, padded = (size + LANES - 1) / LANES * LANES;
  for (int i = 0; i < STRIP; i++) { // the last rows again where there are fewer
    int64_t from = (row + (i < many ? i : many - 1)) * size;
    pack_row(m->dout + i * padded, at(o->dout, type, from), type, size, padded, 1);
    pack_row(m->q + i * padded, at(o->out_in, type, from), type, size, padded, 1);
  }
  float sums[STRIP] = {0};
  for (int k = 0; k < size; k++)
    GK_UNROLL
    for (int i = 0; i < STRIP; i++) sums[i] = fmaf(m->dout[i * padded + k], m->q[i * padded + k], sums[i]);
  memcpy(o->d + row, sums, (size_t)many * sizeof *sums);
}

static void attention_backward(const gk_call *c, int thread, int threads, int type) {
  const gk_attention_args *o = c->args;
  int64_t begin, end;
  memory_backward m = backward_memory(c, thread, (int)((o->head_size + LANES - 1) / LANES * LANES));
  if (c->phase == 0) {
    gk_split(o->seqs * o->seq_len * o->heads, LANES, thread, threads, &begin, &end);
    for (int64_t r = begin; r < end; r += STRIP) sum_d(o, &m, type, r, (int)(end - r < STRIP ? end - r : STRIP));
    if (thread == 0) memset(gk_pool_scratch(c->ctx->pool, 0), 0, (size_t)(wavefront_runs(o, &m, threads, type) * 8));
    return;
  }
  if (wavefront_runs(o, &m, threads, type) > 0) backward_wavefront(c, &m, threads);
  else share_backward(c, &m, threads, type);
}

GK_PLAN(attention_backward, gk_attention_args, .work = attention_work(o, o->seq_len), .phases = 2, .scratch = attention_scratch(o))
