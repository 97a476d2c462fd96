// The bf16 attention forward pass, which training (attention.cu), generation (decode.cu) and bidirectional.cu share.
#pragma once
#include "attention.cuh"

// QueryBlock is one thread block's work: head blockIdx.x of up to ROWS queries, at consecutive positions of a sequence.
struct QueryBlock {
  const bf16 *q, *k, *v;
  bf16 *out;
  float *lse;
  i64 first_key; // position p is row first_key+p of K and V
  int block;     // the first query's position
  int seq_len;   // positions from here on are neither read nor written
  int heads, kv_heads;
  float scale;
  static __device__ constexpr bool in_cache() { return false; } // if true, position p is instead row cache.row(p); see decode.cu

  __device__ __forceinline__ int kv_head() const { return int(blockIdx.x) / (heads / kv_heads); }
  // Query p+r begins at origin(Q or Out, first_query(), p) + r·stride(p).
  template <int D, typename T> __device__ __forceinline__ T *origin(T *all, i64 first, int p) const {
    return all + (first + p) * (heads * D) + int(blockIdx.x) * D;
  }
  template <int D> __device__ __forceinline__ int stride(int) const { return heads * D; }
};

// forward computes attention for 128 queries of one head per block, 16·M per warp. It iterates over key tiles, from
// the block's earliest start to its last query. Q is loaded through the second stage and stays in registers.
//
// FLOPs: two GEMMs, 4·D per computed score; a head has SeqLen²/2 scores plus the masked halves of diagonal tiles.
// Traffic: Q, Out and LSE once; K and V once per block, from L2 after a GQA group's first block. At 128 FLOPs per byte,
// an L4's 121 TFLOP/s need under 1 TB/s from L2; 64 queries per block would double that. So tensor cores or shared
// memory are the limit, provided that they hide the other instructions (about four per MMA at D=128).
//
// The scaled row maximum is rounded once, so its error affects all exponentials of the row equally. If a tile leaves
// the maximum unchanged, it rounds to the same value and the online softmax rescales by exactly 1.
//
// Resources: 32, 64 or 96 KB of shared memory and up to 255 registers. An SM runs two blocks of 4 warps at D=64, and
// otherwise one of 8 warps. Q and the output accumulators take 96 registers, or 192 at D=256.
//
// Position p is row first_query()+p of Q, Out and LSE. It is a function, so that its value needs no register in the loop.
// LSE says whether a.lse is written. With OPTIONAL_LSE, it may be null.
template <int D, bool LSE, bool OPTIONAL_LSE = false, typename Q, typename R, typename F>
__device__ __forceinline__ void forward(const Q &a, const R &rows, const Ends &ends, F first_query) {
  constexpr int M = m_tiles<D>, KEYS = forward_tile<D>, BYTES = tile_bytes<D, KEYS>;
  extern __shared__ __align__(1024) uint4 shared[];
  const u32 stages = shared_address(shared);
  const int lane = threadIdx.x % 32, warp = threadIdx.x / 32;
  const int head = blockIdx.x, block = a.block;
  const int kv_stride = a.kv_heads * D;
  const bf16 *k = a.k + a.first_key * kv_stride + a.kv_head() * D;
  const bf16 *v = a.v + a.first_key * kv_stride + a.kv_head() * D;

  auto fetch = [&](int stage, int tile) {
    i64 at = i64(tile) * KEYS * kv_stride;
    if constexpr (Q::in_cache()) at = i64(a.cache.row(tile * KEYS)) * kv_stride;
    u32 to = stages + stage * 2 * BYTES;
    copy_tile<D, KEYS>(to, k + at, kv_stride, rows.keys(a.seq_len) - tile * KEYS);
    copy_tile<D, KEYS>(to + BYTES, v + at, kv_stride, rows.keys(a.seq_len) - tile * KEYS);
    cp_async_commit();
  };
  int tile = rows.from / KEYS, stage = 0;
  const int last = (rows.end_key(block, a.seq_len) - 1) / KEYS;
  copy_tile<D, ROWS>(stages + 2 * BYTES, a.template origin<D>(a.q, first_query(), block), a.template stride<D>(block),
                     a.seq_len - block);
  cp_async_commit();
  fetch(0, tile);
  cp_async_wait<1>();
  __syncthreads();
  u32 q[D / 16][M][4];
#pragma unroll
  for (int i = 0; i < D / 16; i++) {
#pragma unroll
    for (int m = 0; m < M; m++) load_a<D>(q[i][m], stages + 2 * BYTES + lane_offset_a<D>(), (warp * M + m) * 16, i);
  }

  float out[M][D / 8][4] = {}, row_max[2 * M], sum[2 * M] = {};
#pragma unroll
  for (int i = 0; i < 2 * M; i++) row_max[i] = neg_inf();
  const float scale = a.scale * LOG2E;
  for (; tile <= last; stage ^= 1) {
    const int key = tile * KEYS;
    tile = ends.next_tile<KEYS>(tile + 1, block);
    cp_async_wait<0>();
    __syncthreads();
    if (tile <= last) fetch(stage ^ 1, tile);
    if (!rows.sees(key, KEYS) || !ends.any_visible<KEYS>(key, rows.first)) continue;
    const u32 tiles = stages + stage * 2 * BYTES;
    const u32 keys = tiles + lane_offset_b<D>(), values = tiles + BYTES + lane_offset_a<D>();

    float p[M][KEYS / 8][4] = {};
#pragma unroll
    for (int i = 0; i < D / 16; i++) {
#pragma unroll
      for (int n = 0; n < KEYS / 16; n++) {
        u32 b[4];
        load_b<D>(b, keys, 16 * n, i);
#pragma unroll
        for (int m = 0; m < M; m++) {
          mma(p[m][2 * n], q[i][m], b[0], b[1]);
          mma(p[m][2 * n + 1], q[i][m], b[2], b[3]);
        }
      }
    }
    ends.mask(p, key, rows.first);
    if (!rows.sees_all(key, KEYS)) {
#pragma unroll
      for (int i = 0; i < 2 * M; i++) {
#pragma unroll
        for (int n = 0; n < KEYS / 8; n++) {
#pragma unroll
          for (int e = 0; e < 2; e++) {
            if (rows.hides(i, key + 8 * n + lane % 4 * 2 + e)) p[i / 2][n][i % 2 * 2 + e] = neg_inf();
          }
        }
      }
    }
#pragma unroll
    for (int i = 0; i < 2 * M; i++) {
      const int m = i / 2, h = i % 2 * 2;
      float new_max = row_max[i];
#pragma unroll
      for (int n = 0; n < KEYS / 8; n++) new_max = fmaxf(new_max, fmaxf(p[m][n][h], p[m][n][h + 1]));
      new_max = fmaxf(new_max, __shfl_xor_sync(0xffffffffu, new_max, 1));
      new_max = fmaxf(new_max, __shfl_xor_sync(0xffffffffu, new_max, 2));
      // __fmul_rn stops the compiler from fusing these multiplications with the subtraction below. While all of a row's
      // keys are masked, its maximum is −∞, so subtract 0 instead.
      const float old_scaled = __fmul_rn(row_max[i], scale), new_scaled = __fmul_rn(new_max, scale);
      const float offset = new_scaled == neg_inf() ? 0.0f : new_scaled;
      const float rescale = exp2_approx(old_scaled - offset);
      row_max[i] = new_max;
      sum[i] *= rescale;
#pragma unroll
      for (int n = 0; n < D / 8; n++) {
        out[m][n][h] *= rescale;
        out[m][n][h + 1] *= rescale;
      }
#pragma unroll
      for (int n = 0; n < KEYS / 8; n++) {
        p[m][n][h] = exp2_approx(fmaf(p[m][n][h], scale, -offset));
        p[m][n][h + 1] = exp2_approx(fmaf(p[m][n][h + 1], scale, -offset));
        sum[i] += p[m][n][h] + p[m][n][h + 1];
      }
    }
#pragma unroll
    for (int n = 0; n < KEYS / 16; n++) {
      u32 x[M][4];
#pragma unroll
      for (int m = 0; m < M; m++) to_a_fragment(x[m], p[m][2 * n], p[m][2 * n + 1]);
      mma_tile<D, M>(out, x, values, 16 * n);
    }
  }

  const i64 first = first_query();
#pragma unroll
  for (int i = 0; i < 2 * M; i++) {
    sum[i] += __shfl_xor_sync(0xffffffffu, sum[i], 1);
    sum[i] += __shfl_xor_sync(0xffffffffu, sum[i], 2);
    if (LSE && (!OPTIONAL_LSE || a.lse != nullptr) && lane % 4 == 0 && rows.row[i] < a.seq_len) {
      a.lse[(first + rows.row[i]) * a.heads + head] = fmaf(row_max[i], a.scale, logf(sum[i]));
    }
  }
  __syncthreads(); // all warps must finish reading the tiles before write_rows reuses their memory
#pragma unroll
  for (int m = 0; m < M; m++) {
    const int row = rows.first + 16 * m;
    write_rows<D>(a.template origin<D>(a.out, first, row), a.template stride<D>(row), a.seq_len - row, out[m], 1 / sum[2 * m],
                  1 / sum[2 * m + 1], shared + (warp * M + m) * (16 * D / 8));
  }
}
