// The sigmoid of the SwiGLU kernels.
#pragma once
#include "common.cuh"

// sigmoid computes 1/(1+exp(−x)), to within a few roundings for fp32. For bf16 it uses the special function unit: 4
// instructions instead of about 20, which would make the kernel compute-bound at 4 TB/s. Its relative error is about
// 2⁻²², or |x|·2⁻²⁴ for large negative x.
template <typename T> __device__ __forceinline__ float sigmoid(float x);
template <> __device__ __forceinline__ float sigmoid<float>(float x) { return 1.0f / (1.0f + expf(-x)); }
template <> __device__ __forceinline__ float sigmoid<bf16>(float x) {
  float y;
  asm("ex2.approx.ftz.f32 %0, %1;" : "=f"(y) : "f"(x * -1.4426950408889634f));
  asm("rcp.approx.ftz.f32 %0, %1;" : "=f"(y) : "f"(1.0f + y));
  return y;
}
