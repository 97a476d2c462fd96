// Attention, forward. The score matrix is never materialized: each tile of query rows passes over the blocks of
// keys with an online softmax (Milakov and Gimelshein, arXiv 1805.02867), which rescales the running sums whenever
// the maximum grows.
//
// The query heads of one key-value head are the rows of one problem: row r is position r/group, head
// r%group, so that a tile of rows covers few positions and little of the diagonal is wasted.
// Both are packed in fp32: keys by panels of 32, transposed, and values as they are. Queries are scaled
// by log₂ e more than Scale, so that exponentials are powers of two.

#include "attention_head.h"
#include "gemm_parts.h"

enum {
  STRIP = 8,                       // rows of one micro-kernel
  PANEL = 2 * LANES,               // its columns
  ROWS = 64,                       // rows of a tile of the backward pass
  BAND = 48,                       // rows of the forward pass's unmasked GEMMs: a multiple of STRIP and of 6
  MAX_BANDS = 4,                   // in a tile of the forward pass
  FORWARD_ROWS = MAX_BANDS * BAND, // the most rows of such a tile
  LONG_SEQUENCE = 2048,            // from this length on, a head's packed keys and values exceed the L2 cache
  KEYS = 128,                      // keys of a block: part of the order of sums
  SCORES = KEYS + 16               // leading dimension of scores: no power of two, so that rows differ in cache set
};

// UNROLL_K unrolls a micro-kernel's loop over k on x86-64, where one iteration takes only 4 to 12 cycles.
#if GK_LEVEL == 1
#define UNROLL_K _Pragma("GCC unroll 4")
#elif GK_LEVEL == 2
#define UNROLL_K _Pragma("GCC unroll 2")
#else
#define UNROLL_K
#endif

// tile computes c = a·b, or c += a·b, for rows × 16·vectors elements: one chain of fused
// multiply-adds each, k ascending.
INLINED void tile(float *c, int64_t ldc, const float *a, int64_t row_step, int64_t k_step, const float *b,
                    int64_t ldb, int64_t panel, int64_t depth, int rows, int vectors, int add) {
  vf acc[STRIP][5];
  GK_UNROLL
  for (int i = 0; i < rows; i++)
    GK_UNROLL
    for (int j = 0; j < vectors; j++) acc[i][j] = add ? v_load(c + i * ldc + j * LANES) : v_set(0);
  UNROLL_K
  for (int64_t k = 0; k < depth; k++) {
    vf bk[5];
    GK_UNROLL
    for (int j = 0; j < vectors; j++) bk[j] = v_load(b + k * ldb + j / 2 * panel + j % 2 * LANES);
    GK_UNROLL
    for (int i = 0; i < rows; i++) {
      vf x = v_set(a[i * row_step + k * k_step]);
      GK_UNROLL
      for (int j = 0; j < vectors; j++) acc[i][j] = v_fma(x, bk[j], acc[i][j]);
    }
  }
  GK_UNROLL
  for (int i = 0; i < rows; i++)
    GK_UNROLL
    for (int j = 0; j < vectors; j++) v_store(c + i * ldc + j * LANES, acc[i][j]);
}

// The tile that fits the registers: 8×32 with 32 of them, 4×16 with half as many half as long.
#if GK_LEVEL == 2
enum { TILE_ROWS = 8, TILE_VECTORS = 2 };
#else
enum { TILE_ROWS = 4, TILE_VECTORS = 1 };
#endif

