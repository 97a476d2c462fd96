//go:build cgo && amd64

// The int8 kernels for AVX2 and AVX-512. Their instructions multiply unsigned by signed bytes. Packing therefore
// raises B's codes by 128, which adds an excess of 128 times the sum of A's row. Sums may then wrap around, which
// subtracting the excess undoes. Where B is read in place, its signs move to A instead.
//
// Without VNNI, two adjacent products are first added in 16 bits, which saturates if A's two codes sum to more than
// 128 in magnitude. Few pairs of a quantized row do. Their units' odd codes become residuals, which are
// multiplied separately. So the result is exact, at three instructions per vector instead of four.
#include "gemm_int8.h"

#include "gemm_units.h"

// load_interleaved loads 16 bytes of each of 4 rows. Each unit of r gets one column's 4 bytes.
GK_INLINE GK_TARGET_AVX2 void load_interleaved(const int8_t *from, ptrdiff_t stride, units8 r[2]) {
  __m256i x[4];
  // Unpacking works within 128-bit lanes, so the first lane gets columns 0 to 3 and 8 to 11.
  const __m256i order = _mm256_setr_epi32(0, 2, 0, 0, 1, 3, 0, 0);
  GK_UNROLL for (int i = 0; i < 4; i++)
    x[i] = _mm256_permutevar8x32_epi32(_mm256_castsi128_si256(_mm_loadu_si128((const __m128i *)(from + i * stride))), order);
  const __m256i first = _mm256_unpacklo_epi8(x[0], x[1]), second = _mm256_unpacklo_epi8(x[2], x[3]);
  r[0] = _mm256_unpacklo_epi16(first, second), r[1] = _mm256_unpackhi_epi16(first, second);
}

// With an intrinsic for the addition, GCC reassociates an unrolled loop's sums, and copies or spills registers.
GK_INLINE GK_TARGET_AVX2 __m256i dot256(__m256i c, __m256i a, __m256i unsigned_b) {
  __asm__("vpaddd %1, %0, %0" : "+x"(c) : "x"(_mm256_madd_epi16(_mm256_maddubs_epi16(unsigned_b, a), _mm256_set1_epi16(1))));
  return c;
}

GK_INLINE GK_TARGET_AVX2 void store_sums256(uint32_t *p, const __m256i *c) {
  const __m256i x = _mm256_hadd_epi32(_mm256_hadd_epi32(c[0], c[1]), _mm256_hadd_epi32(c[2], c[3]));
  _mm_storeu_si128((__m128i *)p, _mm_add_epi32(_mm256_castsi256_si128(x), _mm256_extracti128_si256(x, 1)));
}

// sum_row is prepare_row for VNNI, which needs no residuals.
GK_TARGET_AVX2 static uint32_t sum_row(int8_t *row, int64_t chunks, gk_int8_residual **end) {
  (void)end;
  __m256i lanes[4] = {0};
  for (int64_t i = 0; i < chunks * GK_INT8_CHUNK; i += 32)
    lanes[0] = dot256(lanes[0], _mm256_loadu_si256((const __m256i *)(row + i)), _mm256_set1_epi8(1));
  uint32_t sums[4];
  store_sums256(sums, lanes);
  return 128 * sums[0];
}

// saturating_units returns a bit for each of 8 units, which is set if dot256 could saturate on it.
GK_INLINE GK_TARGET_AVX2 uint64_t saturating_units(const int8_t *codes) {
  const __m256i pairs = _mm256_abs_epi16(_mm256_maddubs_epi16(_mm256_set1_epi8(1), _mm256_loadu_si256((const __m256i *)codes)));
  const __m256i over = _mm256_subs_epu16(pairs, _mm256_set1_epi16(INT16_MAX / UINT8_MAX));
  return (uint64_t)_mm256_movemask_ps(_mm256_castsi256_ps(_mm256_cmpgt_epi32(over, _mm256_setzero_si256())));
}

