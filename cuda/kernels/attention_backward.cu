// Backward pass of causal attention in bf16. attention_backward.cuh has the code that bidirectional attention shares.
#include "attention_backward.cuh"

// Arguments of the attention backward kernels, here and in attention_f32.cu.
struct AttentionBackwardArgs {
  const bf16 *q, *k, *v;
  const int *start;
  const int *end; // null if there is no tree mask
  const bf16 *out;
  const float *lse;
  const bf16 *dout;
  float *d;
  float *sums; // fp32 partial sums of DK and DV for each part; null if parts is 1
  bf16 *dq, *dk, *dv;
  i64 rows; // total over all sequences
  int seq_len, heads, kv_heads;
  int parts, per; // each KV head's query heads are split into `parts` parts of up to `per` heads
  float scale;
};

constexpr int SUM_THREADS = 256;

// mma_rows computes the 16×16 dot products of 16 rows of one tile with the first 16 rows of another. `left` includes
// lane_offset_a, and `right` lane_offset_b.
template <int D> __device__ __forceinline__ void mma_rows(float (&sum)[2][4], u32 left, u32 right) {
#pragma unroll
  for (int i = 0; i < D / 16; i++) {
    u32 x[4], b[4];
    load_a<D>(x, left, 0, i);
    load_b<D>(b, right, 0, i);
    mma(sum[0], x, b[0], b[1]);
    mma(sum[1], x, b[2], b[3]);
  }
}

// At D=256 the accumulators of DK and DV would take all 256 registers of a lane. So warps 0 to 3 compute DK, and warps 4
// to 7 DV, for 16 keys each; an SM's four schedulers then get one warp of each kind. Both compute the scores, which
// makes five GEMMs, 10·D FLOPs per score. Blocks, parts and traffic are those of the general kernel.
//
// Resources: 96.25 KB of shared memory, for K, V and two stages of 16 queries. An SM runs one block of 8 warps.
template <> __device__ __forceinline__ void backward_kv<256, true>(const AttentionBackwardArgs &a) {
  constexpr int D = 256, QUERIES = backward_tile<D>, BYTES = tile_bytes<D, QUERIES>;
  extern __shared__ __align__(1024) uint4 shared[];
  const u32 keys = shared_address(shared), values = keys + tile_bytes<D>, stages = values + tile_bytes<D>;
  float *const row_stats = reinterpret_cast<float *>(shared) + (2 * tile_bytes<D> + 4 * BYTES) / 4; // LSE and D of both stages
  const int lane = threadIdx.x % 32, warp = threadIdx.x / 32;
  const bool is_dv = warp >= 4;
  const int group = a.heads / a.kv_heads, block = blockIdx.z * TILE;
  const int kv_head = blockIdx.x / a.parts, part = blockIdx.x % a.parts, first_head = kv_head * group + part * a.per;
  const int end_head = min(first_head + a.per, (kv_head + 1) * group);
  const int first = blockIdx.y * a.seq_len, q_stride = a.heads * D, kv_stride = a.kv_heads * D;
  copy_tile<D, TILE>(keys, a.k + i64(first + block) * kv_stride + kv_head * D, kv_stride, a.seq_len - block);
  copy_tile<D, TILE>(values, a.v + i64(first + block) * kv_stride + kv_head * D, kv_stride, a.seq_len - block);

  auto fetch = [&](int stage, int head, int query) {
    const int row = first + query, present = a.seq_len - query;
    const u32 to = stages + stage * 2 * BYTES;
    copy_tile<D, QUERIES>(to, a.q + i64(row) * q_stride + head * D, q_stride, present);
    copy_tile<D, QUERIES>(to + BYTES, a.dout + i64(row) * q_stride + head * D, q_stride, present);
    if (warp == 0) {
      const int r = lane % QUERIES;
      const i64 at = i64(row + (r < present ? r : 0)) * a.heads + head;
      cp_async_4(shared_address(row_stats + stage * 2 * QUERIES + lane), (lane < QUERIES ? a.lse : a.d) + at, r < present);
    }
    cp_async_commit();
  };

  // next() iterates over the query heads in order, and within each over the query tiles that attend to this block's
  // keys. It scans 32 tiles at a time into a bit mask, one per lane. Its initial state is past the last query of head
  // first_head−1.
  const Ends ends{a.end, first, a.seq_len};
  const int limit = -warp_min(-ends.checked_max<TILE>(block)); // no query from `limit` on attends to these keys
  int head = first_head - 1, base = limit, next_query = limit;
  u32 bits = 0;
  auto next = [&]() { // advances `head` and `next_query`; returns false when no tile is left
    while (bits == 0) {
      base += 32 * QUERIES;
      if (base >= limit) {
        base = block;
        if (++head == end_head) return false;
      }
      bool attends = false;
#pragma unroll
      for (int i = 0; i < QUERIES; i++) {
        const int r = base + lane * QUERIES + i;
        attends |= r < limit && a.start[first + r] < block + TILE;
      }
      bits = __ballot_sync(0xffffffffu, attends);
    }
    next_query = base + (__ffs(bits) - 1) * QUERIES;
    bits &= bits - 1;
    return true;
  };

  float sum[1][D / 8][4] = {}; // DK or DV
  const float scale = a.scale * LOG2E;
  const int row = warp % 4 * 16, key = block + row + lane / 4; // this lane holds `key` and key+8
  const u32 own = keys + lane_offset_a<D>() + row * (2 * D);
  int key_end[2] = {a.seq_len, a.seq_len};
  if (a.end != nullptr) key_end[0] = ends.of(key), key_end[1] = ends.of(key + 8);
  for (int stage = 1;; stage ^= 1) { // the first iteration only prefetches the first query tile
    const int query = next_query;
    cp_async_wait<0>();
    __syncthreads();
    const bool more = next();
    if (more) fetch(stage ^ 1, head, next_query);
    if (query < limit && query >= block + row) {
      const u32 queries = stages + stage * 2 * BYTES, douts = queries + BYTES;
      const float *lse = row_stats + stage * 2 * QUERIES, *d = lse + QUERIES;
      float p[2][4] = {};
      mma_rows<D>(p, own, queries + lane_offset_b<D>());
#pragma unroll
      for (int j = 0; j < 4; j++) { // the 4 queries in this lane's accumulators
        const int column = j / 2 * 8 + lane % 4 * 2 + j % 2, q = query + column;
        const int from = a.start[first + min(q, a.seq_len - 1)];
        const float offset = lse[column] * LOG2E;
#pragma unroll
        for (int i = 0; i < 2; i++) {
          float &x = p[j / 2][2 * i + j % 2];
          x = from <= key + 8 * i && key + 8 * i <= q && q < key_end[i] ? exp2_approx(fmaf(x, scale, -offset)) : 0.0f;
        }
      }
      if (!is_dv) { // turn the probabilities into the scores' gradients
        float dp[2][4] = {};
        mma_rows<D>(dp, own + tile_bytes<D>, douts + lane_offset_b<D>());
#pragma unroll
        for (int j = 0; j < 8; j++) p[j / 4][j % 4] *= dp[j / 4][j % 4] - d[j / 4 * 8 + lane % 4 * 2 + j % 2];
      }
      u32 x[1][4];
      to_a_fragment(x[0], p[0], p[1]);
      mma_tile<D, 1>(sum, x, (is_dv ? douts : queries) + lane_offset_a<D>(), 0);
    }
    if (!more) break;
  }

  const i64 to = i64(first + block + row) * kv_stride + kv_head * D;
  const int present = a.seq_len - block - row;
  if (a.sums != nullptr) {
    write_sums<D>(a.sums + (part * 2 + is_dv) * (a.rows * kv_stride) + to, kv_stride, present, sum);
    return;
  }
  __syncthreads(); // all warps must finish reading the tiles before write_rows reuses their memory
  const float last_scale = is_dv ? 1.0f : a.scale;
  write_rows<D>((is_dv ? a.dv : a.dk) + to, kv_stride, present, sum[0], last_scale, last_scale, shared + warp * (16 * D / 8));
}

