// The eight-lane operations of gemm_units.h for NEON. gemm_units_avx2.h documents them.
// GK_UNIT_PAIR does not occur on arm64.
#include "neon.h"

#define TARGET8

typedef struct {
  float32x4_t lo, hi;
} units8, floats8;

GK_INLINE units8 load8(const char *from, int unit) {
  if (unit == GK_UNIT_WIDEN) return (units8){neon_load_bf16(from), neon_load_bf16(from + 8)};
  return (units8){neon_load(from), neon_load(from + 16)};
}

GK_INLINE units8 join8(const char *from, ptrdiff_t stride, int unit) {
  (void)stride;
  return load8(from, unit);
}

GK_INLINE float32x4x4_t transpose4(float32x4_t a, float32x4_t b, float32x4_t c, float32x4_t d) {
  float32x4_t ac1 = vzip1q_f32(a, c), ac2 = vzip2q_f32(a, c), bd1 = vzip1q_f32(b, d), bd2 = vzip2q_f32(b, d);
  return (float32x4x4_t){{vzip1q_f32(ac1, bd1), vzip2q_f32(ac1, bd1), vzip1q_f32(ac2, bd2), vzip2q_f32(ac2, bd2)}};
}

GK_INLINE void transpose8(units8 r[8]) {
  float32x4x4_t a = transpose4(r[0].lo, r[1].lo, r[2].lo, r[3].lo), b = transpose4(r[4].lo, r[5].lo, r[6].lo, r[7].lo);
  float32x4x4_t c = transpose4(r[0].hi, r[1].hi, r[2].hi, r[3].hi), d = transpose4(r[4].hi, r[5].hi, r[6].hi, r[7].hi);
  GK_UNROLL for (int i = 0; i < 4; i++) {
    r[i] = (units8){a.val[i], b.val[i]};
    r[i + 4] = (units8){c.val[i], d.val[i]};
  }
}

GK_INLINE void load_transposed(const char *from, ptrdiff_t stride, units8 r[4]) {
  float32x4_t x[8];
  GK_UNROLL for (int i = 0; i < 8; i++) x[i] = neon_load(from + i * stride);
  const float32x4x4_t lo = transpose4(x[0], x[1], x[2], x[3]), hi = transpose4(x[4], x[5], x[6], x[7]);
  GK_UNROLL for (int i = 0; i < 4; i++) r[i] = (units8){lo.val[i], hi.val[i]};
}

GK_INLINE float32x4_t widen_half4(float32x4_t pairs, int second) {
  const uint32x4_t bits = vreinterpretq_u32_f32(pairs);
  return vreinterpretq_f32_u32(second ? vandq_u32(bits, vdupq_n_u32(0xffff0000)) : vshlq_n_u32(bits, 16));
}

GK_INLINE units8 widen_half(units8 pairs, int second) {
  return (units8){widen_half4(pairs.lo, second), widen_half4(pairs.hi, second)};
}

GK_INLINE void store_units(char *to, units8 x, int n) {
  neon_store(to, x.lo);
  if (n == 8) neon_store(to + 16, x.hi);
  else vst1_u8((uint8_t *)to + 16, vreinterpret_u8_f32(vget_low_f32(x.hi)));
}

GK_INLINE void copy4(char *to, const char *from, int unit) {
  neon_store(to, unit == GK_UNIT_F32 ? neon_load(from) : neon_load_bf16(from));
}

GK_INLINE floats8 load_floats(const float *from) { return load8((const char *)from, GK_UNIT_F32); }
GK_INLINE void store_floats(float *to, floats8 x) { store_units((char *)to, x, 8); }

GK_INLINE floats8 muladd_f32(floats8 c, int32_t a, units8 b) {
  float32x4_t factor = vreinterpretq_f32_s32(vdupq_n_s32(a));
  return (floats8){vfmaq_f32(c.lo, b.lo, factor), vfmaq_f32(c.hi, b.hi, factor)};
}
