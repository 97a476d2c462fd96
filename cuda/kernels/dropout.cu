// Dropout with a mask that is computed from each row's key; see device.Dropout.
#include "common.cuh"

struct DropoutArgs {
  const void *x;
  const u32 *keys;
  void *out;
  i64 rows;
  i64 dim;
  u32 seed;
  u32 threshold;
  float scale;
  u32 accumulate;
  u32 vector; // every row is aligned to 16 bytes
};

// dropout uses one warp per row. It reads x and writes out once, reads out if it accumulates, and stores no mask.
// With two integer multiplications per element it is memory-bound.
template <typename T, int N> __device__ __forceinline__ void dropout(const DropoutArgs &a) {
  const i64 row = i64(blockIdx.x) * (blockDim.x / 32) + threadIdx.x / 32, width = u64(a.dim) / N;
  if (row >= a.rows) return;
  const u32 key = a.keys[row] ^ a.seed;
#pragma unroll 1
  for (i64 i = threadIdx.x % 32; i < width; i += 32) {
    float x[N];
    load(x, static_cast<const T *>(a.x), row * width + i);
#pragma unroll
    for (int k = 0; k < N; k++) {
      u32 h = key + (u32(i) * N + k) * 0x9e3779b9u;
      h = (h ^ h >> 16) * 0x85ebca6bu;
      h = (h ^ h >> 13) * 0xc2b2ae35u;
      x[k] = fmaf(h < a.threshold ? 0.0f : a.scale, x[k], 0.0f);
    }
    if (a.accumulate) {
      float sum[N];
      load(sum, static_cast<const T *>(a.out), row * width + i);
#pragma unroll
      for (int k = 0; k < N; k++) x[k] += sum[k];
    }
    store(static_cast<T *>(a.out), row * width + i, x);
  }
}

#define KERNELS(T, type) \
  extern "C" __global__ void __launch_bounds__(256, 6) dropout_##type(const DropoutArgs a) { DISPATCH(dropout, vec_len<T>, T) }

KERNELS(float, f32)
KERNELS(bf16, bf16)
