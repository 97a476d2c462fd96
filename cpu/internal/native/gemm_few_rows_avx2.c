//go:build cgo && amd64

// gemm_transposing.h for AVX2. From 7 rows on, the 8×8 tile of gemm_few_rows.c is as fast.
#include "gemm.h"

#include "gemm_units.h"

#define ENTRY gk_matmul_few_rows_avx2
#define TARGET GK_TARGET_AVX2
#define ROW_COUNTS(X) X(1) X(2) X(4) X(6)
#define transpose load_transposed
#define widen_pairs widen_half

enum { COLS = 8, MAX_ROWS = 6 };

typedef __m256 floats;
typedef __m256i units;

GK_INLINE int panel_width(int rows) { return rows == 1 ? 1 : 8; }

GK_INLINE TARGET floats load_widened(const char *from, int half) { return (floats)load8(from, half ? GK_UNIT_WIDEN : GK_UNIT_F32); }

GK_INLINE TARGET floats multiply_add(floats c, float a, floats w) { return _mm256_fmadd_ps(_mm256_set1_ps(a), w, c); }

#include "gemm_transposing.h"
