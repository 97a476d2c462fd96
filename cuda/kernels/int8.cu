// The passes around cuBLASLt's integer GEMM; device/int8.go defines the arithmetic. All are bound by memory, and a
// thread handles four consecutive values, which make one word of codes. The _rn intrinsics are never fused or
// approximated, so the results have the reference's bits.
#include "common.cuh"

typedef unsigned char u8;

struct QuantizeInt8Args {
  const void *x;
  const float *column_scales; // contiguous; may be null
  u32 *codes;
  float *scales;
  u32 dim;
  u32 hadamard; // the size of the transforms; 1 for none
  u32 vector;   // x and column_scales are aligned to 16 bytes, and 4 divides dim
};

struct RescaleInt8Args {
  const float *sums; // the bits of int32 values, in rows that are padded to a multiple of 4
  const float *row_scales;
  const float *column_scales; // may be null
  const void *addend;         // the bias, c or null
  void *c;
  u32 rows;
  u32 columns;
  u32 block_rows;
  u32 scale_stride;
  u32 addend_stride;
  u32 c_stride;
  u32 hadamard;
  u32 vector; // sums, addend and c are aligned to 16 bytes, and 4 divides c_stride
};

struct PackBytesArgs {
  const u8 *src;
  u32 *dst;
  u32 rows;
  u32 columns;
  u32 row_stride;
  u32 column_stride;
  u32 row_words; // of dst
  u32 words;     // of all its rows
};

struct TransposeBytesArgs {
  const u32 *src;
  u32 *dst;
  u32 src_words;  // in a row
  u32 src_stride; // in words
  u32 dst_words;  // in a row: a quarter of src's rows
};

constexpr u32 ALL_LANES = 0xffffffffu, FLOOR_BITS = (127 - 100) << 23, INFINITY_BITS = 0x7f800000, NAN_BITS = 0x7fc00000;

// load_quad reads four values, or only the `left` that remain of a row, which is at least one.
template <typename T> __device__ __forceinline__ void load_quad(float (&x)[4], const T *p, u32 left, u32 vector) {
  if (vector) return load(x, p, 0);
#pragma unroll
  for (int k = 0; k < 4; k++) x[k] = k == 0 || k < left ? to_float(p[k]) : 0;
}

__device__ __forceinline__ void butterfly(float &low, float &high) {
  const float sum = __fadd_rn(low, high);
  high = __fsub_rn(low, high);
  low = sum;
}

// hadamard transforms each block of `size` values, a power of two up to 64. All lanes of the warp must call it.
__device__ __forceinline__ void hadamard(float (&x)[4], u32 size) {
  if (size == 1) return;
  butterfly(x[0], x[1]);
  butterfly(x[2], x[3]);
  if (size == 2) return;
  butterfly(x[0], x[2]);
  butterfly(x[1], x[3]);
#pragma unroll 1
  for (u32 lanes = 1; 4 * lanes != size; lanes *= 2) {
#pragma unroll
    for (int k = 0; k < 4; k++) x[k] = __fadd_rn(__shfl_xor_sync(ALL_LANES, x[k], lanes), threadIdx.x & lanes ? -x[k] : x[k]);
  }
}

// transform sets x, which holds zeros, to the transformed values of the block's row from `first` on.
template <typename T> __device__ __forceinline__ void transform(float (&x)[4], const QuantizeInt8Args &a, u32 first) {
  if (first < a.dim) {
    load_quad(x, static_cast<const T *>(a.x) + u64(blockIdx.x) * a.dim + first, a.dim - first, a.vector);
    if (a.column_scales) {
      float scales[4];
      load_quad(scales, a.column_scales + first, a.dim - first, a.vector);
#pragma unroll
      for (int k = 0; k < 4; k++) x[k] = __fmul_rn(x[k], scales[k]);
    }
  }
  hadamard(x, a.hadamard);
}

// store_scale writes the row's scale, given each thread's largest magnitude, and returns the factor for its codes.
__device__ __forceinline__ float store_scale(float *scale, u32 largest) {
  __shared__ u32 of_warp[32];
  const u32 lane = threadIdx.x % 32;
  largest = __reduce_max_sync(ALL_LANES, largest);
  if (lane == 0) of_warp[threadIdx.x / 32] = largest;
  __syncthreads();
  largest = __reduce_max_sync(ALL_LANES, lane < blockDim.x / 32 ? of_warp[lane] : largest);
  const float magnitude = __uint_as_float(largest < INFINITY_BITS ? largest : NAN_BITS);
  if (threadIdx.x == 0) *scale = largest < FLOOR_BITS ? 0 : __fdiv_rn(magnitude, 127);
  return largest < FLOOR_BITS ? 0 : __fdiv_rn(127, magnitude);
}

