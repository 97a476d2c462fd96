// The operations of a mixture of experts, except for its GEMM. All but route_sort use one warp per row. combine_rows
// and the SwiGLU kernels are memory-bound, and move each operand once. The routing kernels move few bytes.
#include "sigmoid.cuh"

struct RouteArgs {
  const float *logits;
  int *chosen;
  int *slot; // between the two kernels, it holds the bits of each choice's weight
  int *source;
  float *weights;
  int *offsets;
  const int *counted;
  int *load; // or null
  int rows;
  int experts;
  int count;
  u32 normalize;
};

struct RouteBackwardArgs {
  const float *logits;
  const int *chosen;
  const int *slot;
  const float *dweights;
  void *dlogits;
  int rows;
  int experts;
  int count;
  u32 normalize;
};

struct CombineRowsArgs {
  const void *src;
  const int *slot;
  void *dst;
  int rows;
  int count;
  int dim;
  u32 accumulate;
  u32 vector; // every row is aligned to 16 bytes
};

struct ExpertSwiGLUArgs {
  const void *gate_up;
  const float *weights;
  void *out;        // backward: DGateUp
  const void *dout; // backward
  float *dweights;  // backward
  int rows;
  int dim;
  u32 sigmoid;
  u32 vector; // every half of a row is aligned to 16 bytes
};

constexpr int WARPS = 8;

__device__ __forceinline__ int warp_row() { return blockIdx.x * WARPS + threadIdx.x / 32; }

// sum_of_exponentials returns the softmax's denominator over all experts, to every lane.
__device__ __forceinline__ float sum_of_exponentials(const float *logits, int experts, float largest) {
  float sum = 0;
#pragma unroll 1
  for (int e = threadIdx.x % 32; e < experts; e += 32) sum += expf(logits[e] - largest);
  return warp_sum(sum);
}

// rank_key orders experts as Route does: by logit, with a NaN as +∞, and then the lower index first.
__device__ __forceinline__ u64 rank_key(float logit, int expert) {
  const u32 bits = logit == logit ? __float_as_uint(logit + 0.0f) : 0x7f800000u; // −0 becomes +0
  return u64(bits >> 31 ? ~bits : bits | 0x80000000u) << 32 | ~u32(expert);
}

// route_choose finds each choice as the largest key below the previous one.
extern "C" __global__ void __launch_bounds__(256, 4) route_choose_f32(const RouteArgs a) {
  const int row = warp_row(), lane = threadIdx.x % 32;
  if (row >= a.rows) return;
  const float *logits = a.logits + i64(row) * a.experts;
  int *slot = a.slot + row * a.count;
  u64 previous = ~0ull;
  float largest = 0, sum = 0;
#pragma unroll 1
  for (int j = 0; j < a.count; j++) {
    u64 best = 0;
#pragma unroll 1
    for (int e = lane; e < a.experts; e += 32) {
      const u64 key = rank_key(logits[e], e);
      if (key < previous) best = max(best, key);
    }
#pragma unroll
    for (int d = 16; d > 0; d /= 2) best = max(best, __shfl_xor_sync(0xffffffffu, best, d));
    previous = best;
    const int expert = ~u32(best);
    if (j == 0) largest = logits[expert];
    const float p = expf(logits[expert] - largest);
    sum += p;
    if (lane == j % 32) a.chosen[row * a.count + j] = expert, slot[j] = __float_as_int(p);
  }
  if (!a.normalize) sum = sum_of_exponentials(logits, a.experts, largest);
#pragma unroll 1
  for (int j = lane; j < a.count; j += 32) slot[j] = __float_as_int(__int_as_float(slot[j]) / sum);
}

// route_sort is a stable counting sort without atomics. A block places one expert's choices, and each warp scans a
// contiguous part of all choices twice, from L2: to count, and then to place.
extern "C" __global__ void __launch_bounds__(256, 4) route_sort_f32(const RouteArgs a) {
  __shared__ int partial[WARPS][3];
  const int expert = blockIdx.x, warp = threadIdx.x / 32, lane = threadIdx.x % 32;
  const int choices = a.rows * a.count, part = (choices + 32 * WARPS - 1) / (32 * WARPS) * 32;
  const int begin = warp * part, end = min(begin + part, choices);
  int counts[3] = {}; // of lower experts, of this one, and of its counted rows
#pragma unroll 2
  for (int i = begin + lane; i < end; i += 32) {
    const int e = a.chosen[i];
    counts[0] += e < expert;
    counts[1] += e == expert;
    if (e == expert && a.load != nullptr) counts[2] += a.counted[i / a.count] >= 0;
  }
#pragma unroll
  for (int k = 0; k < 3; k++) {
#pragma unroll
    for (int d = 16; d > 0; d /= 2) counts[k] += __shfl_xor_sync(0xffffffffu, counts[k], d);
    if (lane == 0) partial[warp][k] = counts[k];
  }
  __syncthreads();
  int next = 0, load = 0;
#pragma unroll
  for (int w = 0; w < WARPS; w++) next += partial[w][0] + (w < warp ? partial[w][1] : 0), load += partial[w][2];
  if (threadIdx.x == 0) {
    a.offsets[expert] = next;
    if (expert == 0) a.offsets[a.experts] = choices;
    if (a.load != nullptr) a.load[expert] = load;
  }
#pragma unroll 1
  for (int first = begin; first < end; first += 32) {
    const int i = first + lane;
    const bool own = i < end && a.chosen[i] == expert;
    const u32 lanes = __ballot_sync(0xffffffffu, own);
    if (own) {
      const int to = next + __popc(lanes & ((1u << lane) - 1));
      a.weights[to] = __int_as_float(a.slot[i]);
      a.slot[i] = to;
      a.source[to] = i / a.count;
    }
    next += __popc(lanes);
  }
}

