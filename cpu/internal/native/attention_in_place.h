// Attention of a few query rows over a block of a KV cache, with the summation order of attention.h.
//
// In decoding, each key and value is used once, so the time is that of reading them. They are therefore not packed.
// A cache interleaves its heads, so adjacent heads are computed together, 16 keys at a time, in address order.
#if GK_SIMD
#include "gemm_units.h"
#endif

// reads_in_place reports whether attend_in_place takes that many rows of each head.
INLINED int reads_in_place(const gk_attention_args *o, int64_t rows) { return GK_SIMD && rows <= STRIP && o->head_size % LANES == 0; }

// strip_at returns a view of the tile that begins at its row i.
INLINED memory_forward strip_at(const memory_forward *m, int i, int padded) {
  memory_forward strip = *m;
  strip.q += i * padded, strip.out += i * padded, strip.max += i, strip.sum += i * LANES, strip.first += i, strip.end += i;
  return strip;
}

// cache_lookahead walks over the first `bytes` of consecutive rows of a cache.
typedef struct {
  const char *row;
  ptrdiff_t offset, bytes, stride;
} cache_lookahead;

INLINED void prefetch_next_line(cache_lookahead *l) {
  __builtin_prefetch(l->row + l->offset, 0, 2);
  if ((l->offset += 64) >= l->bytes) l->offset = 0, l->row += l->stride;
}

// score_transposed computes the scores of up to 4 rows and 16 keys, which are stride bytes apart. It transposes
// the keys in registers, and prefetches as many bytes as it reads.
INLINED void score_transposed(float *scores, const float *q, const char *keys, ptrdiff_t stride, int size, cache_lookahead *ahead,
                              int type, int rows) {
#if GK_SIMD
  const int bytes = type == GK_BF16 ? 2 : 4;
  floats8 s[4][2] = {0};
  for (int at = 0; at < size * bytes; at += 16, q += 16 / bytes) {
    EACH_OF(4) prefetch_next_line(ahead);
    GK_UNROLL
    for (int half = 0; half < 2; half++) {
      units8 x[4];
      load_transposed(keys + 8 * half * stride + at, stride, x);
      EACH_OF(16 / bytes) {
        const units8 key = type == GK_BF16 ? widen_half(x[k / 2], k % 2) : x[k % 4];
        GK_UNROLL
        for (int r = 0; r < rows; r++) s[r][half] = muladd_f32(s[r][half], gk_load_i32(q + r * size + k), key);
      }
    }
  }
  GK_UNROLL
  for (int r = 0; r < rows; r++) EACH_OF(2) store_floats(scores + r * SCORES + 8 * k, s[r][k]);
#else
  (void)scores, (void)q, (void)keys, (void)stride, (void)size, (void)ahead, (void)type, (void)rows;
#endif
}

// add_values adds `count` weighted values to up to 4 rows of out, and prefetches as many bytes as it reads.
INLINED void add_values(float *out, const float *weights, const char *values, int count, int size, cache_lookahead *ahead,
                        int type, int rows) {
  for (int d = 0; d < size; d += LANES) {
    vf sums[4];
    EACH_OF(rows) sums[k] = v_load(out + k * size + d);
    for (int j = 0; j < count; j++) {
      if (type == GK_F32 || j % 2 == 0) prefetch_next_line(ahead);
      const vf value = v_ld(at(values + j * ahead->stride, type, d), type, 0, LANES);
      EACH_OF(rows) sums[k] = v_fma(v_set(weights[k * SCORES + j]), value, sums[k]);
    }
    EACH_OF(rows) v_store(out + k * size + d, sums[k]);
  }
}

// WITH_ROWS calls f with a last argument of min(rows, 4), as a constant.
#define WITH_ROWS(rows, f, ...) \
  ((rows) > 3 ? f(__VA_ARGS__, 4) : (rows) == 3 ? f(__VA_ARGS__, 3) : (rows) == 2 ? f(__VA_ARGS__, 2) : f(__VA_ARGS__, 1))

