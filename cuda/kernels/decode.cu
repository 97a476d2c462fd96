// Attention for generation: new rows attend to a KV cache. In bf16, long runs of a prompt's rows go to the prefill
// kernel, which uses tensor cores. All other rows go to the group kernel, which uses them too, or in fp32 and in small
// batches to the decode kernel.
#include "attention_forward.cuh"

// The KV cache of sequence s holds cached[s] rows and has a capacity of cache_len rows.
struct AttentionDecodeArgs {
  const void *q, *k, *v;
  const int *cached;
  const int *slot; // index of each sequence's KV cache; if null, sequence s uses cache s
  const int *pages; // each cache's first row of each page in the pool; if null, the caches are contiguous
  void *k_cache, *v_cache, *out;
  int rows; // new rows, total over all sequences
  int seq_len, cache_len, heads, kv_heads;
  int slots;
  int pool_rows;
  int per_cache; // entries of the page table or, without one, rows
  u32 group; // query heads per KV head
  int across; // 16-byte vectors per row of K, over all KV heads
  u32 prefill; // whether the prefill kernel is launched
  float scale;
};

constexpr int THREADS = 256;
constexpr u32 PAGE = 128;   // rows of a page: a multiple of the keys that any kernel reads at once
constexpr int MIN_RUN = 16; // the shortest run that the prefill kernel takes: the rows of one MMA

__device__ __forceinline__ i64 cached(const AttentionDecodeArgs &a, i64 s) {
  return in_range(a.cached[s], 0x7fffffff);
}

// A Cache maps the positions of one KV cache to rows of K and V.
struct Cache {
  const int *pages;
  u32 first; // its first entry of the page table or, without one, its first row

  __device__ __forceinline__ Cache(const AttentionDecodeArgs &a, int slot) : pages(a.pages), first(slot * a.per_cache) {}
  __device__ __forceinline__ u32 row(u32 position) const {
    return pages ? pages[first + position / PAGE] + position % PAGE : first + position;
  }
};

// CachedBlock is a QueryBlock whose keys and values are in a KV cache.
struct CachedBlock : QueryBlock {
  static __device__ constexpr bool in_cache() { return true; }
  Cache cache;

  __device__ __forceinline__ CachedBlock(const AttentionDecodeArgs &a, int slot, int block, int seq_len)
      : QueryBlock{static_cast<const bf16 *>(a.q), static_cast<const bf16 *>(a.k_cache), static_cast<const bf16 *>(a.v_cache),
                   static_cast<bf16 *>(a.out), nullptr, 0, block, seq_len, a.heads, a.kv_heads, a.scale},
        cache(a, slot) {}
};

// position_of and slot_of locate a new row in the KV caches. The append kernel has already checked the indices.
__device__ __forceinline__ u32 position_of(const AttentionDecodeArgs &a, int row) {
  return u32(a.cached[row / a.seq_len]) + row % a.seq_len;
}
__device__ __forceinline__ int slot_of(const AttentionDecodeArgs &a, int row) {
  return a.slot ? a.slot[row / a.seq_len] : row / a.seq_len;
}

// A Run is the new rows [begin,end), which go to consecutive positions of one KV cache and fit in it. Runs are cut at
// multiples of ROWS, so that one thread block can take a run.
struct Run {
  int begin, end;
};

// run_of returns the run of new row t, which must fit in its cache at `position`. All lanes of the warp must call it.
__device__ __forceinline__ Run run_of(const AttentionDecodeArgs &a, int t, u32 position) {
  const int window = t / ROWS * ROWS, slot = slot_of(a, t);
  int begin = window, end = min(window + ROWS, a.rows);
#pragma unroll 1
  for (int row = window + threadIdx.x % 32; row < end; row += 32) {
    const u32 at = position_of(a, row);
    if (slot_of(a, row) == slot && at == position + (row - t) && at < a.cache_len) continue;
    if (row < t) begin = row + 1;
    else end = row;
  }
  return {__reduce_max_sync(0xffffffffu, begin), __reduce_min_sync(0xffffffffu, end)};
}

