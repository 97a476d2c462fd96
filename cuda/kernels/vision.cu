// The kernels of a frozen vision encoder: AddLayerNorm, GELU and attention without the causal mask.
#include "attention_forward.cuh"
#include "sigmoid.cuh"

struct AddLayerNormArgs {
  const float *residual;
  const void *x; // null if there is nothing to add
  const void *weight;
  const void *bias;
  float *sum; // receives residual + x; unused without x
  void *out;
  i64 rows;
  int dim;
  float eps;
  u32 vector; // all addresses are aligned to 16 bytes, and dim is a multiple of 4
};

struct GELUArgs {
  const void *x;
  void *out;
  i64 n;
  u32 vector;      // both addresses are aligned to 16 bytes
  u32 approximate; // if set, use the tanh form
};

struct AttentionBidirectionalArgs {
  const void *q, *k, *v;
  const int *length;
  void *out;
  int rows, heads;
  float scale;
};

// layer_norm is memory-bound: it reads Residual and X, and writes Sum and Out. A warp passes over its row three times,
// for the mean, the variance and the output. The later passes find the row, of at most 18 KB, in the caches.
template <typename T, int N> __device__ __forceinline__ void layer_norm(const AddLayerNormArgs &a) {
  const i64 row = i64(blockIdx.x) * 8 + threadIdx.x / 32;
  if (row >= a.rows) return;
  const int lane = threadIdx.x % 32, packs = a.dim / N;
  const i64 first = row * packs;
  float s[N], y[N], total = 0, squares = 0;
#pragma unroll 1
  for (int i = lane; i < packs; i += 32) {
    load(s, a.residual, first + i);
    if (a.x != nullptr) {
      load(y, static_cast<const T *>(a.x), first + i);
#pragma unroll
      for (int k = 0; k < N; k++) s[k] += y[k];
      store(a.sum, first + i, s);
    }
#pragma unroll
    for (int k = 0; k < N; k++) total += s[k];
  }
  const float *sum = a.x != nullptr ? a.sum : a.residual;
  const float mean = warp_sum(total) / a.dim;
#pragma unroll 1
  for (int i = lane; i < packs; i += 32) {
    load(s, sum, first + i);
#pragma unroll
    for (int k = 0; k < N; k++) squares += (s[k] - mean) * (s[k] - mean);
  }
  const float rstd = 1.0f / sqrtf(warp_sum(squares) / a.dim + a.eps);
#pragma unroll 1
  for (int i = lane; i < packs; i += 32) {
    float bias[N];
    load(s, sum, first + i);
    load(y, static_cast<const T *>(a.weight), i);
    load(bias, static_cast<const T *>(a.bias), i);
#pragma unroll
    for (int k = 0; k < N; k++) y[k] = (s[k] - mean) * rstd * y[k] + bias[k];
    store(static_cast<T *>(a.out), first + i, y);
  }
}

// GELU is memory-bound, with 2 accesses per element. The tanh form is x·σ(2u), where u is the argument of tanh.
template <typename T> struct GELU {
  const GELUArgs &a;

  template <int N> __device__ __forceinline__ void at(i64 i) const {
    float x[N];
    load(x, static_cast<const T *>(a.x), i);
#pragma unroll
    for (int k = 0; k < N; k++) {
      if (a.approximate) x[k] *= sigmoid<T>(x[k] * fmaf(x[k] * x[k], 0.0713548163f, 1.5957691216f));
      else x[k] *= fmaf(erff(x[k] * 0.7071067812f), 0.5f, 0.5f);
    }
    store(static_cast<T *>(a.out), i, x);
  }
};

// checked_length returns the number of keys, and traps unless it is from 1 to a.rows.
__device__ __forceinline__ int checked_length(const AttentionBidirectionalArgs &a) {
  return in_range(int(u32(*a.length) - 1), a.rows) + 1;
}

