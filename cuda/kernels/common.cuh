// Helpers for all kernels: bf16 conversion, vector loads and stores, deterministic reductions, and wrappers for PTX
// instructions. This header includes nothing, so NVRTC needs no system headers.
//
// Every kernel computes in fp32 and rounds once, to nearest even, when it stores bf16. None uses floating-point
// atomics: every sum has a fixed order, so results are bitwise reproducible.
#pragma once

typedef unsigned int u32;
typedef unsigned long long u64;
typedef long long i64;

// bf16 is a bfloat16 value: the upper 16 bits of an fp32 value.
struct bf16 {
  unsigned short bits;
};

__device__ __forceinline__ float to_float(float x) { return x; }
__device__ __forceinline__ float to_float(bf16 x) { return __uint_as_float(u32(x.bits) << 16); }

// from_float converts fp32 to T, rounding to nearest even.
template <typename T> __device__ __forceinline__ T from_float(float x);
template <> __device__ __forceinline__ float from_float<float>(float x) { return x; }
template <> __device__ __forceinline__ bf16 from_float<bf16>(float x) {
  bf16 y;
  asm("cvt.rn.bf16.f32 %0, %1;" : "=h"(y.bits) : "f"(x));
  return y;
}

// pack_bf16x2 rounds two floats to bf16 and packs them into one register, `low` in the lower 16 bits.
__device__ __forceinline__ u32 pack_bf16x2(float low, float high) {
  u32 y;
  asm("cvt.rn.bf16x2.f32 %0, %1, %2;" : "=r"(y) : "f"(high), "f"(low));
  return y;
}

// Vec16 is the raw data of one 16-byte vector load or store.
struct alignas(16) Vec16 {
  u32 w[4];
};

// A Pack is N consecutive elements of type T, aligned so that they move in as few vector accesses as possible.
template <typename T, int N> struct alignas(N * sizeof(T) > 16 ? 16 : N * sizeof(T)) Pack {
  T v[N];
};

// vec_len<T> is the number of elements of type T in a 16-byte vector.
template <typename T> constexpr int vec_len = 16 / int(sizeof(T));

// load reads p[i·N] to p[i·N+N−1] as floats. p must be aligned to the size of N elements, up to 16 bytes.
template <int N> __device__ __forceinline__ void load(float (&to)[N], const float *p, i64 i) {
  Pack<float, N> x = reinterpret_cast<const Pack<float, N> *>(p)[i];
#pragma unroll
  for (int k = 0; k < N; k++) to[k] = x.v[k];
}

template <int N> __device__ __forceinline__ void load(float (&to)[N], const bf16 *p, i64 i) {
  if constexpr (N % 2 == 0) {
    Pack<u32, N / 2> x = reinterpret_cast<const Pack<u32, N / 2> *>(p)[i];
#pragma unroll
    for (int k = 0; k < N / 2; k++) {
      to[2 * k] = __uint_as_float(x.v[k] << 16);
      to[2 * k + 1] = __uint_as_float(x.v[k] & 0xffff0000u);
    }
  } else {
#pragma unroll
    for (int k = 0; k < N; k++) to[k] = to_float(p[i * N + k]);
  }
}

// store rounds N floats to p's type and writes them to p[i·N] to p[i·N+N−1].
template <int N> __device__ __forceinline__ void store(float *p, i64 i, const float (&from)[N]) {
  Pack<float, N> x;
#pragma unroll
  for (int k = 0; k < N; k++) x.v[k] = from[k];
  reinterpret_cast<Pack<float, N> *>(p)[i] = x;
}

template <int N> __device__ __forceinline__ void store(bf16 *p, i64 i, const float (&from)[N]) {
  if constexpr (N % 2 == 0) {
    Pack<u32, N / 2> x;
#pragma unroll
    for (int k = 0; k < N / 2; k++) x.v[k] = pack_bf16x2(from[2 * k], from[2 * k + 1]);
    reinterpret_cast<Pack<u32, N / 2> *>(p)[i] = x;
  } else {
#pragma unroll
    for (int k = 0; k < N; k++) p[i * N + k] = from_float<bf16>(from[k]);
  }
}

