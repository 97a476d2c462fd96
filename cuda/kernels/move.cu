// Operations that move or fill memory: Cast, Copy, Fill and Embed. All are memory-bound. Each thread handles 16 bytes
// of the wider operand, so a warp's accesses are contiguous.
#include "common.cuh"

struct CastArgs {
  const void *src;
  void *dst;
  i64 n;
  u32 vector; // both addresses are aligned to 16 bytes
};

struct CopyArgs {
  const void *src;
  void *dst;
  i64 n;
  u32 vector;
};

struct FillArgs {
  void *dst;
  i64 n;
  u32 bits; // bit pattern of the fill value; bf16 uses the lower 16 bits
  u32 vector;
};

struct EmbedArgs {
  const void *table;
  const int *ids;
  void *out;
  i64 rows;
  i64 dim;
  i64 first; // `table` is the shard [first, first+held) of the flattened table; other elements read as zero
  i64 held;
  int vocab;
  u32 vector; // the addresses, the row size and the offset `first` are all multiples of 16 bytes
};

// Cast converts between bf16 and fp32, and moves 6 bytes per element in either direction.
template <typename From, typename To> struct Cast {
  const CastArgs &a;

  template <int N> __device__ __forceinline__ void at(i64 i) const {
    float x[N];
    load(x, static_cast<const From *>(a.src), i);
    store(static_cast<To *>(a.dst), i, x);
  }
};

extern "C" __global__ void __launch_bounds__(256, 6) cast_f32(const CastArgs a) {
  for_each_pack<4>(a.n, a.vector, Cast<bf16, float>{a});
}
extern "C" __global__ void __launch_bounds__(256, 6) cast_bf16(const CastArgs a) {
  for_each_pack<4>(a.n, a.vector, Cast<float, bf16>{a});
}

// Copy reads and writes each byte once. It copies raw bits, so T can be any type of the right size.
template <typename T> struct Copy {
  const CopyArgs &a;

  template <int N> __device__ __forceinline__ void at(i64 i) const {
    if constexpr (N == 1) {
      static_cast<T *>(a.dst)[i] = static_cast<const T *>(a.src)[i];
    } else {
      static_cast<Vec16 *>(a.dst)[i] = static_cast<const Vec16 *>(a.src)[i];
    }
  }
};

template <typename T> struct Fill {
  const FillArgs &a;

  template <int N> __device__ __forceinline__ void at(i64 i) const {
    if constexpr (N == 1) {
      static_cast<T *>(a.dst)[i] = T(a.bits);
    } else {
      u32 w = sizeof(T) == 2 ? a.bits | a.bits << 16 : a.bits;
      static_cast<Vec16 *>(a.dst)[i] = Vec16{{w, w, w, w}};
    }
  }
};

// embed copies each token's row of the embedding table, reading and writing each byte once. It uses one warp per row,
// because the rows are scattered and a warp then needs only one load of the token id.
template <typename T> __device__ __forceinline__ void embed(const EmbedArgs &a) {
  i64 row = i64(blockIdx.x) * (blockDim.x / 32) + threadIdx.x / 32;
  if (row >= a.rows) return;
  i64 from = in_range(a.ids[row], a.vocab) * a.dim - a.first, to = row * a.dim;
  const T *table = static_cast<const T *>(a.table) + from;
  T *out = static_cast<T *>(a.out) + to;
  if (a.vector && from >= 0 && from + a.dim <= a.held) {
    const Vec16 *source = reinterpret_cast<const Vec16 *>(table);
    Vec16 *target = reinterpret_cast<Vec16 *>(out);
    i64 n = a.dim / vec_len<T>;
#pragma unroll 4
    for (i64 i = threadIdx.x % 32; i < n; i += 32) target[i] = source[i];
  } else {
#pragma unroll 1
    for (i64 i = threadIdx.x % 32; i < a.dim; i += 32) out[i] = u64(from + i) < u64(a.held) ? table[i] : T(0);
  }
}

#define KERNELS(T, type)                                                                                    \
  extern "C" __global__ void __launch_bounds__(256, 6) copy_##type(const CopyArgs a) {                         \
    for_each_pack<vec_len<T>>(a.n, a.vector, Copy<T>{a});                                                   \
  }                                                                                                         \
  extern "C" __global__ void __launch_bounds__(256, 6) fill_##type(const FillArgs a) {                         \
    for_each_pack<vec_len<T>>(a.n, a.vector, Fill<T>{a});                                                   \
  }                                                                                                         \
  extern "C" __global__ void __launch_bounds__(256, 6) embed_##type(const EmbedArgs a) { embed<T>(a); }

KERNELS(u32, f32)
KERNELS(unsigned short, bf16)
