// AdamW over a range of parameters.
#include "common.cuh"

struct AdamWArgs {
  float *param;
  float *m;
  float *v;
  const void *grad;
  const float *hyper; // hyperparameters in device memory, indexed by the device.Hyper* constants
  bf16 *copy;         // optional bf16 copy of the updated parameters; may be null
  u64 seed;
  i64 index; // global index of element 0, which keys the random bits of stochastic rounding
  i64 n;
  float one_minus_beta1, beta2, one_minus_beta2, eps, weight_decay;
  u32 stochastic;
  u32 vector; // all addresses are aligned for four-element vector accesses
};

// Indices into AdamWArgs.hyper. They must match device.HyperLR and the constants after it.
enum { LR, GRAD_SCALE, BIAS1, BIAS2, STEP };

// mix is the splitmix64 finalizer. It must match the Go implementation in package device.
__device__ __forceinline__ u64 mix(u64 z) {
  z += 0x9e3779b97f4a7c15ull;
  z = (z ^ z >> 30) * 0xbf58476d1ce4e5b9ull;
  z = (z ^ z >> 27) * 0x94d049bb133111ebull;
  return z ^ z >> 31;
}

// stochastic_bf16 rounds x to bf16 stochastically: it adds 16 random bits to the bits that bf16 drops, so the chance of
// rounding away from zero is proportional to them. NaN and infinity are converted normally.
__device__ __forceinline__ bf16 stochastic_bf16(float x, u64 random) {
  u32 b = __float_as_uint(x);
  if ((b & 0x7f800000u) == 0x7f800000u) return from_float<bf16>(x);
  bf16 y;
  y.bits = (b + u32(random & 0xffff)) >> 16;
  return y;
}

// gradient loads the N gradient elements that start at p[i·N] with one vector load.
template <typename T, int N> __device__ __forceinline__ void gradient(float (&to)[N], const void *p, i64 i) {
  Pack<T, N> x = static_cast<const Pack<T, N> *>(p)[i];
#pragma unroll
  for (int k = 0; k < N; k++) to[k] = to_float(x.v[k]);
}

// update applies AdamW to the N elements that start at i·N, with the same order of operations as device.AdamW.
template <typename T, int N> __device__ __forceinline__ void update(const AdamWArgs &a, i64 i) {
  float p[N], m[N], v[N], g[N];
  load(p, a.param, i);
  load(m, a.m, i);
  load(v, a.v, i);
  gradient<T>(g, a.grad, i);
  float lr = a.hyper[LR], grad_scale = a.hyper[GRAD_SCALE], bias2 = a.hyper[BIAS2];
  float rate = lr * a.hyper[BIAS1], decay = 1.0f - lr * a.weight_decay;
#pragma unroll
  for (int k = 0; k < N; k++) {
    float x = g[k] * grad_scale;
    m[k] += a.one_minus_beta1 * (x - m[k]);
    v[k] = a.beta2 * v[k] + a.one_minus_beta2 * x * x;
    p[k] = p[k] * decay - rate * m[k] / (sqrtf(v[k]) * bias2 + a.eps);
  }
  store(a.param, i, p);
  store(a.m, i, m);
  store(a.v, i, v);
  if (!a.copy) return;
  Pack<bf16, N> copy;
  u64 key = mix(mix(a.seed) + u64(a.hyper[STEP]));
#pragma unroll
  for (int k = 0; k < N; k++)
    copy.v[k] = a.stochastic ? stochastic_bf16(p[k], mix(key + u64(a.index + i * N + k))) : from_float<bf16>(p[k]);
  reinterpret_cast<Pack<bf16, N> *>(a.copy)[i] = copy;
}

// adam_w is memory-bound: with the bf16 copy, it moves 30 bytes per element (28 with bf16 gradients) for 12 FLOPs.
// Correctly rounded division and square root and a full splitmix64 raise the PTX instructions per element from 38 to
// 57; an H200 can issue about 170 in the time that the memory traffic takes.
//
// Each thread handles four elements (16 bytes of fp32, 8 of bf16), so a warp's accesses are contiguous. With eight,
// each fp32 access would skip every other 16 bytes.
template <typename T> __device__ __forceinline__ void adam_w(const AdamWArgs &a) {
  constexpr int N = 4;
  i64 first = i64(blockIdx.x) * blockDim.x * N;
  if (a.vector && first + i64(blockDim.x) * N <= a.n) {
    update<T, N>(a, first / N + threadIdx.x);
    return;
  }
#pragma unroll 1
  for (int k = 0; k < N; k++) {
    i64 i = first + k * blockDim.x + threadIdx.x;
    if (i < a.n) update<T, 1>(a, i);
  }
}

extern "C" __global__ void __launch_bounds__(256, 5) adam_w_f32(const AdamWArgs a) { adam_w<float>(a); }
extern "C" __global__ void __launch_bounds__(256, 5) adam_w_bf16(const AdamWArgs a) { adam_w<bf16>(a); }
