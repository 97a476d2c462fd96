// Cross-entropy loss for each row of logits. The backward pass overwrites the logits with their gradient.
#include "common.cuh"

constexpr int THREADS = 512, WARPS = THREADS / 32;

struct HeadLossArgs {
  void *logits;
  const int *targets;
  const float *scale; // scalar in device memory that multiplies the gradient; null unless `backward` is set
  float *loss;
  u32 vocab;
  u32 vector;   // rows are aligned to 16 bytes
  u32 backward; // if set, overwrite the logits with their gradient
};

// The arguments of shard_softmax and shard_loss, which work on one shard of the vocabulary.
struct HeadShardArgs {
  void *logits; // null in a shard_loss without a gradient
  const int *targets;
  float *stats;
  const float *scale;
  float *loss;
  i64 stride; // between two shards' statistics
  u32 shards;
  u32 scales;
  u32 vocab;
  u32 width;
  u32 first;  // the token of column 0
  u32 held;   // the columns before the padding
  u32 vector; // rows and their padding are aligned to 16 bytes
};

constexpr int SHARD_STATS = 3;

constexpr float LOG2E = 1.44269504f, LN2 = 0.693147181f, LOWEST = -3.402823466e38f;

// exp2_approx computes 2^x to within 2 ulp, and flushes subnormal results to zero.
__device__ __forceinline__ float exp2_approx(float x) {
  float y;
  asm("ex2.approx.ftz.f32 %0, %1;" : "=f"(y) : "f"(x));
  return y;
}

// Softmax is the state of an online softmax: the running maximum, and Σ exp(x − maximum).
struct Softmax {
  float row_max, sum;

  // shift raises the running maximum to `larger` and rescales the sum accordingly.
  __device__ __forceinline__ void shift(float larger) {
    sum *= exp2_approx((row_max - larger) * LOG2E);
    row_max = larger;
  }
};

__device__ __forceinline__ Softmax merged(Softmax a, Softmax b) {
  float row_max = fmaxf(a.row_max, b.row_max);
  a.shift(row_max);
  b.shift(row_max);
  return {row_max, a.sum + b.sum};
}

// block_softmax merges all threads' online softmax states (by butterfly, then warp by warp) and returns it to all.
__device__ __forceinline__ Softmax block_softmax(Softmax s, Softmax *partial) {
#pragma unroll
  for (int d = 16; d > 0; d /= 2)
    s = merged(s, {__shfl_xor_sync(0xffffffffu, s.row_max, d), __shfl_xor_sync(0xffffffffu, s.sum, d)});
  if (threadIdx.x % 32 == 0) partial[threadIdx.x / 32] = s;
  __syncthreads();
  s = partial[0];
  for (int w = 1; w < WARPS; w++) s = merged(s, partial[w]);
  return s;
}

// observe adds U vectors of N logits (i, i+THREADS, …) to a thread's online softmax, with all U loads in flight.
template <int U, typename T, int N> __device__ __forceinline__ void observe(Softmax &s, const T *x, int i) {
  float v[U][N];
#pragma unroll
  for (int u = 0; u < U; u++) load(v[u], x, i + u * THREADS);
  float row_max = s.row_max;
#pragma unroll
  for (int u = 0; u < U; u++)
#pragma unroll
    for (int k = 0; k < N; k++) row_max = fmaxf(row_max, v[u][k]);
  s.shift(row_max);
#pragma unroll
  for (int u = 0; u < U; u++)
#pragma unroll
    for (int k = 0; k < N; k++) s.sum += exp2_approx((v[u][k] - row_max) * LOG2E);
}

// Row holds the per-row values that are needed to compute the gradient of the logits.
struct Row {
  float row_max, log2_sum, scale;
  int target;
};

// differentiate overwrites U vectors of N logits (i, i−THREADS, …) with their gradient.
template <int U, typename T, int N> __device__ __forceinline__ void differentiate(const Row &r, T *x, int i) {
  float v[U][N];
#pragma unroll
  for (int u = 0; u < U; u++) load(v[u], x, i - u * THREADS);
#pragma unroll
  for (int u = 0; u < U; u++) {
#pragma unroll
    for (int k = 0; k < N; k++) {
      float p = exp2_approx(fmaf(v[u][k] - r.row_max, LOG2E, -r.log2_sum));
      v[u][k] = ((i - u * THREADS) * N + k == r.target ? p - 1.0f : p) * r.scale;
    }
    store(x, i - u * THREADS, v[u]);
  }
}

// row_softmax returns the softmax state of a row of `packs` vectors to all threads. Its barrier also orders all reads of
// the row before later writes.
template <typename T, int N> __device__ __forceinline__ Softmax row_softmax(const T *x, int packs) {
  constexpr int U = 4;
  __shared__ Softmax partial[WARPS];
  Softmax s = {LOWEST, 0};
  int i = threadIdx.x;
  for (; i + (U - 1) * THREADS < packs; i += U * THREADS) observe<U, T, N>(s, x, i);
#pragma unroll 1 // at most three iterations remain
  for (; i < packs; i += THREADS) observe<1, T, N>(s, x, i);
  return block_softmax(s, partial);
}