// prefill computes one query head of one run per block, with the training kernel's code. A row has the same bits as in
// training on a sequence of one document. The host does not know the runs, so the grid has a block for every MIN_RUN-th
// row: each long run contains such a row, and the block of the first one takes it.
template <int D> __device__ __forceinline__ void prefill(const AttentionDecodeArgs &a) {
  const int t = blockIdx.y * MIN_RUN;
  const u32 position = position_of(a, t);
  if (position >= a.cache_len) return;
  const Run run = run_of(a, t, position);
  if (run.end - run.begin < MIN_RUN || t - run.begin >= MIN_RUN) return;
  const int block = position - (t - run.begin), seq_len = position + (run.end - t);
  const CachedBlock queries(a, slot_of(a, t), block, seq_len);
  forward<D, false>(queries, Rows<m_tiles<D>>(block, seq_len), Ends{}, [&] { return i64(t) - position_of(a, opaque(t)); });
}

// GroupStride locates the queries of a GroupBlock from query `first` on: r·stride is the offset of query first+r.
template <int D> struct GroupStride {
  u32 first, group, heads;
};
template <int D> __device__ __forceinline__ u32 operator*(i64 r, const GroupStride<D> &stride) {
  const u32 query = stride.first + u32(r);
  return (query / stride.group * stride.heads + query % stride.group) * D;
}

// GroupBlock is a CachedBlock for all query heads of KV head blockIdx.x. Query i is head i%group of the run's row
// i/group, and `block` and `seq_len` count such queries.
struct GroupBlock : CachedBlock {
  u32 group;

  __device__ __forceinline__ int kv_head() const { return blockIdx.x; }
  template <int D, typename T> __device__ __forceinline__ T *origin(T *all, i64 first, int) const {
    return all + (first * heads + blockIdx.x * group) * D;
  }
  template <int D> __device__ __forceinline__ GroupStride<D> stride(u32 first) const { return {first, group, u32(heads)}; }
};

// GroupRows is the causal mask of a GroupBlock whose run has the positions [begin,end). row[] holds positions.
template <int M> struct GroupRows : Rows<M> {
  int begin, end;

  __device__ __forceinline__ GroupRows(const GroupBlock &b, int begin, int end) : Rows<M>(b.block, b.seq_len), begin(begin), end(end) {
#pragma unroll
    for (int i = 0; i < 2 * M; i++) this->row[i] = begin + this->row[i] / b.group;
  }
  __device__ __forceinline__ int keys(int) const { return end; }
  __device__ __forceinline__ int end_key(int, int) const { return end; }
  __device__ __forceinline__ bool sees(int, int) const { return this->any; }
  __device__ __forceinline__ bool sees_all(int key, int n) const { return key + n <= begin + 1; }
};

// continues_run reports whether new row t belongs to the run of the row before it.
__device__ __forceinline__ bool continues_run(const AttentionDecodeArgs &a, int t) {
  const u32 position = position_of(a, t);
  return t % ROWS != 0 && position < a.cache_len && slot_of(a, t - 1) == slot_of(a, t) && position_of(a, t - 1) + 1 == position;
}

// attend_group computes one KV head of one short run per block, so it reads that head's cache once for all query heads
// of the GQA group and all of a reply's drafts. It is memory-bound, and a row has the same bits as in prefill. The grid
// has a block for every row, and that of a run's first row takes the run. blockIdx.z divides more than ROWS queries.
template <int D> __device__ __forceinline__ void attend_group(const AttentionDecodeArgs &a) {
  const int t = blockIdx.y, block = blockIdx.z * ROWS;
  if (__syncthreads_or(threadIdx.x == 0 && continues_run(a, t))) return;
  const u32 position = position_of(a, t);
  if (position >= a.cache_len) { // the new row did not fit in the KV cache, so its output is zero
    Vec16 *const to = static_cast<Vec16 *>(a.out) + (i64(t) * a.heads + blockIdx.x * a.group) * (D / 8);
#pragma unroll 1
    for (u32 i = threadIdx.x; block == 0 && i < a.group * (D / 8); i += threads<D>) to[i] = Vec16{};
    return;
  }
  const int length = run_of(a, t, position).end - t, count = length * a.group;
  if (length >= MIN_RUN || block >= count) return;
  const GroupBlock queries{{a, slot_of(a, t), block, count}, a.group};
  forward<D, false>(queries, GroupRows<m_tiles<D>>(queries, position, position + length), Ends{}, [] { return i64(opaque(blockIdx.y)); });
}

