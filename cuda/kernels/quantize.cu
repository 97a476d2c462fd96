// Block quantization for compressed collectives; device/quantize.go defines the format. Both kernels are bound by
// memory and give the reference's bits. A thread block handles one group of 1,024 values, a warp one quantization
// block of 128, and a lane four consecutive values, so all accesses are coalesced and branches are uniform in a warp.
#include "common.cuh"

struct QuantizeArgs {
  const float *src;
  void *base; // may be null in quantize_f32
  u32 *dst;
  u32 bits;
  u32 vector; // src and base are aligned to 16 bytes
};

struct DequantizeArgs {
  const u32 *src;
  void *dst;
  u32 bits;
  u32 parts;
  u32 accumulate;
  u32 vector; // dst is aligned to 16 bytes
};

typedef unsigned short u16;

constexpr int THREADS = 256, SCALE_WORDS = 4;
constexpr u32 FLOOR_BITS = (127 - 100) << 23, CEILING_BITS = (127 + 127) << 23, NAN_SCALE = 0x7fc0;

__device__ __forceinline__ u32 group_words(u32 bits) { return SCALE_WORDS + 32 * bits; }

// lane_values returns the address of this thread's four values.
template <typename T> __device__ __forceinline__ T *lane_values(T *p) { return p + 4 * (i64(blockIdx.x) * THREADS + threadIdx.x); }

template <typename T> __device__ __forceinline__ void load4(float (&x)[4], const T *p, u32 vector) {
  if (vector) return load(x, p, 0);
#pragma unroll
  for (int k = 0; k < 4; k++) x[k] = to_float(p[k]);
}

template <typename T> __device__ __forceinline__ void store4(T *p, const float (&x)[4], u32 vector) {
  if (vector) return store(p, 0, x);
#pragma unroll
  for (int k = 0; k < 4; k++) p[k] = from_float<T>(x[k]);
}

// quantize reads src once and writes the codes. If there is a base tensor, it also reads and updates that once.
template <typename T> __device__ __forceinline__ void quantize(const QuantizeArgs &a) {
  const bool has_base = sizeof(T) == 2 || a.base != nullptr;
  float x[4], base[4] = {};
  T *base_at = lane_values(static_cast<T *>(a.base));
  load4(x, lane_values(a.src), a.vector);
  if (has_base) load4(base, base_at, a.vector);

  // Magnitudes order like their bit patterns, with NaN above infinity, so an integer redux.sync finds the maximum.
  u32 largest = 0;
#pragma unroll
  for (int k = 0; k < 4; k++) {
    x[k] = round_to<T>(x[k]) - base[k];
    largest = max(largest, __float_as_uint(fabsf(x[k])));
  }
  largest = __reduce_max_sync(0xffffffffu, largest);

  u32 scale_bits = 0, codes = 0;
  if (largest >= FLOOR_BITS) {
    const float unrounded = __uint_as_float(largest) * (a.bits == 8 ? 1.0f / 127 : 1.0f / 7);
    scale_bits = largest < CEILING_BITS ? (__float_as_uint(unrounded) + 0xffff) >> 16 : NAN_SCALE;
    const float scale = __uint_as_float(scale_bits << 16), inverse = __frcp_rn(scale);
#pragma unroll
    for (int k = 0; k < 4; k++) {
      const int code = __float2int_rn(x[k] * inverse); // 0 if the scale is NaN
      codes |= (code & ((1 << a.bits) - 1)) << k * a.bits;
      base[k] += code * scale;
    }
    if (has_base) store4(base_at, base, a.vector);
  }

  u32 *group = a.dst + i64(blockIdx.x) * group_words(a.bits);
  if (threadIdx.x % 32 == 0) reinterpret_cast<u16 *>(group)[threadIdx.x / 32] = scale_bits;
  if (a.bits == 8)
    group[SCALE_WORDS + threadIdx.x] = codes;
  else
    reinterpret_cast<u16 *>(group + SCALE_WORDS)[threadIdx.x] = codes;
}

// dequantize sums the quantized parts into dst, reading each once. With 4-bit codes, two lanes share a 32-bit word.
template <typename T> __device__ __forceinline__ void dequantize(const DequantizeArgs &a) {
  float sum[4] = {};
  T *dst = lane_values(static_cast<T *>(a.dst));
  if (a.accumulate) load4(sum, dst, a.vector);

  const u32 first_bit = 4 * threadIdx.x * a.bits;
  const u32 *group = a.src + i64(blockIdx.x) * group_words(a.bits);
  // Unrolling keeps the loads of four parts in flight together.
#pragma unroll 4
  for (u32 part = 0; part < a.parts; part++, group += i64(gridDim.x) * group_words(a.bits)) {
    const float scale = to_float(reinterpret_cast<const bf16 *>(group)[threadIdx.x / 32]);
    const u32 codes = group[SCALE_WORDS + first_bit / 32] >> first_bit % 32;
#pragma unroll
    for (int k = 0; k < 4; k++) {
      const int code = int(codes << (32 - (k + 1) * a.bits)) >> (32 - a.bits);
      sum[k] = scale == 0 ? sum[k] : sum[k] + code * scale;
    }
  }
  store4(dst, sum, a.vector);
}

#define KERNELS(T, type)                                                                                              \
  extern "C" __global__ void __launch_bounds__(256, 6) quantize_##type(const QuantizeArgs a) { quantize<T>(a); }      \
  extern "C" __global__ void __launch_bounds__(256, 6) dequantize_##type(const DequantizeArgs a) { dequantize<T>(a); }

KERNELS(float, f32)
KERNELS(bf16, bf16)