// product multiplies up to 8 rows with cols columns, a multiple of 16. Columns of b lie in panels of
// 32, `panel` floats apart. It may touch rows up to the next of 1, 2, 4 and 8.
static __attribute__((noinline)) void product(float *c, int64_t ldc, const float *a, int64_t row_step, int64_t k_step, const float *b,
                    int64_t ldb, int64_t panel, int64_t depth, int rows, int64_t cols, int add) {
  for (int64_t col = 0; col < cols;) {
    int vectors = TILE_VECTORS == 2 && cols - col >= 2 * LANES ? 2 : 1;
    const float *bc = b + col / PANEL * panel + col % PANEL;
    for (int row = 0; row < rows; row += TILE_ROWS) {
      float *cr = c + row * ldc + col;
      const float *ar = a + row * row_step;
      int many = rows - row;
#define TILE(r, v)                                                                   \
  do {                                                                               \
    if (add) tile(cr, ldc, ar, row_step, k_step, bc, ldb, panel, depth, r, v, 1);    \
    else tile(cr, ldc, ar, row_step, k_step, bc, ldb, panel, depth, r, v, 0);        \
  } while (0)
#if GK_LEVEL == 2
      if (many > 4) {
        if (vectors == 2) TILE(8, 2);
        else TILE(8, 1);
        continue;
      }
      if (vectors == 2) {
        if (many > 2) TILE(4, 2);
        else if (many == 2) TILE(2, 2);
        else TILE(1, 2);
        continue;
      }
#endif
      if (many > 2) TILE(4, 1);
      else if (many == 2) TILE(2, 1);
      else TILE(1, 1);
#undef TILE
    }
    col += vectors * LANES;
  }
}

// The columns of dense_product's tiles. With 6 rows, their sums take three quarters of the registers.
enum { DENSE_VECTORS = GK_LEVEL == 2 ? 4 : 1, DENSE_COLS = DENSE_VECTORS * LANES };

// is_five_vectors reports whether a head takes five AVX-512 registers, as the vision encoders' sizes 72 and 80 do.
INLINED int is_five_vectors(int padded) { return GK_LEVEL == 2 && padded == 5 * LANES; }

// has_dense_path reports whether unmasked blocks of a head run as plain GEMMs.
INLINED int has_dense_path(int padded) { return GK_LEVEL > 0 && (padded % DENSE_COLS == 0 || is_five_vectors(padded)); }

// dense_product is product for any even number of rows from 4 up, and a multiple of DENSE_COLS columns.
INLINED void dense_product(float *c, int64_t ldc, const float *a, int64_t row_step, int64_t k_step, const float *b,
                           int64_t ldb, int64_t panel, int64_t depth, int rows, int cols, int add) {
  const int tiled = rows % 6 == 2 ? rows - 8 : rows / 6 * 6; // leaves 0, 4 or 8 rows
  for (int col = 0; col < cols; col += DENSE_COLS) {
    const float *bc = b + col / PANEL * panel + col % PANEL;
    for (int row = 0; row < tiled; row += 6)
      tile(c + row * ldc + col, ldc, a + row * row_step, row_step, k_step, bc, ldb, panel, depth, 6, DENSE_VECTORS, add);
    for (int row = tiled; row < rows; row += 4)
      tile(c + row * ldc + col, ldc, a + row * row_step, row_step, k_step, bc, ldb, panel, depth, 4, DENSE_VECTORS, add);
  }
}

// five_vector_product is head_product in tiles of 4 rows and a whole head.
static __attribute__((noinline)) void five_vector_product(float *c, const float *a, int64_t row_step, int64_t k_step, const float *b,
                                                          int64_t depth, int rows, int add) {
  const int padded = 5 * LANES;
  for (int row = 0; row < rows; row += 4)
    tile(c + row * padded, padded, a + row * row_step, row_step, k_step, b, padded, PANEL, depth, 4, 5, add);
}

// head_product is dense_product for a multiple of 4 rows, where the rows of b and c are padded heads.
INLINED void head_product(float *c, const float *a, int64_t row_step, int64_t k_step, const float *b, int64_t depth, int rows,
                          int padded, int add) {
  if (is_five_vectors(padded)) five_vector_product(c, a, row_step, k_step, b, depth, rows, add);
  else dense_product(c, padded, a, row_step, k_step, b, padded, PANEL, depth, rows, padded, add);
}