// row_gradient overwrites a row of `packs` vectors with its gradient, starting at the end.
template <typename T, int N> __device__ __forceinline__ void row_gradient(const Row &row, T *x, int packs) {
  constexpr int U = 4;
  int i = packs - 1 - threadIdx.x;
  for (; i - (U - 1) * THREADS >= 0; i -= U * THREADS) differentiate<U, T, N>(row, x, i);
#pragma unroll 1
  for (; i >= 0; i -= THREADS) differentiate<1, T, N>(row, x, i);
}

// zero_packs clears the vectors [from,to) of a row.
template <typename T, int N> __device__ __forceinline__ void zero_packs(T *x, int from, int to) {
  float zeros[N] = {};
#pragma unroll 1
  for (int i = from + threadIdx.x; i < to; i += THREADS) store(x, i, zeros);
}

// row_target returns the target of this block's row, which is −1 if it has none.
__device__ __forceinline__ int row_target(const int *targets, u32 vocab) {
  return in_range(int(u32(targets[blockIdx.x]) + 1), int(vocab + 1)) - 1;
}

// head_loss is memory-bound: 19 PTX instructions per element, where an H200 has time for about 36. The forward pass
// reads the logits once (2 bytes per bf16 element). With the backward pass, it reads them twice and writes them once: 6
// bytes, or 4 if the second read hits L2. That read runs backwards, because the row's end is still cached.
//
// One block handles one row, and streams it, since 151,936 logits do not fit in shared memory. An online softmax gets
// the maximum and the sum in one pass. The maximum starts at the lowest finite float, because −∞ − −∞ is NaN. fmaxf
// ignores a NaN logit, but the sum propagates it. Subtracting the maximum before scaling keeps large logits precise.
template <typename T, int N> __device__ __forceinline__ void head_loss(const HeadLossArgs &a) {
  T *x = static_cast<T *>(a.logits) + i64(blockIdx.x) * a.vocab;
  int target = row_target(a.targets, a.vocab), packs = a.vocab / N;
  if (target < 0) {
    if (threadIdx.x == 0) a.loss[blockIdx.x] = 0;
    if (a.backward) zero_packs<T, N>(x, 0, packs);
    return;
  }
  float at_target = to_float(x[target]);
  Softmax s = row_softmax<T, N>(x, packs);
  Row row = {s.row_max, log2f(s.sum), 0, target};
  if (threadIdx.x == 0) a.loss[blockIdx.x] = (s.row_max - at_target) + row.log2_sum * LN2;
  if (!a.backward) return;
  row.scale = *a.scale;
  row_gradient<T, N>(row, x, packs);
}

// shard_softmax is the first pass of head_loss. It reads the logits once.
template <typename T, int N> __device__ __forceinline__ void shard_softmax(const HeadShardArgs &a) {
  const T *x = static_cast<const T *>(a.logits) + i64(blockIdx.x) * a.width;
  const int target = row_target(a.targets, a.vocab);
  Softmax s = {0, 0};
  if (target >= 0) s = row_softmax<T, N>(x, a.held / N);
  if (threadIdx.x == 0) {
    const u32 column = target - a.first;
    float *stats = a.stats + i64(blockIdx.x) * SHARD_STATS;
    stats[0] = s.row_max;
    stats[1] = s.sum;
    stats[2] = column < a.held ? to_float(x[column]) : 0;
  }
}

// shard_loss is the second pass of head_loss. It reads and writes the logits once. Every thread merges the few
// statistics of its row, so that it needs no barrier.
template <typename T, int N> __device__ __forceinline__ void shard_loss(const HeadShardArgs &a) {
  T *x = static_cast<T *>(a.logits) + i64(blockIdx.x) * a.width;
  const int target = row_target(a.targets, a.vocab);
  int held = 0;
  float loss = 0;
  if (target >= 0) {
    const float *stats = a.stats + i64(blockIdx.x) * SHARD_STATS;
    Softmax s = {LOWEST, 0};
#pragma unroll 1
    for (u32 shard = 0; shard != a.shards; shard++) s = merged(s, {stats[shard * a.stride], stats[shard * a.stride + 1]});
    Row row = {s.row_max, log2f(s.sum), 0, int(target - a.first)};
    loss = (s.row_max - stats[target / a.width * a.stride + 2]) + row.log2_sum * LN2;
    if (a.logits) {
      held = a.held / N;
      row.scale = a.scale[blockIdx.x % a.scales];
      row_gradient<T, N>(row, x, held);
    }
  }
  if (threadIdx.x == 0) a.loss[blockIdx.x] = loss;
  if (a.logits) zero_packs<T, N>(x, held, a.width / N);
}

#define KERNELS(T, type)                                                                                 \
  extern "C" __global__ void __launch_bounds__(THREADS, 2) head_loss_##type(const HeadLossArgs a) {      \
    DISPATCH(head_loss, vec_len<T>, T)                                                                   \
  }                                                                                                      \
  extern "C" __global__ void __launch_bounds__(THREADS, 2) shard_softmax_##type(const HeadShardArgs a) { \
    DISPATCH(shard_softmax, vec_len<T>, T)                                                               \
  }                                                                                                      \
  extern "C" __global__ void __launch_bounds__(THREADS, 2) shard_loss_##type(const HeadShardArgs a) {    \
    DISPATCH(shard_loss, vec_len<T>, T)                                                                  \
  }

KERNELS(float, f32)
KERNELS(bf16, bf16)