// BidirectionalRows replaces the causal mask of Rows: every row attends to the first `length` keys.
template <int M> struct BidirectionalRows : Rows<M> {
  int length;

  __device__ __forceinline__ BidirectionalRows(int block, int rows, int length) : Rows<M>(block, rows), length(length) {}
  __device__ __forceinline__ int keys(int) const { return length; }
  __device__ __forceinline__ int end_key(int, int) const { return length; }
  __device__ __forceinline__ bool sees(int, int) const { return this->any; }
  __device__ __forceinline__ bool sees_all(int key, int n) const { return key + n <= length; }
  __device__ __forceinline__ bool hides(int, int key) const { return key >= length; }
};

// attend_bf16 has the costs and resources of the causal forward pass, with Rows·Length scores per head.
template <int D> __device__ __forceinline__ void attend_bf16(const AttentionBidirectionalArgs &a) {
  const int block = blockIdx.z * ROWS;
  const QueryBlock queries{static_cast<const bf16 *>(a.q), static_cast<const bf16 *>(a.k), static_cast<const bf16 *>(a.v),
                           static_cast<bf16 *>(a.out), nullptr, 0, block, a.rows, a.heads, a.heads, a.scale};
  forward<D, false>(queries, BidirectionalRows<m_tiles<D>>(block, a.rows, checked_length(a)), Ends{}, [] { return i64(0); });
}

// attend_f32 is not optimized, like the kernels of attention_f32.cu. A warp computes one row of one head.
template <int D> __device__ __forceinline__ void attend_f32(const AttentionBidirectionalArgs &a) {
  constexpr int N = D / 32;
  const int self = blockIdx.x * 4 + threadIdx.x / 32, lane = threadIdx.x % 32;
  if (self >= a.rows * a.heads) return;
  const int end = checked_length(a) * a.heads;
  float q[N], x[N], out[N] = {}, row_max = neg_inf(), sum = 0;
  load(q, static_cast<const float *>(a.q), i64(self) * 32 + lane);
#pragma unroll 1
  for (int other = self % a.heads; other < end; other += a.heads) {
    load(x, static_cast<const float *>(a.k), i64(other) * 32 + lane);
    float score = 0;
#pragma unroll
    for (int i = 0; i < N; i++) score += q[i] * x[i];
    score = a.scale * warp_sum(score);
    if (score == neg_inf()) continue; // the score overflowed to −∞, and exp(−∞ − −∞) would be NaN
    const float new_max = fmaxf(row_max, score), rescale = expf(row_max - new_max), e = expf(score - new_max);
    row_max = new_max;
    sum = sum * rescale + e;
    load(x, static_cast<const float *>(a.v), i64(other) * 32 + lane);
#pragma unroll
    for (int i = 0; i < N; i++) out[i] = out[i] * rescale + e * x[i];
  }
#pragma unroll
  for (int i = 0; i < N; i++) out[i] /= sum;
  store(static_cast<float *>(a.out), i64(self) * 32 + lane, out);
}

#define KERNELS(T, type)                                                                                    \
  extern "C" __global__ void __launch_bounds__(256, 6) add_layer_norm_##type(const AddLayerNormArgs a) {    \
    DISPATCH(layer_norm, 4, T)                                                                              \
  }                                                                                                         \
  extern "C" __global__ void __launch_bounds__(256, 6) gelu_##type(const GELUArgs a) {                      \
    for_each_pack<vec_len<T>>(a.n, a.vector, GELU<T>{a});                                                   \
  }

KERNELS(float, f32)
KERNELS(bf16, bf16)

#define ATTENTION_KERNELS(D)                                                                                \
  extern "C" __global__ void __launch_bounds__(threads<D>, D == 64 ? 2 : 1)                                 \
  attention_bidirectional_h##D##_bf16(const AttentionBidirectionalArgs a) { attend_bf16<D>(a); }            \
  extern "C" __global__ void __launch_bounds__(128, 4)                                                      \
  attention_bidirectional_h##D##_f32(const AttentionBidirectionalArgs a) { attend_f32<D>(a); }

ATTENTION_KERNELS(64)
ATTENTION_KERNELS(128)