// round_to returns x rounded to T's precision, as if it had been stored and loaded again.
template <typename T> __device__ __forceinline__ float round_to(float x) { return to_float(from_float<T>(x)); }

// for_each_pack runs an elementwise kernel over n elements; the grid needs one thread per N elements. It calls
// body.at<W>(i) to process elements i·W to i·W+W−1. W is N if `vector` allows 16-byte accesses and the thread block is
// full. Otherwise W is 1, and each thread makes up to N calls. Accesses are coalesced in both cases.
template <int N, typename Body> __device__ __forceinline__ void for_each_pack(i64 n, u32 vector, const Body &body) {
  i64 first = i64(blockIdx.x) * blockDim.x * N;
  if (vector && first + i64(blockDim.x) * N <= n) {
    body.template at<N>(first / N + threadIdx.x);
    return;
  }
  for (int k = 0; k < N; k++) {
    i64 i = first + k * blockDim.x + threadIdx.x;
    if (i < n) body.template at<1>(i);
  }
}

// group_sum is a butterfly all-reduce within each aligned group of N lanes, where N is a power of two. All lanes of the
// warp must call it.
template <int N> __device__ __forceinline__ float group_sum(float x) {
#pragma unroll
  for (int d = N / 2; d > 0; d /= 2) x += __shfl_xor_sync(0xffffffffu, x, d);
  return x;
}

__device__ __forceinline__ float warp_sum(float x) { return group_sum<32>(x); }

__device__ __forceinline__ float warp_max(float x) {
#pragma unroll
  for (int d = 16; d > 0; d /= 2) x = fmaxf(x, __shfl_xor_sync(0xffffffffu, x, d));
  return x;
}

// block_sum returns the sum of x over a block of WARPS warps to every thread. It reduces each warp, then adds the warps
// in order. `partial` is WARPS floats of shared memory, reusable on return. All threads must call it.
template <int WARPS> __device__ __forceinline__ float block_sum(float x, float *partial) {
  x = warp_sum(x);
  if (threadIdx.x % 32 == 0) partial[threadIdx.x / 32] = x;
  __syncthreads();
  float sum = 0;
#pragma unroll
  for (int w = 0; w < WARPS; w++) sum += partial[w];
  __syncthreads();
  return sum;
}

// block_max returns the maximum of x over the block to every thread. It has the same requirements as block_sum.
template <int WARPS> __device__ __forceinline__ float block_max(float x, float *partial) {
  x = warp_max(x);
  if (threadIdx.x % 32 == 0) partial[threadIdx.x / 32] = x;
  __syncthreads();
  float result = partial[0];
#pragma unroll
  for (int w = 1; w < WARPS; w++) result = fmaxf(result, partial[w]);
  __syncthreads();
  return result;
}

// columns_sum reduces per-thread column sums over a block of WARPS warps: within each warp, then across warps in order.
// Lane l holds N columns, starting at (l%ACROSS)·N. Thread i < ACROSS·N receives the total of column i. All threads
// must call it, and only once per kernel.
template <int WARPS, int ACROSS, int N> __device__ __forceinline__ float columns_sum(float (&sum)[N]) {
  __shared__ float partial[WARPS][ACROSS * N];
  static_assert(ACROSS * N <= WARPS * 32, "each column has a thread");
#pragma unroll
  for (int k = 0; k < N; k++) {
#pragma unroll
    for (int d = 16; d >= ACROSS; d /= 2) sum[k] += __shfl_xor_sync(0xffffffffu, sum[k], d);
    if (threadIdx.x % 32 < ACROSS) partial[threadIdx.x / 32][threadIdx.x % ACROSS * N + k] = sum[k];
  }
  __syncthreads();
  float total = 0;
  if (threadIdx.x < ACROSS * N) {
#pragma unroll
    for (int w = 0; w < WARPS; w++) total += partial[w][threadIdx.x];
  }
  return total;
}

// store_or_add writes x to to[i], or adds x to it if `accumulate` is set.
template <typename T> __device__ __forceinline__ void store_or_add(void *to, i64 i, float x, u32 accumulate) {
  T *at = static_cast<T *>(to) + i;
  *at = from_float<T>(accumulate ? to_float(*at) + x : x);
}

