// The primitives of vec.h for NEON, where a vf is four registers. vec.h documents them.
#include "neon.h"

typedef struct {
  float32x4_t q[4];
} vf;

// EACH returns the vf whose register i is expr.
#define EACH(expr)                                       \
  vf r;                                                  \
  GK_UNROLL for (int i = 0; i < 4; i++) r.q[i] = (expr); \
  return r

INLINED vf v_set(float x) { EACH(vdupq_n_f32(x)); }
INLINED vf v_load(const float *p) { EACH(neon_load(p + 4 * i)); }
INLINED void v_store(float *p, vf x) { GK_UNROLL for (int i = 0; i < 4; i++) neon_store(p + 4 * i, x.q[i]); }
INLINED void v_store_past(float *p, vf x) { v_store(p, x); }
INLINED vf v_load_bf16(const gk_bf16 *p) { EACH(neon_load_bf16(p + 4 * i)); }
INLINED void v_store_bf16(gk_bf16 *p, vf x) { GK_UNROLL for (int i = 0; i < 4; i++) neon_store_bf16(p + 4 * i, x.q[i]); }

INLINED vf v_add(vf a, vf b) { EACH(vaddq_f32(a.q[i], b.q[i])); }
INLINED vf v_sub(vf a, vf b) { EACH(vsubq_f32(a.q[i], b.q[i])); }
INLINED vf v_mul(vf a, vf b) { EACH(vmulq_f32(a.q[i], b.q[i])); }
INLINED vf v_div(vf a, vf b) { EACH(vdivq_f32(a.q[i], b.q[i])); }
INLINED vf v_sqrt(vf a) { EACH(vsqrtq_f32(a.q[i])); }
INLINED vf v_fma(vf a, vf b, vf c) { EACH(vfmaq_f32(c.q[i], a.q[i], b.q[i])); }
INLINED vf v_fnma(vf a, vf b, vf c) { EACH(vfmsq_f32(c.q[i], a.q[i], b.q[i])); }
// Callers rely on getting b when either operand is NaN, which neither FMAX nor FMAXNM does.
INLINED vf v_max(vf a, vf b) { EACH(vbslq_f32(vcgtq_f32(a.q[i], b.q[i]), a.q[i], b.q[i])); }
INLINED vf v_min(vf a, vf b) { EACH(vbslq_f32(vcltq_f32(a.q[i], b.q[i]), a.q[i], b.q[i])); }

INLINED vf v_load_part(const float *p, int n) {
  float all[LANES] = {0};
  for (int i = 0; i < n && i < LANES; i++) all[i] = p[i];
  return v_load(all);
}
INLINED void v_store_part(float *p, int n, vf x) {
  float all[LANES];
  v_store(all, x);
  for (int i = 0; i < n && i < LANES; i++) p[i] = all[i];
}

// v_between returns the mask of lanes first to first+3 that are in [lo, hi).
INLINED uint32x4_t v_between(int first, int lo, int hi) {
  const int32x4_t lane = {first, first + 1, first + 2, first + 3};
  return vandq_u32(vcgeq_s32(lane, vdupq_n_s32(lo)), vcltq_s32(lane, vdupq_n_s32(hi)));
}
INLINED vf v_keep(vf x, int lo, int hi, vf fill) { EACH(vbslq_f32(v_between(4 * i, lo, hi), x.q[i], fill.q[i])); }
INLINED vf v_keep_at_least(vf x, const int32_t *limits, int32_t least, vf fill) {
  EACH(vbslq_f32(vcgeq_s32(vld1q_s32(limits + 4 * i), vdupq_n_s32(least)), x.q[i], fill.q[i]));
}

INLINED float32x4_t v_power_of_two(int32x4_t n) {
  return vreinterpretq_f32_u32(vshlq_n_u32(vaddq_u32(vreinterpretq_u32_s32(n), vdupq_n_u32(127)), 23));
}
// v_scale4 returns x·2^⌊n⌋. It takes two steps, the first exact, because 2^n may be out of range.
INLINED float32x4_t v_scale4(float32x4_t x, float32x4_t n) {
  int32x4_t exponent = vcvtmq_s32_f32(n), half = vshrq_n_s32(exponent, 1);
  return vmulq_f32(vmulq_f32(x, v_power_of_two(half)), v_power_of_two(vsubq_s32(exponent, half)));
}
INLINED vf v_scale(vf x, vf t, vf n) {
  (void)t;
  EACH(v_scale4(x.q[i], n.q[i]));
}
INLINED vf v_scale_16ths(vf x, vf t, vf n) { return v_scale(x, t, n); }

INLINED float32x4_t v_look_up4(const float *table, float32x4_t t) {
  uint32x4_t index = vandq_u32(vreinterpretq_u32_f32(t), vdupq_n_u32(15));
  uint32x4_t bytes = vmlaq_n_u32(vdupq_n_u32(0x03020100), index, 0x04040404); // offsets of the entry's four bytes
  return vreinterpretq_f32_u8(vqtbl4q_u8(vld1q_u8_x4((const uint8_t *)table), vreinterpretq_u8_u32(bytes)));
}
INLINED vf v_look_up(const float *table, vf t) { EACH(v_look_up4(table, t.q[i])); }
INLINED vf v_nibbles(int32_t first, int32_t second) {
  const int32x4_t low = {-4, 0, -12, -8}, high = {-20, -16, -28, -24}; // negative: to the right
  EACH(vreinterpretq_f32_u32(vshlq_u32(vdupq_n_u32((uint32_t)(i < 2 ? first : second)), i % 2 ? high : low)));
}

INLINED float32x4_t v_raise4(float32x4_t x, float32x4_t t, int shift) {
  return vreinterpretq_f32_u32(vaddq_u32(vreinterpretq_u32_f32(x), vshlq_u32(vreinterpretq_u32_f32(t), vdupq_n_s32(shift))));
}
INLINED vf v_raise(vf x, vf t, int shift) { EACH(v_raise4(x.q[i], t.q[i], shift)); }

INLINED float v_sum(vf x) {
  float32x4_t s = vaddq_f32(vaddq_f32(x.q[0], x.q[2]), vaddq_f32(x.q[1], x.q[3]));
  return vaddv_f32(vadd_f32(vget_low_f32(s), vget_high_f32(s)));
}
INLINED float v_max_across(vf x) { return vmaxvq_f32(vmaxq_f32(vmaxq_f32(x.q[0], x.q[1]), vmaxq_f32(x.q[2], x.q[3]))); }
