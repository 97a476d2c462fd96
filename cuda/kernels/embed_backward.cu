// The embedding gradient: each row of dout is added to its token's row of dtable.
#include "common.cuh"

struct EmbedBackwardArgs {
  const void *dout;
  const int *ids;
  void *dtable;
  u32 rows, dim, vocab;
  u32 first, held; // the rows that dtable holds; other ids are ignored
  u32 vector;      // rows are aligned to 16 bytes
};

constexpr int THREADS = 256, WARPS = THREADS / 32;
constexpr int PER_THREAD = 4;              // token ids that a thread checks per iteration
constexpr int SCAN = THREADS * PER_THREAD; // token ids that a block checks per iteration: one 32-bit mask per lane
static_assert(SCAN == 32 * 32, "");

// embed_backward runs one block per row of dout and range of columns, with 16 contiguous bytes of the table row per
// thread. A block exits if an earlier row has the same token; it searches backwards, so frequent tokens exit early. The
// block of a token's first occurrence adds all of that token's rows in order, in fp32 registers, and is the only writer
// of its dtable row. So the sum is deterministic and needs no atomics.
//
// It reads dout once, reads and writes the dtable row of each token that occurs, and does one addition per element.
// Scanning ids adds up to 4·rows² bytes of L2 traffic per 2,048 bf16 or 1,024 fp32 table columns. At 8,192 rows that is
// 270 MB, or 0.1 ms on an L4, about as long as dout and dtable take. At 65,536 rows, sorting by token would be faster
// than this quadratic scan, but the operation has no scratch memory for it.
template <typename T, typename D, int N> __device__ __forceinline__ void embed_backward(const EmbedBackwardArgs &a) {
  __shared__ u32 found[SCAN / 32]; // bit mask of this iteration's rows that have the block's token
  __shared__ int list[SCAN], count;
  int row = blockIdx.x, warp = threadIdx.x / 32, lane = threadIdx.x % 32;
  int id = in_range(a.ids[row], a.vocab);
  const u32 own = id - a.first;
  if (own >= a.held) return;
  for (int from = row; from > 0; from -= SCAN) {
    bool earlier = false;
#pragma unroll
    for (int e = 0; e < PER_THREAD; e++) {
      int i = from - 1 - e * THREADS - int(threadIdx.x);
      earlier |= i >= 0 && a.ids[i] == id;
    }
    if (__syncthreads_or(earlier)) return;
  }
  int packs = a.dim / N, pack = blockIdx.y * THREADS + threadIdx.x;
  bool active = pack < packs;
  const T *dout = static_cast<const T *>(a.dout);
  D *dtable = static_cast<D *>(a.dtable);
  i64 to = i64(own) * packs + pack;
  float sum[N] = {};
  if (active) load(sum, dtable, to);
  for (int from = row; from < int(a.rows); from += SCAN) {
    u32 any = 0;
#pragma unroll
    for (int e = 0; e < PER_THREAD; e++) {
      int word = e * WARPS + warp, i = from + word * 32 + lane;
      u32 same = __ballot_sync(0xffffffffu, i < int(a.rows) && a.ids[i] == id);
      if (lane == 0) found[word] = same;
      any |= same;
    }
    if (!__syncthreads_or(any)) continue;
    if (warp == 0) {
      u32 same = found[lane];
      int end = __popc(same);
#pragma unroll
      for (int d = 1; d < 32; d *= 2) {
        int before = __shfl_up_sync(0xffffffffu, end, d);
        if (lane >= d) end += before;
      }
      for (int at = end - __popc(same); same; same &= same - 1) list[at++] = from + lane * 32 + __ffs(same) - 1;
      if (lane == 31) count = end;
    }
    __syncthreads();
    if (!active) continue;
#pragma unroll 4
    for (int j = 0; j < count; j++) {
      float x[N];
      load(x, dout, i64(list[j]) * packs + pack);
#pragma unroll
      for (int k = 0; k < N; k++) sum[k] += x[k];
    }
  }
  if (active) store(dtable, to, sum);
}

#define KERNEL(T, D, type)                                                                                       \
  extern "C" __global__ void __launch_bounds__(THREADS, 5) embed_backward_##type(const EmbedBackwardArgs a) {   \
    DISPATCH(embed_backward, vec_len<D>, T, D)                                                                   \
  }

KERNEL(float, float, f32)
KERNEL(bf16, bf16, bf16)
KERNEL(bf16, float, bf16_f32)