template <typename T> __device__ __forceinline__ void route_backward(const RouteBackwardArgs &a) {
  const int row = warp_row();
  if (row >= a.rows) return;
  const float *logits = a.logits + i64(row) * a.experts;
  const int *chosen = a.chosen + row * a.count, *slot = a.slot + row * a.count;
  __builtin_assume(a.count > 0);
  const float largest = logits[in_range(chosen[0], a.experts)];
  float sum = 0, mean = 0;
#pragma unroll 1
  for (int j = 0; j < a.count; j++) {
    const float p = expf(logits[in_range(chosen[j], a.experts)] - largest);
    sum += p;
    mean += p * a.dweights[in_range(slot[j], a.rows * a.count)];
  }
  if (!a.normalize) sum = sum_of_exponentials(logits, a.experts, largest);
  mean /= sum;
#pragma unroll 1
  for (int e = threadIdx.x % 32; e < a.experts; e += 32) {
    bool counts = !a.normalize;
    float dp = 0;
#pragma unroll 1
    for (int j = 0; j < a.count; j++) {
      if (chosen[j] == e) counts = true, dp = a.dweights[slot[j]];
    }
    const float p = (counts ? expf(logits[e] - largest) : 0.0f) / sum;
    static_cast<T *>(a.dlogits)[i64(row) * a.experts + e] = from_float<T>(p * (dp - mean));
  }
}

template <typename T, int N> __device__ __forceinline__ void combine_rows(const CombineRowsArgs &a) {
  const i64 row = warp_row(), width = u32(a.dim) / N;
  if (row >= a.rows) return;
#pragma unroll 1
  for (int i = threadIdx.x % 32; i < width; i += 32) {
    float sum[N] = {}, x[N];
    if (a.accumulate) load(sum, static_cast<const T *>(a.dst), row * width + i);
#pragma unroll 2
    for (int j = 0; j < a.count; j++) {
      load(x, static_cast<const T *>(a.src), in_range(a.slot[row * a.count + j], a.rows * a.count) * width + i);
#pragma unroll
      for (int k = 0; k < N; k++) sum[k] += x[k];
    }
    store(static_cast<T *>(a.dst), row * width + i, sum);
  }
}

template <typename T, int N> __device__ __forceinline__ void expert_swiglu(const ExpertSwiGLUArgs &a) {
  const i64 row = warp_row(), width = u32(a.dim) / N;
  if (row >= a.rows) return;
  const float weight = a.sigmoid ? sigmoid<float>(a.weights[row]) : a.weights[row];
#pragma unroll 1
  for (int i = threadIdx.x % 32; i < width; i += 32) {
    float gate[N], up[N];
    load(gate, static_cast<const T *>(a.gate_up), 2 * row * width + i);
    load(up, static_cast<const T *>(a.gate_up), (2 * row + 1) * width + i);
#pragma unroll
    for (int k = 0; k < N; k++) gate[k] = gate[k] * sigmoid<T>(gate[k]) * (weight * up[k]);
    store(static_cast<T *>(a.out), row * width + i, gate);
  }
}

// out may alias gate_up, because a thread writes only what it has read.
template <typename T, int N> __device__ __forceinline__ void expert_swiglu_backward(const ExpertSwiGLUArgs &a) {
  const i64 row = warp_row(), width = u32(a.dim) / N;
  if (row >= a.rows) return;
  const float weight = a.sigmoid ? sigmoid<float>(a.weights[row]) : a.weights[row];
  float sum = 0;
#pragma unroll 1
  for (int i = threadIdx.x % 32; i < width; i += 32) {
    float gate[N], up[N], dout[N];
    load(gate, static_cast<const T *>(a.gate_up), 2 * row * width + i);
    load(up, static_cast<const T *>(a.gate_up), (2 * row + 1) * width + i);
    load(dout, static_cast<const T *>(a.dout), row * width + i);
#pragma unroll
    for (int k = 0; k < N; k++) {
      const float s = sigmoid<T>(gate[k]), d = dout[k] * s, dup = d * gate[k];
      sum = fmaf(dup, up[k], sum);
      gate[k] = weight * d * up[k] * fmaf(gate[k], 1.0f - s, 1.0f);
      up[k] = weight * dup;
    }
    store(static_cast<T *>(a.out), 2 * row * width + i, gate);
    store(static_cast<T *>(a.out), (2 * row + 1) * width + i, up);
  }
  sum = warp_sum(sum);
  if (threadIdx.x % 32 == 0) a.dweights[row] = a.sigmoid ? sum * weight * sigmoid<float>(-a.weights[row]) : sum;
}

#define KERNELS(T, type)                                                                                                   \
  extern "C" __global__ void __launch_bounds__(256, 4) route_backward_##type(const RouteBackwardArgs a) { route_backward<T>(a); } \
  extern "C" __global__ void __launch_bounds__(256, 4) combine_rows_##type(const CombineRowsArgs a) {                      \
    DISPATCH(combine_rows, vec_len<T>, T)                                                                                  \
  }                                                                                                                        \
  extern "C" __global__ void __launch_bounds__(256, 4) expert_swiglu_##type(const ExpertSwiGLUArgs a) {                    \
    DISPATCH(expert_swiglu, vec_len<T>, T)                                                                                 \
  }                                                                                                                        \
  extern "C" __global__ void __launch_bounds__(256, 4) expert_swiglu_backward_##type(const ExpertSwiGLUArgs a) {           \
    DISPATCH(expert_swiglu_backward, vec_len<T>, T)                                                                        \
  }

KERNELS(float, f32)
KERNELS(bf16, bf16)