// weigh_scores turns the first `keys` scores of a tile's rows into weights. Unless the rows' sums began earlier, it clears them.
static void weigh_scores(const memory_forward *m, int rows, int keys, int size, int began) {
  const int scored = (keys + LANES - 1) / LANES * LANES;
  memory_forward strip = *m;
  for (int i = 0; i < rows; i += STRIP, strip.scores += STRIP * SCORES) {
    const int many = rows - i < STRIP ? rows - i : STRIP;
    for (int r = 0; r < many; r++) {
      float *scores = strip.scores + r * SCORES;
      vf top = v_set(-INFINITY);
      v_store(scores + scored - LANES, keep_seen(v_load(scores + scored - LANES), 0, keys, scored - LANES, -INFINITY));
      for (int key = 0; key < scored; key += LANES) top = v_max(top, v_load(scores + key));
      v_store(m->top + r * LANES, top);
    }
    weigh_strip(&strip, i, many, 0, scored, size, began);
  }
  if (!began) memset(m->out, 0, (size_t)(rows * size) * sizeof *m->out);
}

INLINED void attend_in_place_typed(const head *h, const memory_forward *m, int heads, int rows, int64_t base, int type) {
  const int size = h->size, keys = (int)(h->keys - base < KEYS ? h->keys - base : KEYS);
  const ptrdiff_t element = type == GK_BF16 ? 2 : 4, width = size * element, stride = h->stride * element;
  const char *k = block_at(h, h->k, base), *v = block_at(h, h->v, base);
  const char *next_block = base + KEYS < h->keys ? block_at(h, h->k, base + KEYS) : NULL;
  for (int key = 0; key < keys; key += LANES) {
    const char *from = k + key * stride, *next = key + LANES < keys ? from + LANES * stride : v;
    ptrdiff_t step = stride;
    if (base + key + LANES > h->args->cache_len) { // the cache ends within these keys
      char *copy = memset(m->blocks, 0, (size_t)(LANES * (step = heads * width)));
      for (int j = 0; j < keys - key; j++) memcpy(copy + j * step, from + j * stride, (size_t)step);
      from = copy;
    }
    for (int r = 0; r < rows; r += 4) {
      cache_lookahead ahead = {next, 0, heads * width, stride};
      for (int i = 0, row = r; i < heads; i++, row += rows)
        WITH_ROWS(rows - r, score_transposed, m->scores + row * SCORES + key, m->q + row * size, from + i * width, step, size, &ahead, type);
    }
  }
  weigh_scores(m, heads * rows, keys, size, base > 0);
  for (int key = 0; key < keys; key += LANES) {
    const int count = keys - key < LANES ? keys - key : LANES;
    const char *from = v + key * stride, *next = key + LANES < keys ? from + LANES * stride : next_block ? next_block : from;
    for (int r = 0; r < rows; r += 4) {
      cache_lookahead ahead = {next, 0, heads * width, stride};
      for (int i = 0, row = r; i < heads; i++, row += rows)
        WITH_ROWS(rows - r, add_values, m->out + row * size, m->scores + row * SCORES + key, from + i * width, count, size, &ahead, type);
    }
  }
}
#undef WITH_ROWS

// MAX_ADJACENT_HEADS is the most heads of which 16 keys fit a packed block.
enum { MAX_ADJACENT_HEADS = 2 * KEYS / LANES };

// attend_in_place adds the block from key `base` on to the tile's first rows: `rows` for each of `heads` adjacent heads
// from h on, and at most BAND in all. They see all of h's keys. It may overwrite the first packed block.
static __attribute__((noinline)) void attend_in_place(const head *h, const memory_forward *m, int heads, int rows, int64_t base) {
  if (h->type == GK_BF16) attend_in_place_typed(h, m, heads, rows, base, GK_BF16);
  else attend_in_place_typed(h, m, heads, rows, base, GK_F32);
}