// pack_row copies a row of `size` elements as floats, times scale, and fills up to `padded`.
INLINED void pack_row(float *dst, const void *src, int type, int size, int padded, float scale) {
  for (int i = 0; i < padded; i += LANES) v_store(dst + i, v_mul(v_ld(src, type, i, size), v_set(scale)));
}

// block_at returns the first of a block's keys or values; src is h->k or h->v. A page of a KV cache is one block.
INLINED const void *block_at(const head *h, const void *src, int64_t base) {
  return at(src, h->type, (h->pages ? h->pages[base / KEYS] : base) * h->stride);
}

// pack_across transposes a block's keys (or values): panels of 32 keys, element by element. Keys
// beyond the sequence are zero. Bidirectional heads, whose windows fill only half a block, read no further panels.
static void pack_across(const head *h, const void *src, int64_t begin, float *dst) {
  int64_t many = h->keys - begin < KEYS ? h->keys - begin : KEYS, panels = (many + PANEL - 1) / PANEL;
  if (!h->bidirectional) memset(dst + panels * PANEL * h->size, 0, (size_t)((KEYS - panels * PANEL) * h->size) * sizeof *dst);
#if GK_SIMD
  gk_pack_simd(&(gk_pack){.src = block_at(h, src, begin),
                          .stride = h->stride * (h->type == GK_BF16 ? 2 : 4),
                          .k_contiguous = 1,
                          .unit = h->type == GK_BF16 ? GK_UNIT_WIDEN : GK_UNIT_F32,
                          .count = many,
                          .k = h->size,
                          .width = PANEL,
                          .dst = (char *)dst});
#else
  for (int64_t j = 0; j < panels * PANEL; j++) {
    float *out = dst + j / PANEL * PANEL * h->size + j % PANEL;
    const void *key = at(block_at(h, src, begin), h->type, j * h->stride);
    for (int d = 0; d < h->size; d++) {
      if (j >= many) out[d * PANEL] = 0;
      else out[d * PANEL] = h->type == GK_BF16 ? gk_bf16_to_f32(((const gk_bf16 *)key)[d]) : ((const float *)key)[d];
    }
  }
#endif
}

// pack_along copies a block's keys or values.
static void pack_along(const head *h, const void *src, int64_t begin, float *dst) {
  int64_t many = h->keys - begin < KEYS ? h->keys - begin : KEYS;
  const void *block = block_at(h, src, begin);
  for (int64_t j = 0; j < many; j++) pack_row(dst + j * h->padded, at(block, h->type, j * h->stride), h->type, h->size, h->padded, 1);
  if (many < KEYS && !h->bidirectional) memset(dst + many * h->padded, 0, (size_t)((KEYS - many) * h->padded) * sizeof *dst);
}

// memory_forward is a thread's scratch: the tile, then as many packed blocks as fit.
typedef struct {
  float *q, *out;        // [FORWARD_ROWS][padded]
  float *scores, *top;   // [BAND][SCORES], of which a strip uses the first rows; [STRIP][LANES]
  float *max, *sum;      // [FORWARD_ROWS], [FORWARD_ROWS][LANES]
  int64_t *first, *end;  // [FORWARD_ROWS]: keys that a row sees
  key_ends *ends;        // of the current block, or NULL
  float *blocks;         // each keys then values
  int64_t slots, *packed; // how many, and which block each slot holds, or −1
} memory_forward;