// neg_inf returns −∞: the score of a masked key, and the initial value of a running maximum.
__device__ __forceinline__ float neg_inf() { return __uint_as_float(0xff800000u); }

// in_range returns i, a data-dependent index, and traps if it is outside [0,n). The driver then reports an illegal
// instruction, which is safer than an out-of-bounds read.
__device__ __forceinline__ int in_range(int i, int n) {
  if (u32(i) >= u32(n)) __trap();
  return i;
}

// DISPATCH calls body<..., N>(a) if a.vector allows vector accesses, and the scalar body<..., 1>(a) otherwise. The
// macro's arguments after N are body's leading template arguments.
#define DISPATCH(body, N, ...) \
  if (a.vector) \
    body<__VA_ARGS__, N>(a); \
  else \
    body<__VA_ARGS__, 1>(a);

// ---- asynchronous copies and tensor cores

// shared_address converts a generic pointer into shared memory to the 32-bit address that cp.async and ldmatrix take.
__device__ __forceinline__ u32 shared_address(const void *p) { return u32(__cvta_generic_to_shared(p)); }

// cp_async_16 starts an asynchronous 16-byte copy from global to shared memory, bypassing L1. Both addresses must be
// 16-byte aligned. If `present` is false, it reads nothing and writes zeros.
__device__ __forceinline__ void cp_async_16(u32 to, const void *from, bool present = true) {
  asm volatile("cp.async.cg.shared.global [%0], [%1], 16, %2;" ::"r"(to), "l"(from), "r"(present ? 16 : 0) : "memory");
}

// cp_async_commit puts the cp.async copies that this thread started since its last commit into one group.
__device__ __forceinline__ void cp_async_commit() { asm volatile("cp.async.commit_group;" ::: "memory"); }

// cp_async_wait waits until at most the N newest of this thread's cp.async groups are pending. Other threads' copies
// are visible only after a barrier.
template <int N> __device__ __forceinline__ void cp_async_wait() {
  asm volatile("cp.async.wait_group %0;" ::"n"(N) : "memory");
}

// ldmatrix loads four 8×8 matrices of 16-bit elements from shared memory. Lane l supplies the address of row l%8 of
// matrix l/8. It receives in to[i] the elements of matrix i at row l/4, columns 2·(l%4) and 2·(l%4)+1.
__device__ __forceinline__ void ldmatrix(u32 (&to)[4], u32 address) {
  asm volatile("ldmatrix.sync.aligned.m8n8.x4.shared.b16 {%0, %1, %2, %3}, [%4];"
               : "=r"(to[0]), "=r"(to[1]), "=r"(to[2]), "=r"(to[3])
               : "r"(address)
               : "memory");
}

// ldmatrix_trans is ldmatrix with each 8×8 matrix transposed.
__device__ __forceinline__ void ldmatrix_trans(u32 (&to)[4], u32 address) {
  asm volatile("ldmatrix.sync.aligned.m8n8.x4.trans.shared.b16 {%0, %1, %2, %3}, [%4];"
               : "=r"(to[0]), "=r"(to[1]), "=r"(to[2]), "=r"(to[3])
               : "r"(address)
               : "memory");
}

// mma computes c += a·b on the tensor cores, across one warp. a is a row-major 16×16 bf16 fragment, b a column-major
// 16×8 bf16 fragment, and c a 16×8 fp32 accumulator (PTX ISA, "Matrix Fragments for mma.m16n8k16").
__device__ __forceinline__ void mma(float (&c)[4], const u32 (&a)[4], u32 b0, u32 b1) {
  asm volatile("mma.sync.aligned.m16n8k16.row.col.f32.bf16.bf16.f32 {%0, %1, %2, %3}, {%4, %5, %6, %7}, {%8, %9}, "
               "{%0, %1, %2, %3};"
               : "+f"(c[0]), "+f"(c[1]), "+f"(c[2]), "+f"(c[3])
               : "r"(a[0]), "r"(a[1]), "r"(a[2]), "r"(a[3]), "r"(b0), "r"(b1));
}
