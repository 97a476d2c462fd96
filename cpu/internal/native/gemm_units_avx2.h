// The eight-lane operations of gemm_units.h for AVX2.
#include <immintrin.h>

#define TARGET8 GK_TARGET_AVX2

typedef __m256i units8;
typedef __m256 floats8;

// load8 loads 8 units of one vector, adjacent in memory.
GK_INLINE TARGET8 units8 load8(const char *from, int unit) {
  if (unit != GK_UNIT_WIDEN) return _mm256_loadu_si256((const __m256i *)from);
  return _mm256_slli_epi32(_mm256_cvtepu16_epi32(_mm_loadu_si128((const __m128i *)from)), 16);
}

// join8 loads 8 units at `from` where k is not contiguous and the next row is `stride` bytes on.
GK_INLINE TARGET8 units8 join8(const char *from, ptrdiff_t stride, int unit) {
  if (unit != GK_UNIT_PAIR) return load8(from, unit);
  __m128i even = _mm_loadu_si128((const __m128i *)from);
  __m128i odd = _mm_loadu_si128((const __m128i *)(from + stride));
  return _mm256_set_m128i(_mm_unpackhi_epi16(even, odd), _mm_unpacklo_epi16(even, odd));
}

// transpose8 turns 8 vectors of 8 units into 8 units of 8 vectors.
GK_INLINE TARGET8 void transpose8(units8 r[8]) {
  __m256i s[8], t[8];
  GK_UNROLL for (int i = 0; i < 4; i++) {
    s[2 * i] = _mm256_unpacklo_epi32(r[2 * i], r[2 * i + 1]);
    s[2 * i + 1] = _mm256_unpackhi_epi32(r[2 * i], r[2 * i + 1]);
  }
  GK_UNROLL for (int i = 0; i < 2; i++) {
    t[4 * i] = _mm256_unpacklo_epi64(s[4 * i], s[4 * i + 2]);
    t[4 * i + 1] = _mm256_unpackhi_epi64(s[4 * i], s[4 * i + 2]);
    t[4 * i + 2] = _mm256_unpacklo_epi64(s[4 * i + 1], s[4 * i + 3]);
    t[4 * i + 3] = _mm256_unpackhi_epi64(s[4 * i + 1], s[4 * i + 3]);
  }
  GK_UNROLL for (int i = 0; i < 4; i++) {
    r[i] = _mm256_permute2x128_si256(t[i], t[i + 4], 0x20);
    r[i + 4] = _mm256_permute2x128_si256(t[i], t[i + 4], 0x31);
  }
}

// load_transposed loads 16 bytes of each of 8 rows. r[i] gets the i-th 4 bytes of all rows.
GK_INLINE TARGET8 void load_transposed(const char *from, ptrdiff_t stride, units8 r[4]) {
  __m256i x[4];
  GK_UNROLL for (int i = 0; i < 4; i++)
    x[i] = _mm256_loadu2_m128i((const __m128i *)(from + (i + 4) * stride), (const __m128i *)(from + i * stride));
  const __m256i low01 = _mm256_unpacklo_epi32(x[0], x[1]), high01 = _mm256_unpackhi_epi32(x[0], x[1]);
  const __m256i low23 = _mm256_unpacklo_epi32(x[2], x[3]), high23 = _mm256_unpackhi_epi32(x[2], x[3]);
  r[0] = _mm256_unpacklo_epi64(low01, low23), r[1] = _mm256_unpackhi_epi64(low01, low23);
  r[2] = _mm256_unpacklo_epi64(high01, high23), r[3] = _mm256_unpackhi_epi64(high01, high23);
}

// load_transposed16 loads 32 bytes of each of 16 rows. r[i] gets the i-th 4 bytes of all rows.
GK_INLINE GK_TARGET_AVX512 void load_transposed16(const char *from, ptrdiff_t stride, __m512i r[8]) {
  const __m512i low = _mm512_setr_epi64(0, 1, 8, 9, 4, 5, 12, 13), high = _mm512_setr_epi64(2, 3, 10, 11, 6, 7, 14, 15);
  __m512i s[8], t[8];
  GK_UNROLL for (int i = 0; i < 8; i++)
    r[i] = _mm512_inserti64x4(_mm512_castsi256_si512(load8(from + i * stride, GK_UNIT_F32)),
                              load8(from + (i + 8) * stride, GK_UNIT_F32), 1);
  GK_UNROLL for (int i = 0; i < 8; i += 2)
    s[i] = _mm512_unpacklo_epi32(r[i], r[i + 1]), s[i + 1] = _mm512_unpackhi_epi32(r[i], r[i + 1]);
  GK_UNROLL for (int i = 0; i < 8; i += 4) {
    t[i] = _mm512_unpacklo_epi64(s[i], s[i + 2]), t[i + 1] = _mm512_unpackhi_epi64(s[i], s[i + 2]);
    t[i + 2] = _mm512_unpacklo_epi64(s[i + 1], s[i + 3]), t[i + 3] = _mm512_unpackhi_epi64(s[i + 1], s[i + 3]);
  }
  GK_UNROLL for (int i = 0; i < 4; i++)
    r[i] = _mm512_permutex2var_epi64(t[i], low, t[i + 4]), r[i + 4] = _mm512_permutex2var_epi64(t[i], high, t[i + 4]);
}

// widen_half widens the first or the second bf16 of each of 8 pairs.
GK_INLINE TARGET8 units8 widen_half(units8 pairs, int second) {
  return second ? _mm256_and_si256(pairs, _mm256_set1_epi32(-0x10000)) : _mm256_slli_epi32(pairs, 16);
}

// store_units stores the first n units, where n is 6 or 8.
GK_INLINE TARGET8 void store_units(char *to, units8 x, int n) {
  if (n == 8) {
    _mm256_storeu_si256((__m256i *)to, x);
    return;
  }
  _mm_storeu_si128((__m128i *)to, _mm256_castsi256_si128(x));
  _mm_storel_epi64((__m128i *)(to + 16), _mm256_extracti128_si256(x, 1));
}

// copy4 copies 4 adjacent floats, or widens 4 bf16.
GK_INLINE TARGET8 void copy4(char *to, const char *from, int unit) {
  if (unit == GK_UNIT_F32) memcpy(to, from, 16);
  else _mm_storeu_si128((__m128i *)to, _mm_unpacklo_epi16(_mm_setzero_si128(), _mm_loadl_epi64((const __m128i *)from)));
}

GK_INLINE TARGET8 floats8 load_floats(const float *from) { return _mm256_loadu_ps(from); }
GK_INLINE TARGET8 void store_floats(float *to, floats8 x) { _mm256_storeu_ps(to, x); }

// muladd_f32 returns c + a·b for units that are floats, and muladd_pair for pairs of bf16.
GK_INLINE TARGET8 floats8 muladd_f32(floats8 c, int32_t a, units8 b) {
  return _mm256_fmadd_ps(_mm256_castsi256_ps(_mm256_set1_epi32(a)), _mm256_castsi256_ps(b), c);
}

GK_INLINE GK_TARGET_AVX512BF16 floats8 muladd_pair(floats8 c, int32_t a, units8 b) {
  return _mm256_dpbf16_ps(c, (__m256bh)_mm256_set1_epi32(a), (__m256bh)b);
}