static memory_forward forward_memory(const gk_call *c, int thread, int padded) {
  memory_forward m;
  m.packed = gk_pool_scratch(c->ctx->pool, thread);
  m.first = m.packed + MAX_SLOTS;
  m.end = m.first + FORWARD_ROWS;
  key_ends *ends = (key_ends *)(m.end + FORWARD_ROWS);
  m.ends = ((const gk_attention_args *)c->args)->end ? ends : NULL;
  float *f = (float *)(ends + 1);
  m.q = f, f += FORWARD_ROWS * padded;
  m.out = f, f += FORWARD_ROWS * padded;
  m.scores = f, f += BAND * SCORES;
  m.top = f, f += STRIP * LANES;
  m.max = f, f += FORWARD_ROWS;
  m.sum = f, f += FORWARD_ROWS * LANES;
  m.blocks = f;
  char *end = (char *)gk_pool_scratch(c->ctx->pool, thread) + gk_pool_scratch_bytes(c->ctx->pool);
  m.slots = (end - (char *)f) / (int64_t)(2 * KEYS * (int64_t)padded * (int64_t)sizeof(float));
  if (m.slots > MAX_SLOTS) m.slots = MAX_SLOTS;
  return m;
}

// fetch_rows prefetches query rows [begin, end) for reading or writing. A tile's rows are too scattered for the
// hardware prefetcher, and the misses would cost 4% of the backward pass.
INLINED void fetch_rows(const head *h, const void *tensor, int64_t begin, int64_t end) {
  for (int64_t row = begin; row < end && row < h->rows; row++)
    prefetch(at(tensor, h->type, query(h, row) * h->size), h->size * (h->type == GK_BF16 ? 2 : 4));
}

// keep_seen keeps the lanes of keys that a row sees, the first of which is key `key`.
INLINED vf keep_seen(vf x, int64_t first, int64_t end, int64_t key, float fill) {
  int64_t lo = first - key, hi = end - key;
  return v_keep(x, lo < 0 ? 0 : lo > LANES ? LANES : (int)lo, hi < 0 ? 0 : hi > LANES ? LANES : (int)hi, v_set(fill));
}

// all_seen says whether each of many rows sees all of `keys` keys from `key` of the block on.
INLINED int all_seen(const int64_t *first, const int64_t *end, const key_ends *ends, int many, int64_t base, int key, int keys) {
  int all = 1;
  for (int i = 0; i < many; i++) all &= first[i] <= base + key && end[i] >= base + key + keys;
  return all && none_ended(ends, key, keys, end[many - 1]);
}

// score computes scores of some rows, from row i of the tile on, and 16·vectors keys, from key `key` of the
// block on, and raises each row's maximum, a lane each, before the scores leave the registers.
INLINED void score(const memory_forward *m, int i, int key, int64_t base, const float *q, const float *keys, int size,
                   int padded, int rows, int vectors, int masked) {
  vf s[STRIP][2];
  GK_UNROLL
  for (int r = 0; r < rows; r++)
    GK_UNROLL
    for (int j = 0; j < vectors; j++) s[r][j] = v_set(0);
  UNROLL_K
  for (int64_t k = 0; k < size; k++) {
    vf bk[2];
    GK_UNROLL
    for (int j = 0; j < vectors; j++) bk[j] = v_load(keys + k * PANEL + j * LANES);
    GK_UNROLL
    for (int r = 0; r < rows; r++) {
      vf x = v_set(q[r * padded + k]);
      GK_UNROLL
      for (int j = 0; j < vectors; j++) s[r][j] = v_fma(x, bk[j], s[r][j]);
    }
  }
  GK_UNROLL
  for (int r = 0; r < rows; r++) {
    const int row = i % STRIP + r;
    vf top = v_load(m->top + row * LANES);
    GK_UNROLL
    for (int j = 0; j < vectors; j++) {
      if (masked) {
        s[r][j] = keep_seen(s[r][j], m->first[i + r], m->end[i + r], base + key + j * LANES, -INFINITY);
        s[r][j] = keep_unended(s[r][j], m->ends, key + j * LANES, m->end[i + r], -INFINITY);
      }
      v_store(m->scores + row * SCORES + key + j * LANES, s[r][j]);
      top = v_max(top, s[r][j]);
    }
    v_store(m->top + row * LANES, top);
  }
}