// append copies the new keys and values into the KV caches, with one warp per row and 16 bytes per lane. Rows beyond a
// cache's capacity are dropped. Per new row, it reads and writes 2·kv_heads·D elements and computes nothing. It also checks
// the pages that the row will attend to.
__device__ __forceinline__ void append(const AttentionDecodeArgs &a) {
  const int t = (blockIdx.x * THREADS + threadIdx.x) / 32, s = t / a.seq_len;
  if (t >= a.rows) return;
  const i64 position = cached(a, s) + t % a.seq_len;
  const Cache cache(a, a.slot ? in_range(a.slot[s], a.slots) : s);
  if (position >= a.cache_len) return;
#pragma unroll 1
  for (int key = threadIdx.x % 32 * PAGE; a.pages && key <= position; key += 32 * PAGE) {
    in_range(cache.row(key), max(a.pool_rows - min(int(PAGE), a.cache_len - key) + 1, 0));
  }
  __syncwarp();
  const i64 from = i64(t) * a.across, to = i64(cache.row(position)) * a.across;
#pragma unroll 1
  for (int i = threadIdx.x % 32; i < a.across; i += 32) {
    reinterpret_cast<Vec16 *>(a.k_cache)[to + i] = reinterpret_cast<const Vec16 *>(a.k)[from + i];
    reinterpret_cast<Vec16 *>(a.v_cache)[to + i] = reinterpret_cast<const Vec16 *>(a.v)[from + i];
  }
}

