// The elementwise SwiGLU activation, forward and backward.
#include "sigmoid.cuh"

struct SwiGLUArgs {
  const void *gate;
  const void *up;
  void *out;
  i64 n;
  u32 vector;  // all addresses are aligned to 16 bytes
  u32 sigmoid; // if set, the activation is σ(gate) instead of gate·σ(gate)
};

struct SwiGLUBackwardArgs {
  const void *gate;
  const void *up;
  const void *dout;
  void *dgate;
  void *dup;
  i64 n;
  u32 vector;
  u32 sigmoid;
};

// SwiGLU is memory-bound: 3 accesses and 6 FLOPs per element. Each thread handles one vector per operand, without a
// loop, so a fully occupied SM has 64 KB in flight.
template <typename T> struct SwiGLU {
  const SwiGLUArgs &a;

  template <int N> __device__ __forceinline__ void at(i64 i) const {
    float gate[N], up[N];
    load(gate, static_cast<const T *>(a.gate), i);
    load(up, static_cast<const T *>(a.up), i);
#pragma unroll
    for (int k = 0; k < N; k++) gate[k] = (a.sigmoid ? 1.0f : gate[k]) * sigmoid<T>(gate[k]) * up[k];
    store(static_cast<T *>(a.out), i, gate);
  }
};

// SwiGLUBackward does 5 accesses and 10 FLOPs per element. Outputs may alias inputs, because a thread reads all inputs
// of an element before it writes.
template <typename T> struct SwiGLUBackward {
  const SwiGLUBackwardArgs &a;

  template <int N> __device__ __forceinline__ void at(i64 i) const {
    float gate[N], up[N], dout[N];
    load(gate, static_cast<const T *>(a.gate), i);
    load(up, static_cast<const T *>(a.up), i);
    load(dout, static_cast<const T *>(a.dout), i);
#pragma unroll
    for (int k = 0; k < N; k++) {
      const float g = a.sigmoid ? 1.0f : gate[k], s = sigmoid<T>(gate[k]);
      // σ′(x) is σ(x)·σ(−x). The equal factor 1 − σ(x) would lose its digits for large x.
      gate[k] = dout[k] * up[k] * s * (a.sigmoid ? sigmoid<T>(-gate[k]) : fmaf(gate[k], 1.0f - s, 1.0f));
      up[k] = dout[k] * g * s;
    }
    store(static_cast<T *>(a.dgate), i, gate);
    store(static_cast<T *>(a.dup), i, up);
  }
};

#define KERNELS(T, type)                                                                                    \
  extern "C" __global__ void __launch_bounds__(256, 6) swi_glu_##type(const SwiGLUArgs a) {                    \
    for_each_pack<vec_len<T>>(a.n, a.vector, SwiGLU<T>{a});                                                       \
  }                                                                                                         \
  extern "C" __global__ void __launch_bounds__(256, 6) swi_glu_backward_##type(const SwiGLUBackwardArgs a) {   \
    for_each_pack<vec_len<T>>(a.n, a.vector, SwiGLUBackward<T>{a});                                               \
  }

KERNELS(float, f32)
KERNELS(bf16, bf16)