// score_strip computes scores of up to 8 rows and of keys [from, to) of a block: from is a multiple of 32,
// to of 16.
static __attribute__((noinline)) void score_strip(const memory_forward *m, int i, int rows, int64_t base, int from, int to,
                                                  const float *keys, int size, int padded) {
  for (int r = 0; r < STRIP; r++) v_store(m->top + r * LANES, v_set(-INFINITY));
  for (int key = from; key < to; key += TILE_VECTORS * LANES) {
    const float *panel = keys + key / PANEL * PANEL * (int64_t)size + key % PANEL;
    for (int row = i; row < i + rows; row += TILE_ROWS) {
      const float *q = m->q + row * padded;
      const int many = i + rows - row;
#define SCORE(r, v, masked) score(m, row, key, base, q, panel, size, padded, r, v, masked)
#if GK_LEVEL == 2
      if (many > 4) {
        if (to - key < PANEL) SCORE(8, 1, 1);
        else if (all_seen(m->first + row, m->end + row, m->ends, 8, base, key, PANEL)) SCORE(8, 2, 0);
        else SCORE(8, 2, 1);
        continue;
      }
#elif GK_LEVEL == 1
      if (all_seen(m->first + row, m->end + row, m->ends, 4, base, key, LANES)) {
        SCORE(4, 1, 0);
        continue;
      }
#endif
      if (many > 2) SCORE(4, TILE_VECTORS, 1);
      else if (many == 2) SCORE(2, TILE_VECTORS, 1);
      else SCORE(1, TILE_VECTORS, 1);
#undef SCORE
    }
  }
}

// weigh_strip turns scores of keys [from, to) into weights, powers of two, and keeps each row's maximum and sum
// (a lane each). Where keys came before, it scales down what the rows have summed so far.
static __attribute__((noinline)) void weigh_strip(const memory_forward *m, int i, int rows, int from, int to, int padded,
                                                  int began) {
  float old[LANES] = {0}, high[LANES] = {0}, shrink[LANES];
  for (int r = 0; r < rows; r++) {
    float peak = v_max_across(v_load(m->top + r * LANES));
    old[r] = m->max[i + r];
    high[r] = old[r] > peak ? old[r] : peak;
  }
  v_store(shrink, v_exp2(v_sub(v_load(old), v_load(high))));
  for (int r = 0; r < rows; r++) {
    float *s = m->scores + r * SCORES, *sums = m->sum + (i + r) * LANES;
    vf shift = v_set(high[r]), sum = v_mul(v_load(sums), v_set(shrink[r]));
    int j = from;
    for (; j + STEP_LANES <= to; j += STEP_LANES) {
      vf p[STEP];
      EACH_STEP p[k] = v_sub(v_load(s + j + k * LANES), shift);
      v_weights(p, STEP);
      EACH_STEP v_store(s + j + k * LANES, p[k]);
      EACH_STEP sum = v_add(sum, p[k]);
    }
    for (; j < to; j += LANES) {
      vf p = v_sub(v_load(s + j), shift);
      v_weights(&p, 1);
      v_store(s + j, p);
      sum = v_add(sum, p);
    }
    v_store(sums, sum);
    m->max[i + r] = high[r];
    if (shrink[r] == 1 || !began) continue;
    float *out = m->out + (i + r) * padded;
    for (int d = 0; d < padded; d += LANES) v_store(out + d, v_mul(v_load(out + d), v_set(shrink[r])));
  }
}

