// What the fp32 attention kernels share: a row of one head, distributed over a warp.
#pragma once
#include "common.cuh"

// Row holds one lane's D/32 elements of a head's row.
template <int D> struct Row {
  float x[D / 32];

  __device__ __forceinline__ Row() : x{} {}
  __device__ __forceinline__ explicit Row(const float *row) { load(x, row, threadIdx.x % 32); }

  __device__ __forceinline__ void write(float *row) const { store(row, threadIdx.x % 32, x); }
  __device__ __forceinline__ void add(float factor, const Row &y) {
#pragma unroll
    for (int i = 0; i < D / 32; i++) x[i] += factor * y.x[i];
  }
  __device__ __forceinline__ void scale(float factor) {
#pragma unroll
    for (int i = 0; i < D / 32; i++) x[i] *= factor;
  }
};

// dot returns the dot product of two rows, each distributed over the warp, to all lanes.
template <int D> __device__ __forceinline__ float dot(const Row<D> &a, const Row<D> &b) {
  float sum = 0;
#pragma unroll
  for (int i = 0; i < D / 32; i++) sum += a.x[i] * b.x[i];
  return warp_sum(sum);
}
