// NEON loads, stores and bf16 conversions, none of which needs alignment. Only ARMv8.0 instructions are used.
#ifndef GK_NEON_H
#define GK_NEON_H

#include <arm_neon.h>

#include "kernels.h"

GK_INLINE float32x4_t neon_load(const void *p) { return vreinterpretq_f32_u8(vld1q_u8(p)); }
GK_INLINE void neon_store(void *p, float32x4_t x) { vst1q_u8(p, vreinterpretq_u8_f32(x)); }

GK_INLINE float32x4_t neon_load_bf16(const void *p) {
  return vreinterpretq_f32_u32(vshll_n_u16(vreinterpret_u16_u8(vld1_u8(p)), 16));
}

// neon_store_bf16 rounds like gk_bf16_from_f32.
GK_INLINE void neon_store_bf16(void *p, float32x4_t x) {
  uint32x4_t bits = vreinterpretq_u32_f32(x), odd = vandq_u32(vshrq_n_u32(bits, 16), vdupq_n_u32(1));
  uint32x4_t rounded = vaddq_u32(vaddq_u32(bits, vdupq_n_u32(0x7fff)), odd);
  uint32x4_t quiet = vorrq_u32(bits, vdupq_n_u32(0x400000));
  vst1_u8(p, vreinterpret_u8_u16(vshrn_n_u32(vbslq_u32(vceqq_f32(x, x), rounded, quiet), 16)));
}

#endif
