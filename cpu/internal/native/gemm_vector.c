//go:build cgo && (amd64 || arm64)

// A row vector times a matrix: decoding a token. Each element of the matrix is used once, so the GEMV
// is memory-bound and nothing is packed. On x86, gemm_transposing.h takes most forward GEMVs.
//
// The chains along k are the contract's, so lanes are columns of the result. Where k is contiguous
// (the forward pass) blocks of 8 rows × 16 bytes are transposed in registers on their way to the
// multiply-add. bf16 is widened after that, which halves the shuffles.
#include "gemm_units.h"

enum {
  GROUPS = 2, // of 8 rows that are read side by side
  LINE = 64,  // bytes of a cache line
};

// VECTOR defines one instance. rows: `groups` times 8 vectors side by side, whose chains are
// independent and hide each other's latency. The hardware's prefetcher follows so many short rows badly,
// so the next rows are prefetched in address order, as many bytes as are read. Their halves are two streams,
// which keeps more lines in flight than one. columns: 8 units at a time, so that the sums, which stay in the
// first-level cache, are loaded and stored once for 8 rows of the matrix; edge: up to 8 vectors over the units
// from u on, one by one.
#define VECTOR(NAME, TARGET, UNIT, MULADD)                                                            \
  GK_INLINE TARGET void NAME##_edge(const gk_pack *p, const int32_t *a, float *sum, int64_t v, int64_t n, \
                                    int64_t u, int64_t units) {                                       \
    int32_t x[8] = {0};                                                                               \
    float s[8] = {0};                                                                                 \
    memcpy(s, sum + v, (size_t)n * 4);                                                                \
    floats8 c = load_floats(s);                                                                       \
    for (; u < units; u++) {                                                                          \
      for (int64_t i = 0; i < n; i++) x[i] = (int32_t)unit_at(p, v + i, u);                           \
      c = MULADD(c, a[u], load8((const char *)x, GK_UNIT_F32));                                       \
    }                                                                                                 \
    store_floats(s, c);                                                                               \
    memcpy(sum + v, s, (size_t)n * 4);                                                                \
  }                                                                                                   \
  GK_INLINE TARGET void NAME##_rows(const gk_pack *p, const int32_t *a, float *sum, int64_t v,        \
                                    int64_t u8, int groups) {                                         \
    const int64_t step = UNIT == GK_UNIT_WIDEN ? 8 : 4; /* units in 16 bytes */                       \
    const char *from = p->src + v * p->stride, *ahead = from + 8 * groups * p->stride;                \
    floats8 c[GROUPS];                                                                                \
    GK_UNROLL for (int g = 0; g < groups; g++) c[g] = load_floats(sum + v + 8 * g);                   \
    for (int64_t u = 0; u < u8; u += step, from += 16) {                                              \
      GK_UNROLL for (int g = 0; g < groups; g++, ahead += LINE) {                                     \
        __builtin_prefetch(ahead);                                                                    \
        __builtin_prefetch(ahead + 4 * groups * p->stride);                                           \
        units8 r[4];                                                                                  \
        load_transposed(from + 8 * g * p->stride, p->stride, r);                                      \
        GK_UNROLL for (int i = 0; i < step; i++)                                                      \
          c[g] = MULADD(c[g], a[u + i], UNIT == GK_UNIT_WIDEN ? widen_half(r[i / 2], i % 2) : r[i]);  \
      }                                                                                               \
    }                                                                                                 \
    GK_UNROLL for (int g = 0; g < groups; g++) store_floats(sum + v + 8 * g, c[g]);                   \
  }                                                                                                   \
  GK_INLINE TARGET void NAME##_columns(const gk_pack *p, const int32_t *a, float *sum, int64_t u,     \
                                       int64_t n) {                                                   \
    const int64_t rows = UNIT == GK_UNIT_PAIR ? 2 : 1, size = UNIT == GK_UNIT_F32 ? 4 : 2;            \
    for (int64_t v = 0; v + 8 <= p->count; v += 8) {                                                  \
      const char *from = p->src + u * rows * p->stride + v * size;                                    \
      floats8 c = load_floats(sum + v);                                                               \
      GK_UNROLL for (int64_t i = 0; i < n; i++)                                                       \
        c = MULADD(c, a[u + i], join8(from + i * rows * p->stride, p->stride, UNIT));                 \
      store_floats(sum + v, c);                                                                       \
    }                                                                                                 \
  }                                                                                                   \
  TARGET static void NAME(const gk_pack *p, const int32_t *a, float *sum) {                           \
    const int64_t units = UNIT == GK_UNIT_PAIR ? (p->k + 1) / 2 : p->k;                               \
    const int64_t whole = UNIT == GK_UNIT_PAIR ? p->k / 2 : p->k;                                     \
    int64_t v = 0, u = 0;                                                                             \
    if (p->k_contiguous) {                                                                            \
      u = whole / 8 * 8;                                                                              \
      for (; v + 8 * GROUPS <= p->count; v += 8 * GROUPS) NAME##_rows(p, a, sum, v, u, GROUPS);       \
      for (; v + 8 <= p->count; v += 8) NAME##_rows(p, a, sum, v, u, 1);                              \
    } else {                                                                                          \
      v = p->count / 8 * 8;                                                                           \
      for (; u + 8 <= whole; u += 8) NAME##_columns(p, a, sum, u, 8);                                 \
      for (; u < whole; u++) NAME##_columns(p, a, sum, u, 1);                                         \
    }                                                                                                 \
    for (int64_t i = 0; u < units && i < v; i += 8) NAME##_edge(p, a, sum, i, 8, u, units);           \
    if (v < p->count) NAME##_edge(p, a, sum, v, p->count - v, 0, units);                              \
  }

VECTOR(vector_f32, TARGET8, GK_UNIT_F32, muladd_f32)
VECTOR(vector_widen, TARGET8, GK_UNIT_WIDEN, muladd_f32)
#ifdef __x86_64__
VECTOR(vector_pair, GK_TARGET_AVX512BF16, GK_UNIT_PAIR, muladd_pair)
#endif

void gk_vector(const gk_pack *b, const int32_t *a, float *sum) {
  gk_pack p = *b;
  switch (p.unit) {
    case GK_UNIT_F32: vector_f32(&p, a, sum); break;
    case GK_UNIT_WIDEN: vector_widen(&p, a, sum); break;
#ifdef __x86_64__
    case GK_UNIT_PAIR: vector_pair(&p, a, sum); break;
#endif
  }
}
