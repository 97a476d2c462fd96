//go:build cgo && amd64

// The forward GEMM of up to 24 rows under AVX-512, where they would not fill the lanes of gemm_few_rows.c's tile.
// As in gemm_vector.c, lanes are columns of C, and the weights are transposed in registers on their way to the
// multiply-adds. The summation order is gemm.h's.
#include "gemm.h"

#include "gemm_units.h"

enum {
  MAX_ROWS = 24, // one accumulator each
  MAX_K = 1 << 15,
  MIN_WEIGHTS = 1 << 14, // fewer are not worth the threads
  COLS = 16,             // of C: rows of the weights that are read side by side
  BYTES = 32,            // of each of those rows in one step
  LINE = 64,
};

_Static_assert(4 * 32 * MAX_K <= GK_MATMUL_SCRATCH, "packed A does not fit");

typedef struct {
  const gk_matmul_args *args;
  gk_ctx *ctx;
} plan;

// panel_width is that of packed A, which is one panel.
GK_INLINE int panel_width(int64_t rows) { return rows == 1 ? 1 : rows <= 8 ? 8 : rows <= 16 ? 16 : 32; }

// load16 loads 16 floats, or widens 16 bf16.
GK_INLINE GK_TARGET_AVX512 __m512 load16(const char *from, int half) {
  if (!half) return _mm512_loadu_ps(from);
  return _mm512_castsi512_ps(_mm512_slli_epi32(_mm512_cvtepu16_epi32(_mm256_loadu_si256((const __m256i *)from)), 16));
}

// multiply_columns adds to the sums of COLS columns. It prefetches the next weights in two streams, like gemm_vector.c.
GK_INLINE GK_TARGET_AVX512 void multiply_columns(float (*sums)[COLS], const float *a, const char *weights, int64_t stride,
                                                 int rows, int half) {
  const char *ahead = weights + COLS * stride;
  __m512 c[MAX_ROWS];
  GK_UNROLL for (int i = 0; i < rows; i++) c[i] = _mm512_loadu_ps(sums[i]);
  for (const char *from = weights; from < weights + stride; from += BYTES) {
    __m512i r[8];
    load_transposed16(from, stride, r);
    GK_UNROLL for (int u = 0; u < 8; ahead += u % 2 * LINE, u++) {
      __builtin_prefetch(ahead + u % 2 * (COLS / 2) * stride, 0, 2);
      GK_UNROLL for (int second = 0; second <= half; second++, a += panel_width(rows)) {
        const __m512i w = !half ? r[u] : second ? _mm512_and_si512(r[u], _mm512_set1_epi32(-0x10000)) : _mm512_slli_epi32(r[u], 16);
        GK_UNROLL for (int i = 0; i < rows; i++) c[i] = _mm512_fmadd_ps(_mm512_set1_ps(a[i]), _mm512_castsi512_ps(w), c[i]);
      }
    }
  }
  GK_UNROLL for (int i = 0; i < rows; i++) _mm512_storeu_ps(sums[i], c[i]);
}

// multiply is one thread's columns of C.
GK_TARGET_AVX512 static void multiply(void *arg, int thread, int threads) {
  const plan *p = arg;
  const gk_matmul_args *x = p->args;
  const int half = x->dtype_a == GK_BF16, half_c = x->dtype_c == GK_BF16;
  const int64_t size = half ? 2 : 4, size_c = half_c ? 2 : 4, stride = x->k * size;
  const int rows = x->m == 1 ? 1 : x->m <= 4 ? 4 : (int)(x->m + 7) / 8 * 8; // with padding
  int64_t begin, end;
  gk_split(x->n, 2 * COLS, thread, threads, &begin, &end);
  if (begin == end) return;
  float *a = gk_gemm_scratch(p->ctx, thread), sums[MAX_ROWS][COLS];
  if (rows == 1)
    for (int64_t k = 0; k < x->k; k += 16) _mm512_storeu_ps(a + k, load16((const char *)x->a + k * size, half));
  else
    gk_pack_simd(&(gk_pack){.src = x->a, .stride = stride, .k_contiguous = 1, .unit = half ? GK_UNIT_WIDEN : GK_UNIT_F32,
                            .count = x->m, .k = x->k, .width = panel_width(rows), .dst = (char *)a});
  for (int64_t col = begin; col < end; col += COLS) {
    const char *weights = (const char *)x->b + col * stride;
    const __m512 bias = x->bias != NULL ? load16((const char *)x->bias + col * size, half) : _mm512_setzero_ps();
    for (int i = 0; i < rows; i++)
      _mm512_storeu_ps(sums[i], x->accumulate && i < x->m ? load16((const char *)x->c + (i * x->n + col) * size_c, half_c) : bias);
#define MULTIPLY(rows) (half ? multiply_columns(sums, a, weights, stride, rows, 1) : multiply_columns(sums, a, weights, stride, rows, 0))
    if (rows == 1) MULTIPLY(1);
    else if (rows == 4) MULTIPLY(4);
    else if (rows == 8) MULTIPLY(8);
    else if (rows == 16) MULTIPLY(16);
    else MULTIPLY(24);
#undef MULTIPLY
    for (int64_t i = 0; i < x->m; i++) {
      char *c = (char *)x->c + (i * x->n + col) * size_c;
      if (half_c) for (int j = 0; j < COLS; j++) write_float(c + 2 * j, 1, sums[i][j]);
      else memcpy(c, sums[i], sizeof sums[i]);
    }
  }
}

int gk_matmul_few_rows_avx512(gk_ctx *ctx, const gk_matmul_args *x) {
  if (x->trans_a || !x->trans_b || x->absmax != NULL) return 0;
  if (x->m > MAX_ROWS || x->n % COLS != 0 || x->k % (BYTES / 2) != 0 || x->k > MAX_K) return 0;
  plan p = {x, ctx};
  if (x->n * x->k < MIN_WEIGHTS || x->n <= 2 * COLS) multiply(&p, 0, 1);
  else gk_gemm_share(ctx, multiply, &p);
  return 1;
}
