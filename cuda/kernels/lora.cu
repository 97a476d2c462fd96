// The elementwise operations of LoRA and QLoRA. Both are memory-bound.
#include "nf4.cuh"

struct ScaleArgs {
  void *x;
  i64 n;
  float factor;
  u32 vector; // x is aligned to 16 bytes
};

struct DequantizeNF4Args {
  const u32 *codes;
  const void *absmax;
  void *dst;
  i64 n;
  u32 vector; // dst is aligned to 16 bytes
  u32 absmax_bf16;
};

// Scale multiplies x by a constant in place, reading and writing each element once.
template <typename T> struct Scale {
  const ScaleArgs &a;

  template <int N> __device__ __forceinline__ void at(i64 i) const {
    float x[N];
    load(x, static_cast<const T *>(a.x), i);
#pragma unroll
    for (int k = 0; k < N; k++) x[k] *= a.factor;
    store(static_cast<T *>(a.x), i, x);
  }
};

// DequantizeNF4 reads 4.25 or 4.5 bits per weight. A thread's weights (at most 8) share one code word and one absmax scale.
template <typename T> struct DequantizeNF4 {
  const DequantizeNF4Args &a;
  const float *values;

  template <int N> __device__ __forceinline__ void at(i64 i) const {
    const u64 first = u64(i) * N;
    const u32 word = a.codes[first / 8];
    const float absmax = widen_absmax(load_absmax(a.absmax, a.absmax_bf16, first), a.absmax_bf16);
    float x[N];
#pragma unroll
    for (int k = 0; k < N; k++) x[k] = nf4_value(values, word, u32(first) + k) * absmax;
    store(static_cast<T *>(a.dst), i, x);
  }
};

template <typename T> __device__ __forceinline__ void dequantize_nf4(const DequantizeNF4Args &a) {
  __shared__ float values[16];
  fill_nf4_table(values);
  __syncthreads();
  for_each_pack<vec_len<T>>(a.n, a.vector, DequantizeNF4<T>{a, values});
}

#define KERNELS(T, type)                                                                                    \
  extern "C" __global__ void __launch_bounds__(256, 6) scale_##type(const ScaleArgs a) {                    \
    for_each_pack<vec_len<T>>(a.n, a.vector, Scale<T>{a});                                                  \
  }                                                                                                         \
  extern "C" __global__ void __launch_bounds__(256, 6) dequantize_nf4_##type(const DequantizeNF4Args a) {   \
    dequantize_nf4<T>(a);                                                                                   \
  }

KERNELS(float, f32)
KERNELS(bf16, bf16)
