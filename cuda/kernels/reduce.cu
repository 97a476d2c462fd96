// Reductions: the elementwise sum of several tensors, the sum of squares, and the check for NaN and infinity.
#include "common.cuh"

struct ReduceSumArgs {
  const void *srcs[64];
  void *dst;
  i64 n;
  u32 count;
  u32 vector; // all addresses are aligned to 16 bytes
};

struct SumSquaresArgs {
  const void *x;
  double *parts; // one partial sum per NORM_BLOCK elements
  double *out;
  i64 n;
  u32 vector;
};

struct CheckFiniteArgs {
  const void *x;
  int *flag;
  i64 n;
  u32 vector;
};

// sum_sources adds vector i (N elements) of all sources in source order. Plain fp32 additions give exactly the bits
// that device.ReduceSum specifies. The loads of four sources are in flight at once.
template <typename T, typename D, int N> __device__ __forceinline__ void sum_sources(const ReduceSumArgs &a, i64 i) {
  float sum[N];
  load(sum, static_cast<const T *>(a.srcs[0]), i);
#pragma unroll 4
  for (u32 s = 1; s < a.count; s++) {
    float x[N];
    load(x, static_cast<const T *>(a.srcs[s]), i);
#pragma unroll
    for (int k = 0; k < N; k++) sum[k] += x[k];
  }
  store(static_cast<D *>(a.dst), i, sum);
}

// reduce_sum is memory-bound: per element it reads `count` values, writes one, and does count−1 FLOPs. Each thread
// handles 16 bytes of the wider type, or coalesced scalars if vector accesses are not possible. dst may alias a source,
// because a thread reads all sources before it writes.
template <typename T, typename D> __device__ __forceinline__ void reduce_sum(const ReduceSumArgs &a) {
  constexpr int N = vec_len<D>; // D, the destination type, is at least as wide as T
  i64 first = i64(blockIdx.x) * blockDim.x * N;
  if (a.vector && first + i64(blockDim.x) * N <= a.n) {
    sum_sources<T, D, N>(a, first / N + threadIdx.x);
    return;
  }
#pragma unroll 1
  for (int k = 0; k < N; k++) {
    i64 i = first + k * blockDim.x + threadIdx.x;
    if (i < a.n) sum_sources<T, D, 1>(a, i);
  }
}

// load_or_zero loads the N elements that start at p[i·N]. Elements at index n or above read as zero.
template <typename T, int N>
__device__ __forceinline__ void load_or_zero(float (&to)[N], const T *p, i64 i, i64 n, u32 vector) {
  if (vector && (i + 1) * N <= n) {
    load(to, p, i);
    return;
  }
#pragma unroll
  for (int k = 0; k < N; k++) to[k] = i * N + k < n ? to_float(p[i * N + k]) : 0.0f;
}

constexpr int NORM_BLOCK = 1024; // elements per partial sum of squares; must equal device.NormBlock
constexpr int PARTIALS = 16;     // interleaved accumulators within each NORM_BLOCK elements

// sum_squares writes one fp64 sum of squares per norm block of 1,024 elements. It uses an fp64 FMA, which changes no
// bit, because the product of two fp32 values is exact in fp64. Padding the tail with zeros changes no bit either,
// because squares are never negative. The kernel is memory-bound, except for bf16 on GPUs with two fp64 lanes per SM.
// At two fp64 instructions per element (convert, FMA), an L4 handles 118·10⁹ elements per second: 473 GB/s of fp32,
// above its memory bandwidth, or 237 GB/s of bf16, below it.
//
// A norm block uses 16/N adjacent lanes, where N elements make 16 bytes. Each lane keeps N of the 16 interleaved
// accumulators in registers. The 16 are then added in order, by passing the running sum from lane to lane.
template <typename T> __device__ __forceinline__ void sum_squares(const SumSquaresArgs &a) {
  constexpr int N = vec_len<T>, LANES = PARTIALS / N;
  int lane = threadIdx.x % LANES, leader = threadIdx.x % 32 / LANES * LANES;
  i64 block = (i64(blockIdx.x) * blockDim.x + threadIdx.x) / LANES;
  bool valid = block * NORM_BLOCK < a.n;
  double part[N];
#pragma unroll
  for (int k = 0; k < N; k++) part[k] = 0;
  if (valid) {
    i64 at = block * (NORM_BLOCK / N) + lane;
#pragma unroll 4
    for (int j = 0; j < NORM_BLOCK / PARTIALS; j++) {
      float x[N];
      load_or_zero<T, N>(x, static_cast<const T *>(a.x), at + j * LANES, a.n, a.vector);
#pragma unroll
      for (int k = 0; k < N; k++) part[k] = fma(double(x[k]), double(x[k]), part[k]);
    }
  }
  double sum = 0;
#pragma unroll
  for (int l = 0; l < LANES; l++) {
    double running = sum;
#pragma unroll
    for (int k = 0; k < N; k++) running += part[k];
    sum = __shfl_sync(0xffffffffu, running, leader + l);
  }
  if (valid && lane == 0) a.parts[block] = sum;
}

