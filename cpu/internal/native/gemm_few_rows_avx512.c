//go:build cgo && amd64

// gemm_transposing.h for AVX-512.
#include "gemm.h"

#include "gemm_units.h"

#define ENTRY gk_matmul_few_rows_avx512
#define TARGET GK_TARGET_AVX512
#define ROW_COUNTS(X) X(1) X(4) X(8) X(16) X(24)
#define transpose load_transposed16

enum { COLS = 16, MAX_ROWS = 24 };

typedef __m512 floats;
typedef __m512i units;

GK_INLINE int panel_width(int rows) { return rows == 1 ? 1 : rows <= 8 ? 8 : rows <= 16 ? 16 : 32; }

GK_INLINE TARGET floats load_widened(const char *from, int half) {
  if (!half) return _mm512_loadu_ps((const float *)from);
  return _mm512_castsi512_ps(_mm512_slli_epi32(_mm512_cvtepu16_epi32(_mm256_loadu_si256((const __m256i *)from)), 16));
}

GK_INLINE TARGET units widen_pairs(units pairs, int second) {
  return second ? _mm512_and_si512(pairs, _mm512_set1_epi32(-0x10000)) : _mm512_slli_epi32(pairs, 16);
}

GK_INLINE TARGET floats multiply_add(floats c, float a, floats w) { return _mm512_fmadd_ps(_mm512_set1_ps(a), w, c); }

#include "gemm_transposing.h"