// split_row is prepare_row without VNNI.
GK_TARGET_AVX2 static uint32_t split_row(int8_t *row, int64_t chunks, gk_int8_residual **end) {
  const uint32_t excess = sum_row(row, chunks, end), odd_codes = 0xff00ff00;
  for (int64_t first = 0, units = chunks * GK_INT8_CHUNK_UNITS; first < units; first += 64) {
    uint64_t saturating = 0;
    for (int i = 0; i < 64 && first + i < units; i += 8) saturating |= saturating_units(row + 4 * (first + i)) << i;
    for (; saturating != 0; saturating &= saturating - 1) {
      const int32_t unit = (int32_t)first + __builtin_ctzll(saturating);
      *(*end)++ = (gk_int8_residual){unit, gk_load_i32(row + 4 * unit) & (int32_t)odd_codes};
      row[4 * unit + 1] = row[4 * unit + 3] = 0;
    }
  }
  return excess;
}

#define PACK8(x) _mm256_xor_si256(x, _mm256_set1_epi8(-128))

#define VEC __m256i
#define LOAD(p) _mm256_loadu_si256((const __m256i *)(p))
#define STORE(p, x) _mm256_storeu_si256((__m256i *)(p), x)
#define BROADCAST _mm256_set1_epi32
#define STORE_SUMS4 store_sums256

#define INT8_(x) avx2_##x
#define INT8_TARGET GK_TARGET_AVX2
#define ROWS 4
#define VECS 2
#define FEW_ROWS 10
#define PREPARE_ROW split_row
#define IN_PLACE_ROWS 2
#define DOT(c, a, b) dot256(c, _mm256_sign_epi8(a, b), _mm256_abs_epi8(b))
#define PACKED_DOT dot256
#include "gemm_int8_tile.h"

#undef VEC
#undef LOAD
#undef STORE
#undef BROADCAST
#undef STORE_SUMS4

GK_INLINE GK_TARGET_AVX512 __m512i dot512(__m512i c, __m512i a, __m512i unsigned_b) {
  __asm__("vpaddd %1, %0, %0" : "+v"(c) : "v"(_mm512_madd_epi16(_mm512_maddubs_epi16(unsigned_b, a), _mm512_set1_epi16(1))));
  return c;
}

// sign512 negates the codes of a where those of b are negative.
GK_INLINE GK_TARGET_AVX512 __m512i sign512(__m512i a, __m512i b) {
  return _mm512_mask_sub_epi8(a, _mm512_movepi8_mask(b), _mm512_setzero_si512(), a);
}

GK_INLINE GK_TARGET_AVX512 void store_sums512(uint32_t *p, const __m512i *c) {
  __m256i halves[4];
  GK_UNROLL for (int i = 0; i < 4; i++) halves[i] = _mm256_add_epi32(_mm512_castsi512_si256(c[i]), _mm512_extracti64x4_epi64(c[i], 1));
  store_sums256(p, halves);
}

#define VEC __m512i
#define LOAD(p) _mm512_loadu_si512(p)
#define STORE(p, x) _mm512_storeu_si512(p, x)
#define BROADCAST _mm512_set1_epi32
#define STORE_SUMS4 store_sums512

#define INT8_(x) avx512_##x
#define INT8_TARGET GK_TARGET_AVX512
#define ROWS 8
#define VECS 2
#define FEW_ROWS 10
#define PREPARE_ROW split_row
#define IN_PLACE_ROWS 4
#define DOT(c, a, b) dot512(c, sign512(a, b), _mm512_abs_epi8(b))
#define PACKED_DOT dot512
#include "gemm_int8_tile.h"

#define INT8_(x) vnni_##x
#define INT8_TARGET GK_TARGET_AVX512VNNI
#define ROWS 8
#define VECS 2
#define FEW_ROWS 10
#define PREPARE_ROW sum_row
#define IN_PLACE_ROWS 4
#define DOT(c, a, b) _mm512_dpbusd_epi32(c, _mm512_abs_epi8(b), sign512(a, b))
#define PACKED_DOT(c, a, b) _mm512_dpbusd_epi32(c, b, a)
#include "gemm_int8_tile.h"

const gk_int8_kernels *gk_select_int8(const gk_ctx *ctx) {
  if (ctx->isa >= GK_AVX512) return ctx->byte_dot ? &vnni_kernels : &avx512_kernels;
  return ctx->isa == GK_AVX2 ? &avx2_kernels : NULL;
}
