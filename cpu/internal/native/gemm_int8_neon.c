//go:build cgo && arm64

// The int8 kernels for NEON, with and without the dot product of ARMv8.2.
#include "gemm_int8.h"

#include "gemm_units.h"

#if defined(__ARM_FEATURE_DOTPROD)
#define TARGET_DOT
#elif defined(__clang__)
#define TARGET_DOT __attribute__((target("dotprod")))
#else
#define TARGET_DOT __attribute__((target("arch=armv8.2-a+dotprod")))
#endif

// load_interleaved loads 16 bytes of each of 4 rows. Each unit of r gets one column's 4 bytes.
GK_INLINE void load_interleaved(const int8_t *from, ptrdiff_t stride, units8 r[2]) {
  const int8x16x2_t even = vzipq_s8(vld1q_s8(from), vld1q_s8(from + 2 * stride));
  const int8x16x2_t odd = vzipq_s8(vld1q_s8(from + stride), vld1q_s8(from + 3 * stride));
  GK_UNROLL for (int i = 0; i < 2; i++) {
    const int8x16x2_t x = vzipq_s8(even.val[i], odd.val[i]);
    r[i] = (units8){vreinterpretq_f32_s8(x.val[0]), vreinterpretq_f32_s8(x.val[1])};
  }
}

// widening_dot needs only ARMv8.0. The sum of two products fits 16 bits, because no code is −128.
GK_INLINE int32x4_t widening_dot(int32x4_t c, int32x4_t a, int32x4_t b) {
  const int8x16_t x = vreinterpretq_s8_s32(a), y = vreinterpretq_s8_s32(b);
  return vpadalq_s16(c, vpaddq_s16(vmull_s8(vget_low_s8(x), vget_low_s8(y)), vmull_high_s8(x, y)));
}

// Older versions of Clang declare the intrinsic only if the whole file is compiled for it.
GK_INLINE TARGET_DOT int32x4_t sdot(int32x4_t c, int32x4_t a, int32x4_t b) {
  __asm__("sdot %0.4s, %1.16b, %2.16b" : "+w"(c) : "w"(a), "w"(b));
  return c;
}

GK_INLINE void store_sums(uint32_t *p, const int32x4_t *c) {
  vst1q_u32(p, vreinterpretq_u32_s32(vpaddq_s32(vpaddq_s32(c[0], c[1]), vpaddq_s32(c[2], c[3]))));
}

#define VEC int32x4_t
#define LOAD(p) vreinterpretq_s32_s8(vld1q_s8((const int8_t *)(p)))
#define STORE(p, x) vst1q_s8((int8_t *)(p), vreinterpretq_s8_s32(x))
#define BROADCAST vdupq_n_s32
#define STORE_SUMS4 store_sums
#define PACK8(x) (x)

#define INT8_(x) neon_##x
#define INT8_TARGET
#define ROWS 4
#define VECS 4
#define FEW_ROWS 32
#define PREPARE_ROW NULL
#define IN_PLACE_ROWS 2
#define DOT widening_dot
#define PACKED_DOT widening_dot
#include "gemm_int8_tile.h"

#define INT8_(x) sdot_##x
#define INT8_TARGET TARGET_DOT
#define ROWS 4
#define VECS 4
#define FEW_ROWS 32
#define PREPARE_ROW NULL
#define IN_PLACE_ROWS 4
#define DOT sdot
#define PACKED_DOT sdot
#include "gemm_int8_tile.h"

const gk_int8_kernels *gk_select_int8(const gk_ctx *ctx) { return ctx->byte_dot ? &sdot_kernels : &neon_kernels; }