// attend_unmasked handles the band from row `band` of the tile on, whose rows attend to all keys of a block, as plain
// GEMMs. The summation order is that of the strips.
static __attribute__((noinline)) void attend_unmasked(const head *h, const memory_forward *m, int band, const float *keys,
                                                      const float *values, int began) {
  const int size = h->size, padded = h->padded;
  dense_product(m->scores, SCORES, m->q + band * padded, padded, 1, keys, PANEL, PANEL * size, size, BAND, KEYS, 0);
  memory_forward strip = *m;
  for (int i = band; i < band + BAND; i += STRIP, strip.scores += STRIP * SCORES) {
    for (int r = 0; r < STRIP; r++) {
      vf top = v_set(-INFINITY);
      GK_UNROLL
      for (int key = 0; key < KEYS; key += LANES) top = v_max(top, v_load(strip.scores + r * SCORES + key));
      v_store(m->top + r * LANES, top);
    }
    weigh_strip(&strip, i, STRIP, 0, KEYS, padded, began);
  }
  head_product(m->out + band * padded, m->scores, SCORES, 1, values, KEYS, BAND, padded, began);
}

// start_row makes row i of the tile a row of a head, with empty sums. If h is NULL, it is padding that sees no key.
INLINED void start_row(const memory_forward *m, int i, int padded, const head *h, int64_t row) {
  m->max[i] = -3.4e38f;
  v_store(m->sum + i * LANES, v_set(0));
  m->first[i] = m->end[i] = 0;
  if (h != NULL) {
    pack_row(m->q + i * padded, at(h->args->q, h->type, query(h, row) * h->size), h->type, h->size, padded, scale2(h->args));
    m->first[i] = first_key(h, row), m->end[i] = end_key(h, row);
  } else memset(m->q + i * padded, 0, (size_t)padded * sizeof *m->q);
}

// finish_row normalizes row i of the tile, and writes it as a row of a head.
INLINED void finish_row(const memory_forward *m, int i, const head *h, int64_t row) {
  const gk_attention_args *o = h->args;
  const int64_t index = query(h, row);
  float sum = v_sum(v_load(m->sum + i * LANES));
  vf share = v_set(1 / sum);
  for (int d = 0; d < h->size; d += LANES)
    v_st(at_w(o->out, h->type, index * h->size), h->type, d, h->size, v_mul(v_load(m->out + i * h->padded + d), share));
  if (o->lse) o->lse[index] = (float)(log((double)sum) + LN_2 * m->max[i]);
}

// attend computes rows [begin, end) of a head, at most FORWARD_ROWS.
static void attend(const head *h, memory_forward *m, int64_t begin, int64_t end) {
  const gk_attention_args *o = h->args;
  int many = (int)(end - begin), padded = h->padded;
  for (int i = 0; i < (many + STRIP - 1) / STRIP * STRIP; i++) start_row(m, i, padded, i < many ? h : NULL, begin + i);
  // Values that a single tile reads are not worth a copy.
  int in_place = h->type == GK_F32 && h->size == padded && h->rows <= BAND;
  int64_t lo, hi;
  span(h, begin, end, &lo, &hi);
  unsigned begun = 0; // a bit for each strip whose Out holds a sum
  for (int64_t block = lo / KEYS; block * KEYS < hi; block++) {
    int64_t base = block * KEYS, slot = block % m->slots;
    const key_range of_tile = visible_keys(h, begin, end, base, (key_range){0, KEYS});
    if (is_empty(of_tile)) continue;
    load_ends(h, base, KEYS, m->ends);
    float *keys = m->blocks + slot * 2 * KEYS * padded, *values = keys + KEYS * padded;
    if (m->packed[slot] != block) {
      pack_across(h, h->k, base, keys);
      if (!in_place) pack_along(h, h->v, base, values);
      m->packed[slot] = block;
    }
    for (int i = 0; i < many; i += STRIP) {
      const unsigned band = ((1u << BAND / STRIP) - 1) << i / STRIP; // the strips of the band that starts here
      if (has_dense_path(padded) && i % BAND == 0 && i + BAND <= many && !in_place &&
          ((begun & band) == 0 || (begun & band) == band) && all_seen(m->first + i, m->end + i, m->ends, BAND, base, 0, KEYS)) {
        attend_unmasked(h, m, i, keys, values, (begun & band) != 0);
        begun |= band;
        i += BAND - STRIP;
        continue;
      }
      int rows = many - i < STRIP ? many - i : STRIP;
      if (block == lo / KEYS) {
        fetch_rows(h, o->q, end + i, end + i + STRIP);
        fetch_rows(h, o->out, begin + i, begin + i + rows);
      }
      const key_range visible = visible_keys(h, begin + i, begin + i + rows, base, of_tile);
      if (is_empty(visible)) continue;
      // Scores are made by whole vectors, but weighed only where a row sees the key.
      int sees = visible.lo, from = sees / PANEL * PANEL, began = begun >> i / STRIP & 1;
      int end = visible.hi, to = (end + LANES - 1) / LANES * LANES;
      begun |= 1u << i / STRIP;
      score_strip(m, i, rows, base, from, to, keys, h->size, padded);
      weigh_strip(m, i, rows, from, to, padded, began);
      const float *v = in_place ? at(block_at(h, h->v, base), GK_F32, sees * h->stride) : values + sees * padded;
      product(m->out + i * padded, padded, m->scores + sees, SCORES, 1, v, in_place ? h->stride : padded, PANEL, end - sees,
              rows, padded, began);
    }
  }
  for (int i = 0; i < many; i++) finish_row(m, i, h, begin + i);
}