// quantize has a block for each row. The first pass finds the scale. The second reads the row again, from the cache,
// because the widest rows do not fit shared memory.
template <typename T> __device__ __forceinline__ void quantize(const QuantizeInt8Args &a) {
  u32 largest = 0; // magnitudes order like their bit patterns, with NaN above infinity
  float inverse;
#pragma unroll 1
  for (int pass = 0; pass < 2; pass++) {
    for (u32 first = 4 * threadIdx.x; first / 128 * 128 < a.dim; first += 4 * blockDim.x) { // whole warps, for the shuffles
      float x[4] = {};
      transform<T>(x, a, first);
      if (pass == 0) {
#pragma unroll
        for (int k = 0; k < 4; k++) largest = max(largest, __float_as_uint(fabsf(x[k])));
      } else if (first < a.dim) {
        u32 word = 0;
#pragma unroll
        for (int k = 0; k < 4; k++) word |= (__float2int_rn(__fmul_rn(x[k], inverse)) & 0xffu) << 8 * k; // NaN gives 0
        a.codes[u64(blockIdx.x) * ((a.dim + 3) / 4) + first / 4] = word;
      }
    }
    if (pass == 0) inverse = store_scale(a.scales + blockIdx.x, largest);
  }
}

// rescale reads the sums and the addend once, and writes c. A thread keeps its columns for block_rows rows, because
// each of their strided scales takes a memory transaction.
template <typename T> __device__ __forceinline__ void rescale(const RescaleInt8Args &a) {
  const u32 first = 4 * (blockIdx.x * blockDim.x + threadIdx.x), end = min((blockIdx.y + 1) * a.block_rows, a.rows);
  float scales[4];
#pragma unroll
  for (int k = 0; k < 4; k++) scales[k] = a.column_scales && first + k < a.columns ? a.column_scales[u64(first + k) * a.scale_stride] : 1;

  for (u32 row = blockIdx.y * a.block_rows; row < end; row++) {
    float x[4] = {}, addend[4] = {-0.0f, -0.0f, -0.0f, -0.0f}; // adding −0 changes nothing, not even a zero's sign
    if (first < a.columns) {
      load_quad(x, a.sums + u64(row) * ((a.columns + 3) / 4 * 4) + first, 4, a.vector);
      if (a.addend) load_quad(addend, static_cast<const T *>(a.addend) + u64(row) * a.addend_stride + first, a.columns - first, a.vector);
    }
#pragma unroll
    for (int k = 0; k < 4; k++) x[k] = __fmul_rn(__fmul_rn(__int2float_rn(__float_as_int(x[k])), a.row_scales[row]), scales[k]);
    hadamard(x, a.hadamard);
#pragma unroll
    for (int k = 0; k < 4; k++) x[k] = __fadd_rn(x[k], addend[k]);

    T *c = static_cast<T *>(a.c) + u64(row) * a.c_stride + first;
    if (a.vector && first < a.columns) {
      store(c, 0, x);
    } else {
#pragma unroll
      for (int k = 0; k < 4; k++)
        if (first + k < a.columns) c[k] = from_float<T>(x[k]);
    }
  }
}

#define KERNELS(T, type)                                                                                                   \
  extern "C" __global__ void __launch_bounds__(1024, 1) quantize_int8_##type(const QuantizeInt8Args a) { quantize<T>(a); } \
  extern "C" __global__ void __launch_bounds__(128, 12) rescale_int8_##type(const RescaleInt8Args a) { rescale<T>(a); }

KERNELS(float, f32)
KERNELS(bf16, bf16)

// pack_bytes copies a matrix with any strides into a contiguous one, which it pads with zeros. It reads single bytes,
// so it is for small operands and odd widths.
extern "C" __global__ void __launch_bounds__(256, 6) pack_bytes(const PackBytesArgs a) {
  const u32 i = blockIdx.x * blockDim.x + threadIdx.x, row = i / a.row_words, first = i % a.row_words * 4;
  u32 word = 0;
#pragma unroll
  for (int k = 0; k < 4; k++)
    if (row < a.rows && first + k < a.columns) word |= u32(a.src[u64(row) * a.row_stride + u64(first + k) * a.column_stride]) << 8 * k;
  if (i < a.words) a.dst[i] = word;
}

// transpose_bytes has a block for each tile of 128 × 128 bytes. Threads transpose squares of 4 × 4 in registers, and
// exchange them through shared memory, so that a warp both reads and writes 128 consecutive bytes.
extern "C" __global__ void __launch_bounds__(256, 5) transpose_bytes(const TransposeBytesArgs a) {
  __shared__ u32 tile[4][32][33]; // the padding avoids bank conflicts
  const u32 lane = threadIdx.x % 32, left = 32 * blockIdx.x, top = 32 * blockIdx.y; // in squares
  for (u32 i = threadIdx.x / 32; i < 32 && top + i < a.dst_words && left + lane < a.src_words; i += 8) {
    u32 w[4];
#pragma unroll
    for (int k = 0; k < 4; k++) w[k] = a.src[u64(4 * (top + i) + k) * a.src_stride + left + lane];
#pragma unroll
    for (int k = 0; k < 4; k += 2) {
      const u32 interleave = k == 0 ? 0x5140 : 0x7362; // bytes k and k+1 of two words
      const u32 upper = __byte_perm(w[0], w[1], interleave), lower = __byte_perm(w[2], w[3], interleave);
      tile[k][lane][i] = __byte_perm(upper, lower, 0x5410);
      tile[k + 1][lane][i] = __byte_perm(upper, lower, 0x7632);
    }
  }
  __syncthreads();
  for (u32 i = threadIdx.x / 32; i < 32 && left + i < a.src_words && top + lane < a.dst_words; i += 8) {
#pragma unroll
    for (int k = 0; k < 4; k++) a.dst[u64(4 * (left + i) + k) * a.dst_words + top + lane] = tile[k][i][lane];
  }
}