// backward_sum adds the partial sums of DK or DV in part order, four elements per thread. It is memory-bound: per
// element it reads 4 bytes of each part, possibly from L2, and writes 2 bytes.
template <int D> __device__ __forceinline__ void backward_sum(const AttentionBackwardArgs &a) {
  const i64 n = a.rows * a.kv_heads * (D / 4), i = i64(blockIdx.x) * SUM_THREADS + threadIdx.x;
  if (i >= n) return;
  float sum[4] = {};
#pragma unroll 4
  for (int part = 0; part < a.parts; part++) {
    float x[4];
    load(x, a.sums, (part * 2 + i64(blockIdx.y)) * n + i);
#pragma unroll
    for (int k = 0; k < 4; k++) sum[k] += x[k];
  }
  const float scale = blockIdx.y == 0 ? a.scale : 1.0f;
#pragma unroll
  for (int k = 0; k < 4; k++) sum[k] *= scale;
  store(blockIdx.y == 0 ? a.dk : a.dv, i, sum);
}

#define KERNELS(D)                                                                                         \
  extern "C" __global__ void __launch_bounds__(D_THREADS, 6)                                               \
  attention_backward_d_h##D##_bf16(const AttentionBackwardArgs a) { backward_d<D>(a); }                    \
  extern "C" __global__ void __launch_bounds__(threads<D>, D == 64 ? 2 : 1)                                \
  attention_backward_q_h##D##_bf16(const AttentionBackwardArgs a) { backward_q<D, true>(a); }              \
  extern "C" __global__ void __launch_bounds__(threads<D>, D == 64 ? 2 : 1)                                \
  attention_backward_kv_h##D##_bf16(const AttentionBackwardArgs a) { backward_kv<D, true>(a); }            \
  extern "C" __global__ void __launch_bounds__(SUM_THREADS, 6)                                             \
  attention_backward_sum_h##D##_bf16(const AttentionBackwardArgs a) { backward_sum<D>(a); }

KERNELS(64)
KERNELS(128)
KERNELS(256)