// decode computes attention for one new row and one query head per block. A team is the group of lanes that holds one
// row of D elements, 16 bytes per lane; at D=256 in fp32 it is 32 bytes, since a team is at most a warp. Teams take the
// cached rows round-robin, two at a time. Each team runs its own online softmax, and the
// results are merged in order at the end.
//
// Every block reads its KV head's cache, from L2 after the first block of a GQA group and run. That gives a small batch
// more blocks than attend_group would. The cache is not split across blocks, because the operation has no scratch
// memory for partial results.
template <typename T, int D> __device__ __forceinline__ void decode(const AttentionDecodeArgs &a) {
  constexpr int N = D == 256 ? 8 : vec_len<T>, TEAM = D / N, TEAMS = THREADS / TEAM;
  __shared__ float parts[TEAMS][D];
  __shared__ float maxima[TEAMS], sums[TEAMS];
  const int team = threadIdx.x / TEAM, lane = threadIdx.x % TEAM;
  const int head = blockIdx.x % a.heads, kv_head = head / (a.heads / a.kv_heads);
  const int t = blockIdx.x / a.heads, s = t / a.seq_len;
  const i64 rows = cached(a, s) + t % a.seq_len + 1, offset = (i64(t) * a.heads + head) * TEAM;
  const T *const k_cache = static_cast<const T *>(a.k_cache), *const v_cache = static_cast<const T *>(a.v_cache);
  T *const to = static_cast<T *>(a.out);
  float q[N], out[N] = {};
  if (rows > a.cache_len) { // the new row did not fit in the KV cache, so its output is zero
    if (team == 0) store(to, offset + lane, out);
    return;
  }
  if (sizeof(T) == 2 && a.prefill) {
    const Run run = run_of(a, t, rows - 1);
    if (run.end - run.begin >= MIN_RUN) return;
  }
  load(q, static_cast<const T *>(a.q), offset + lane);
  const Cache cache(a, slot_of(a, t));
  const i64 stride = i64(a.kv_heads) * TEAM;
  float row_max = neg_inf(), sum = 0;
  // All teams run the same number of iterations, because the shuffles in group_sum involve the whole warp.
  for (i64 j = team; j - team < rows; j += 2 * TEAMS) {
    float k[2][N] = {}, v[2][N] = {}, score[2] = {};
    const i64 first = i64(cache.row(j - team) + team) * stride + kv_head * TEAM + lane; // an iteration stays within a page
#pragma unroll
    for (int u = 0; u < 2; u++) {
      if (j + u * TEAMS >= rows) continue;
      load(k[u], k_cache, first + u * TEAMS * stride);
      load(v[u], v_cache, first + u * TEAMS * stride);
    }
#pragma unroll
    for (int u = 0; u < 2; u++) {
#pragma unroll
      for (int i = 0; i < N; i++) score[u] += q[i] * k[u][i];
      score[u] = a.scale * group_sum<TEAM>(score[u]);
      // Skip a score that overflowed to −∞: its weight is 0, and exp(−∞ − −∞) would be NaN.
      if (j + u * TEAMS >= rows || score[u] == neg_inf()) continue;
      if (score[u] > row_max) {
        const float rescale = expf(row_max - score[u]);
        sum *= rescale;
#pragma unroll
        for (int i = 0; i < N; i++) out[i] *= rescale;
        row_max = score[u];
      }
      const float e = expf(score[u] - row_max);
      sum += e;
#pragma unroll
      for (int i = 0; i < N; i++) out[i] += e * v[u][i];
    }
  }
#pragma unroll
  for (int i = 0; i < N; i++) parts[team][lane * N + i] = out[i];
  if (lane == 0) {
    maxima[team] = row_max;
    sums[team] = sum;
  }
  __syncthreads();
  if (team != 0) return;
#pragma unroll
  for (int i = 0; i < N; i++) out[i] = 0;
  row_max = maxima[0]; // team 0 always processes at least one cached row
  for (int w = 1; w < TEAMS && w < rows; w++) row_max = fmaxf(row_max, maxima[w]);
  sum = 0;
  for (int w = 0; w < TEAMS && w < rows; w++) {
    const float weight = expf(maxima[w] - row_max);
    sum += weight * sums[w];
#pragma unroll
    for (int i = 0; i < N; i++) out[i] += weight * parts[w][lane * N + i];
  }
#pragma unroll
  for (int i = 0; i < N; i++) out[i] /= sum;
  store(to, offset + lane, out);
}

#define KERNELS(T, NAME)                                                                                   \
  extern "C" __global__ void __launch_bounds__(THREADS, 6)                                                 \
  attention_decode_append_##NAME(const AttentionDecodeArgs a) { append(a); }                               \
  extern "C" __global__ void __launch_bounds__(THREADS, 3)                                                 \
  attention_decode_h64_##NAME(const AttentionDecodeArgs a) { decode<T, 64>(a); }                           \
  extern "C" __global__ void __launch_bounds__(THREADS, 3)                                                 \
  attention_decode_h128_##NAME(const AttentionDecodeArgs a) { decode<T, 128>(a); }                         \
  extern "C" __global__ void __launch_bounds__(THREADS, 3)                                                 \
  attention_decode_h256_##NAME(const AttentionDecodeArgs a) { decode<T, 256>(a); }

KERNELS(float, f32)
KERNELS(bf16, bf16)

#define TENSOR_CORE_KERNELS(D)                                                  \
  extern "C" __global__ void __launch_bounds__(threads<D>, D == 64 ? 2 : 1)     \
  attention_prefill_h##D##_bf16(const AttentionDecodeArgs a) { prefill<D>(a); } \
  extern "C" __global__ void __launch_bounds__(threads<D>, D == 64 ? 2 : 1)     \
  attention_group_h##D##_bf16(const AttentionDecodeArgs a) { attend_group<D>(a); }

TENSOR_CORE_KERNELS(64)
TENSOR_CORE_KERNELS(128)
TENSOR_CORE_KERNELS(256)
