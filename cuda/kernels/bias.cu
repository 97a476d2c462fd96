// The bias gradient: the column sums of the output gradient.
#include "common.cuh"

struct BiasBackwardArgs {
  const void *dout;
  void *dbias;
  i64 rows;
  u32 width;
  u32 vector; // rows are aligned to 16 bytes
  u32 accumulate;
};

constexpr int ACROSS = 2, WARPS = 32, DOWN = WARPS * 32 / ACROSS; // a block is ACROSS × DOWN threads (columns × rows)

// bias_backward reads rows·width elements and does one addition each, so it is memory-bound if enough loads are in
// flight. Biases are narrow (128 or 256 columns for K and V with two KV heads), so a block takes just one 32-byte
// sector of columns, over all rows. That gives 8 or 16 blocks, each with 64 KB in flight. A thread adds every 512th
// row, with 4 loads in flight; then lanes and warps are reduced in order. The order depends only on the row count.
template <typename T, typename D, int N> __device__ __forceinline__ void bias_backward(const BiasBackwardArgs &a) {
  int across = threadIdx.x % ACROSS, down = threadIdx.x / ACROSS;
  i64 packs = a.width / N, pack = i64(blockIdx.x) * ACROSS + across;
  float sum[N] = {};
  if (pack < packs) {
#pragma unroll 4
    for (i64 row = down; row < a.rows; row += DOWN) {
      float x[N];
      load(x, static_cast<const T *>(a.dout), row * packs + pack);
#pragma unroll
      for (int k = 0; k < N; k++) sum[k] += x[k];
    }
  }
  float total = columns_sum<WARPS, ACROSS>(sum);
  i64 column = i64(blockIdx.x) * ACROSS * N + threadIdx.x;
  if (threadIdx.x < ACROSS * N && column < a.width) store_or_add<D>(a.dbias, column, total, a.accumulate);
}

#define KERNEL(T, D, type)                                                                                       \
  extern "C" __global__ void __launch_bounds__(WARPS * 32, 1) bias_backward_##type(const BiasBackwardArgs a) {   \
    DISPATCH(bias_backward, vec_len<T>, T, D)                                                                    \
  }

KERNEL(float, float, f32)
KERNEL(bf16, bf16, bf16)
KERNEL(bf16, float, bf16_f32)
