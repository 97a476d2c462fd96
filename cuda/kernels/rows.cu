// Operations on whole rows of a matrix. They are memory-bound, and use one warp per row.
#include "common.cuh"

struct CopyRowsArgs {
  const void *src;
  const int *index;
  void *dst;
  i64 rows;
  i64 dim;
  int src_rows; // an index ≥ src_rows produces a row of zeros
  int limit;    // an index ≥ limit traps
  u32 vector;   // every row is aligned to 16 bytes
};

struct ScaleRowsArgs {
  const void *x;
  const float *weights;
  void *out;
  i64 rows;
  i64 dim;
  u32 vector; // every row is aligned to 16 bytes
};

__device__ __forceinline__ i64 warp_row() { return i64(blockIdx.x) * (blockDim.x / 32) + threadIdx.x / 32; }

// copy_rows implements GatherRows and ScatterRows. A row is `width` values of type U. It writes each row of dst once,
// and reads at most as many bytes.
template <typename U> __device__ __forceinline__ void copy_rows(const CopyRowsArgs &a, i64 width) {
  const i64 row = warp_row();
  if (row >= a.rows) return;
  const int from = in_range(a.index[row], a.limit);
  const U *src = static_cast<const U *>(a.src) + from * width;
  U *dst = static_cast<U *>(a.dst) + row * width;
  if (from < a.src_rows) {
#pragma unroll 4
    for (i64 i = threadIdx.x % 32; i < width; i += 32) dst[i] = src[i];
  } else {
#pragma unroll 1
    for (i64 i = threadIdx.x % 32; i < width; i += 32) dst[i] = U{};
  }
}

// scale_rows multiplies each row by its weight. out may alias x, because a thread writes only what it has read.
template <typename T, int N> __device__ __forceinline__ void scale_rows(const ScaleRowsArgs &a) {
  const i64 row = warp_row(), width = u64(a.dim) / N;
  if (row >= a.rows) return;
  const float weight = a.weights[row];
#pragma unroll 1
  for (i64 i = threadIdx.x % 32; i < width; i += 32) {
    float x[N];
    load(x, static_cast<const T *>(a.x), row * width + i);
#pragma unroll
    for (int k = 0; k < N; k++) x[k] = fmaf(weight, x[k], 0.0f);
    store(static_cast<T *>(a.out), row * width + i, x);
  }
}

#define KERNELS(T, type)                                                                        \
  extern "C" __global__ void __launch_bounds__(256, 6) copy_rows_##type(const CopyRowsArgs a) { \
    if (a.vector) copy_rows<Vec16>(a, u64(a.dim) / vec_len<T>);                                 \
    else copy_rows<T>(a, a.dim);                                                                \
  }                                                                                             \
  extern "C" __global__ void __launch_bounds__(256, 6) scale_rows_##type(const ScaleRowsArgs a) { DISPATCH(scale_rows, vec_len<T>, T) }

KERNELS(float, f32)
KERNELS(bf16, bf16)