// try_parallel_add adds each lane's N values to `total` if it can match sequential fp64 addition bit for bit, and
// reports whether it did. All lanes must pass the same total, and no value may be negative.
//
// While the sum stays below the next power of two, its ulp is constant, and each addition advances it by the addend
// rounded to whole ulps. That amount is independent of the sum, except for ties, which round to even. So if there is no
// tie and the exponent does not change, the ulp counts can be summed in any order as integers, and added to the bit
// pattern of `total`.
template <int N> __device__ __forceinline__ bool try_parallel_add(double &total, const double (&x)[N]) {
  const u64 old_bits = __double_as_longlong(total), one = 1;
  const int exponent = int(old_bits >> 52);
  bool exact = old_bits != 0; // a nonzero sum of squared fp32 values is far above the fp64 subnormals
  u64 ulps = 0;
#pragma unroll
  for (int k = 0; k < N; k++) {
    const u64 bits = __double_as_longlong(x[k]), sum = __double_as_longlong(total + x[k]);
    exact = exact && int(sum >> 52) == exponent; // also keeps `ulps` from overflowing 64 bits
    ulps += sum - old_bits;
    const int lost = exponent - int(bits >> 52); // low bits of x[k] that fall below the sum's ulp
    const u64 rest = (bits | one << 52) & ((one << (lost & 63)) - 1);
    exact = exact && !(lost > 0 && lost <= 53 && rest == one << (lost - 1));
  }
#pragma unroll
  for (int d = 16; d > 0; d /= 2) ulps += __shfl_xor_sync(0xffffffffu, ulps, d);
  const u64 new_bits = old_bits + ulps;
  if (!__all_sync(0xffffffffu, exact && int(new_bits >> 52) == exponent)) return false;
  total = __longlong_as_double(new_bits);
  return true;
}

// sum_parts adds the norm blocks' fp64 partial sums in order, with one warp. Sequential addition would take about 40
// cycles each on an L4, or 20 ms for 10⁹ elements. So it tries 256 sums in parallel, then 32, and only then adds
// sequentially. That happens whenever the total crosses a power of two, and with a probability of about 1/n for the nth
// batch of 256.
__device__ __forceinline__ void sum_parts(const SumSquaresArgs &a) {
  constexpr int N = 8;
  const i64 blocks = (a.n + NORM_BLOCK - 1) / NORM_BLOCK;
  double total = 0, next[N];
  auto fetch = [&](i64 first) {
#pragma unroll
    for (int k = 0; k < N; k++) {
      const i64 i = first + k * 32 + threadIdx.x;
      next[k] = i < blocks ? a.parts[i] : 0.0;
    }
  };
  fetch(0);
  for (i64 first = 0; first < blocks; first += N * 32) {
    double x[N];
#pragma unroll
    for (int k = 0; k < N; k++) x[k] = next[k];
    fetch(first + N * 32);
    if (try_parallel_add(total, x)) continue;
#pragma unroll
    for (int k = 0; k < N; k++) {
      const double single[1] = {x[k]};
      if (try_parallel_add(total, single)) continue;
#pragma unroll 8
      for (int lane = 0; lane < 32; lane++) total += __shfl_sync(0xffffffffu, x[k], lane);
    }
  }
  if (threadIdx.x == 0) *a.out = total;
}

// not_finite reports whether a 32-bit word (one fp32 or two bf16 values) holds a NaN or infinity, by its exponents.
template <typename T> __device__ __forceinline__ bool not_finite(u32 word) {
  constexpr u32 E = sizeof(T) == 4 ? 0x7f800000u : 0x7f80u;
  return (word & E) == E || (sizeof(T) == 2 && (word & E << 16) == E << 16);
}

// check_finite sets the flag if x has a NaN or infinity; check_finite_begin clears it first. It only reads x. atomicOr
// gives the same result in any order, and runs at most once per block, because all of x may be NaN and the flag may be
// in host memory.
template <typename T> __device__ __forceinline__ void check_finite(const CheckFiniteArgs &a) {
  constexpr int N = vec_len<T>;
  i64 first = i64(blockIdx.x) * blockDim.x * N;
  bool found = false;
  if (a.vector && first + i64(blockDim.x) * N <= a.n) {
    Vec16 x = static_cast<const Vec16 *>(a.x)[first / N + threadIdx.x];
#pragma unroll
    for (int k = 0; k < 4; k++) found |= not_finite<T>(x.w[k]);
  } else {
#pragma unroll 1
    for (int k = 0; k < N; k++) {
      i64 i = first + k * blockDim.x + threadIdx.x;
      if (i < a.n) found |= not_finite<T>(__float_as_uint(to_float(static_cast<const T *>(a.x)[i])));
    }
  }
  if (__syncthreads_or(found) && threadIdx.x == 0) atomicOr(a.flag, 1);
}

#define KERNELS(T, type)                                                                                   \
  extern "C" __global__ void __launch_bounds__(128, 6) sum_squares_##type(const SumSquaresArgs a) {        \
    sum_squares<T>(a);                                                                                     \
  }                                                                                                        \
  extern "C" __global__ void __launch_bounds__(256, 6) check_finite_##type(const CheckFiniteArgs a) {         \
    check_finite<T>(a);                                                                                    \
  }

KERNELS(float, f32)
KERNELS(bf16, bf16)

extern "C" __global__ void __launch_bounds__(32, 1) sum_squares_end(const SumSquaresArgs a) { sum_parts(a); }

extern "C" __global__ void __launch_bounds__(1, 1) check_finite_begin(const CheckFiniteArgs a) { *a.flag = 0; }

extern "C" __global__ void __launch_bounds__(256, 6) reduce_sum_f32(const ReduceSumArgs a) {
  reduce_sum<float, float>(a);
}
extern "C" __global__ void __launch_bounds__(256, 6) reduce_sum_bf16(const ReduceSumArgs a) {
  reduce_sum<bf16, bf16>(a);
}
extern "C" __global__ void __launch_bounds__(256, 6) reduce_sum_bf16_f32(const ReduceSumArgs a) {
  reduce_sum<bf16, float>(a);
}