// tiling divides heads into work items: whole heads, or every cut-th tile of one. Results do not depend on which
// thread computes a tile.
typedef struct {
  int64_t heads, cut, tile_rows;
  int64_t holds; // the head whose blocks this thread has packed, or −1
} tiling;

static tiling new_tiling(const gk_attention_args *o, int threads) {
  const int64_t heads = o->seqs * o->kv_heads, rows = o->seq_len * (o->heads / o->kv_heads);
  // In a long sequence, larger tiles read the packed blocks less often, and packing is cheap enough to
  // balance the threads with more items.
  const int bands = o->seq_len >= LONG_SEQUENCE ? MAX_BANDS : 1, tile_rows = bands * BAND;
  return (tiling){heads, parts(heads, (rows + tile_rows - 1) / tile_rows, bands * threads), tile_rows, -1};
}

// attend_item computes the tiles of a work item, which is part of h.
static void attend_item(const head *h, memory_forward *m, tiling *t, int64_t item) {
  if (item / t->cut != t->holds) {
    for (int64_t s = 0; s < m->slots; s++) m->packed[s] = -1;
    t->holds = item / t->cut;
  }
  for (int64_t row = item % t->cut * t->tile_rows; row < h->rows; row += t->cut * t->tile_rows)
    attend(h, m, row, row + t->tile_rows < h->rows ? row + t->tile_rows : h->rows);
}

static void attention(const gk_call *c, int thread, int threads, int type) {
  const gk_attention_args *o = c->args;
  tiling t = new_tiling(o, threads);
  memory_forward m = forward_memory(c, thread, (int)((o->head_size + LANES - 1) / LANES * LANES));
  if (o->window_end) {
    for (window_cursor w = {0}; next_window(c, type, &w);)
      attend_item(&w.head, &m, &(tiling){.cut = 1, .tile_rows = FORWARD_ROWS, .holds = -1}, 0);
    return;
  }
  for (int64_t item; (item = gk_next(c)) < t.heads * t.cut;) {
    const head h = new_head(o, type, item / t.cut / o->kv_heads, item / t.cut % o->kv_heads);
    attend_item(&h, &m, &t, item);
  }
}

// attention_scratch is the bytes of a thread's tiles and of at least one block of keys.
static size_t attention_scratch(const gk_attention_args *o) { return (o->head_size + 32) * (3 * 128 + 4 * 256) * sizeof(float) + (1 << 20); }
static int64_t attention_work(const gk_attention_args *o, int64_t keys) { return o->seqs * o->seq_len * keys * o->heads * o->head_size / 8; }

GK_PLAN(attention, gk_attention_args, .work = attention_work(o, o->seq_len), .scratch = attention_scratch(o))
