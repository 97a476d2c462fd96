// Decoding of 4-bit NormalFloat weights; see device.DequantizeNF4.
#pragma once
#include "common.cuh"

// fill_nf4_table writes the 16 values to shared memory, where they lie in different banks, so that lookups have no
// conflicts. A barrier must follow.
__device__ __forceinline__ void fill_nf4_table(float *table) {
  constexpr float VALUES[16] = {-1.0f,      -0.6961928f, -0.52507305f, -0.3949175f, -0.28444138f, -0.18477343f, -0.091050036f, 0.0f,
                                0.0795803f, 0.1609302f,  0.2461123f,   0.33791524f, 0.44070983f,  0.562617f,    0.72295684f,   1.0f};
  if (threadIdx.x == 0) {
#pragma unroll
    for (int k = 0; k < 16; k++) table[k] = VALUES[k];
  }
}

// nf4_value returns weight i, in units of its absmax. `word` holds its code.
__device__ __forceinline__ float nf4_value(const float *table, u32 word, u32 i) { return table[word >> 4 * (i % 8 ^ 1) & 15]; }

// load_absmax returns the stored bits of the absmax of weight i, and widen_absmax their value. They are separate, so
// that other work can hide the load's latency.
__device__ __forceinline__ u32 load_absmax(const void *absmax, u32 is_bf16, u64 i) {
  return is_bf16 ? static_cast<const bf16 *>(absmax)[i / 64].bits : static_cast<const u32 *>(absmax)[i / 64];
}
__device__ __forceinline__ float widen_absmax(u32 bits, u32 is_bf16) { return __uint_as_float(bits << 16 * is_bf16); }
