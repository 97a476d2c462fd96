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

// head_loss is memory-bound: 19 PTX instructions per element, where an H200 has time for about 36. The forward pass
// reads the logits once (2 bytes per bf16 element). With the backward pass, it reads them twice and writes them once: 6
// bytes, or 4 if the second read hits L2. That read runs backwards, because the row's end is still cached.
//
// One block handles one row, and streams it, since 151,936 logits do not fit in shared memory. An online softmax gets
// the maximum and the sum in one pass. The maximum starts at the lowest finite float, because −∞ − −∞ is NaN. fmaxf
// ignores a NaN logit, but the sum propagates it. Subtracting the maximum before scaling keeps large logits precise.
template <typename T, int N> __device__ __forceinline__ void head_loss(const HeadLossArgs &a) {
  constexpr int U = 4;
  __shared__ Softmax partial[WARPS];
  T *x = static_cast<T *>(a.logits) + i64(blockIdx.x) * a.vocab;
  int target = in_range(int(u32(a.targets[blockIdx.x]) + 1), int(a.vocab + 1)) - 1; // allows −1: no target
  int packs = a.vocab / N;
  if (target < 0) {
    if (threadIdx.x == 0) a.loss[blockIdx.x] = 0;
    if (a.backward) {
      float zeros[N] = {};
#pragma unroll 1
      for (int i = threadIdx.x; i < packs; i += THREADS) store(x, i, zeros);
    }
    return;
  }
  float at_target = to_float(x[target]);
  Softmax s = {LOWEST, 0};
  int i = threadIdx.x;
  for (; i + (U - 1) * THREADS < packs; i += U * THREADS) observe<U, T, N>(s, x, i);
#pragma unroll 1 // at most three iterations remain
  for (; i < packs; i += THREADS) observe<1, T, N>(s, x, i);
  s = block_softmax(s, partial); // its barrier also orders all reads of the logits before the writes below
  Row row = {s.row_max, log2f(s.sum), 0, target};
  if (threadIdx.x == 0) a.loss[blockIdx.x] = (s.row_max - at_target) + row.log2_sum * LN2;
  if (!a.backward) return;
  row.scale = *a.scale;
  i = packs - 1 - threadIdx.x;
  for (; i - (U - 1) * THREADS >= 0; i -= U * THREADS) differentiate<U, T, N>(row, x, i);
#pragma unroll 1
  for (; i >= 0; i -= THREADS) differentiate<1, T, N>(row, x, i);
}

#define KERNELS(T, type)                                                                              \
  extern "C" __global__ void __launch_bounds__(THREADS, 2) head_loss_##type(const HeadLossArgs a) {   \
    DISPATCH(head_loss, vec_len<T>, T)                                                                \
  }

KERNELS(float, f32)
KERNELS(bf16, bf16)
