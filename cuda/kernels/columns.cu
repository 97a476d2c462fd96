// ResizeRows, SplitColumns and JoinColumns. The last two copy two matrices row by row, and differ only in which side is interleaved.
#include "common.cuh"

struct CopyColumnsArgs {
  const void *src_left, *src_right;
  void *dst_left, *dst_right;
  i64 rows;
  i64 width;                  // values per row of one matrix: 16-byte vectors if `vector` is set, otherwise elements
  i64 src_stride, dst_stride; // values between consecutive rows
  u32 vector;                 // every row is aligned to 16 bytes
};

struct ResizeRowsArgs {
  const void *src;
  void *dst;
  i64 rows;
  i64 src_width, dst_width; // values per row, as in CopyColumnsArgs
  u32 vector;               // every row is aligned to 16 bytes
};

// copy_columns is memory-bound: it reads and writes each byte once. A warp copies one row of both matrices, which at
// head size 256 in bf16 is one vector of each per lane.
template <typename U> __device__ __forceinline__ void copy_columns(const CopyColumnsArgs &a) {
  const i64 row = i64(blockIdx.x) * (blockDim.x / 32) + threadIdx.x / 32;
  if (row >= a.rows) return;
#pragma unroll 1
  for (i64 i = threadIdx.x % 32; i < a.width; i += 32) {
    const i64 from = row * a.src_stride + i, to = row * a.dst_stride + i;
    const U left = static_cast<const U *>(a.src_left)[from], right = static_cast<const U *>(a.src_right)[from];
    static_cast<U *>(a.dst_left)[to] = left;
    static_cast<U *>(a.dst_right)[to] = right;
  }
}

// resize_rows is memory-bound. 16 lanes copy a row, which for a head of 128 in bf16 is one vector per lane.
template <typename U> __device__ __forceinline__ void resize_rows(const ResizeRowsArgs &a) {
  const i64 row = i64(blockIdx.x) * 16 + threadIdx.x / 16;
  if (row >= a.rows) return;
#pragma unroll 1
  for (i64 i = threadIdx.x % 16; i < a.dst_width; i += 16) {
    U value{};
    if (i < a.src_width) value = static_cast<const U *>(a.src)[row * a.src_width + i];
    static_cast<U *>(a.dst)[row * a.dst_width + i] = value;
  }
}

#define KERNELS(T, type)                                                                              \
  extern "C" __global__ void __launch_bounds__(256, 6) copy_columns_##type(const CopyColumnsArgs a) { \
    if (a.vector) copy_columns<Vec16>(a);                                                             \
    else copy_columns<T>(a);                                                                          \
  }                                                                                                   \
  extern "C" __global__ void __launch_bounds__(256, 6) resize_rows_##type(const ResizeRowsArgs a) {   \
    if (a.vector) resize_rows<Vec16>(a);                                                              \
    else resize_rows<T>(a);                                                                           \
  }

KERNELS(float, f32)
KERNELS(bf16, bf16)
