//go:build cgo && amd64

// The int8 kernels for AVX2 and AVX-512. Without VNNI they multiply 16-bit pairs, because the byte
// multiply-add saturates.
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

GK_INLINE GK_TARGET_AVX2 __m256i part256(__m256i x, int part) { return _mm256_srai_epi16(part ? x : _mm256_slli_epi16(x, 8), 8); }

// With an intrinsic for the addition, GCC reassociates an unrolled loop's sums, and copies or spills registers.
GK_INLINE GK_TARGET_AVX2 __m256i dot256(__m256i c, __m256i a, __m256i b) {
  __asm__("vpaddd %1, %0, %0" : "+x"(c) : "x"(_mm256_madd_epi16(a, b)));
  return c;
}

GK_INLINE GK_TARGET_AVX2 void store_sums256(uint32_t *p, const __m256i *c) {
  const __m256i x = _mm256_hadd_epi32(_mm256_hadd_epi32(c[0], c[1]), _mm256_hadd_epi32(c[2], c[3]));
  _mm_storeu_si128((__m128i *)p, _mm_add_epi32(_mm256_castsi256_si128(x), _mm256_extracti128_si256(x, 1)));
}

#define VEC __m256i
#define LOAD(p) _mm256_loadu_si256((const __m256i *)(p))
#define STORE(p, x) _mm256_storeu_si256((__m256i *)(p), x)
#define BROADCAST _mm256_set1_epi32
#define STORE_SUMS4 store_sums256

#define INT8_(x) avx2_##x
#define INT8_TARGET GK_TARGET_AVX2
#define ROWS 4
#define VECS 2
#define FEW_ROWS 48
#define PARTS 2
#define IN_PLACE_COLS 2
#define DOT dot256
#define PART part256
#define OFFSET_B(x) (x)
#define PACK8 part256
#include "gemm_int8_tile.h"

#undef VEC
#undef LOAD
#undef STORE
#undef BROADCAST
#undef STORE_SUMS4

GK_INLINE GK_TARGET_AVX512 __m512i dot512(__m512i c, __m512i a, __m512i b) {
  __asm__("vpaddd %1, %0, %0" : "+v"(c) : "v"(_mm512_madd_epi16(a, b))); // see dot256
  return c;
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
#define FEW_ROWS 32
#define PARTS 2
#define IN_PLACE_COLS 4
#define DOT dot512
#define PART(x, part) _mm512_srai_epi16(part ? x : _mm512_slli_epi16(x, 8), 8)
#define OFFSET_B(x) (x)
#define PACK8 part256
#include "gemm_int8_tile.h"

// VNNI multiplies unsigned by signed bytes, so B's codes are raised by 128. Sums may then wrap around,
// which subtracting the excess undoes.
#define INT8_(x) vnni_##x
#define INT8_TARGET GK_TARGET_AVX512VNNI
#define ROWS 8
#define VECS 2
#define FEW_ROWS 32
#define PARTS 1
#define IN_PLACE_COLS 4
#define DOT(c, a, b) _mm512_dpbusd_epi32(c, b, a)
#define PART(x, part) (x)
#define OFFSET_B(x) _mm512_xor_si512(x, _mm512_set1_epi8(-128))
#define PACK8(x, part) _mm256_xor_si256(x, _mm256_set1_epi8(-128))
#include "gemm_int8_tile.h"

const gk_int8_kernels *gk_select_int8(const gk_ctx *ctx) {
  if (ctx->isa >= GK_AVX512) return ctx->byte_dot ? &vnni_kernels : &avx512_kernels;
  return ctx->isa == GK_AVX2 ? &avx2_kernels : NULL;
}
