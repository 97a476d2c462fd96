// Backward pass of attention in bf16, in three steps: D, then DK and DV, then DQ. attention.cuh describes the design.
//
// The arguments A have the fields of AttentionBackwardArgs. If CAUSAL is false, their member `mask` is a KeyMask of
// bidirectional.cu, which replaces causality, documents and the tree mask.
#pragma once
#include "attention.cuh"

constexpr int D_THREADS = 256;

// backward_d computes d = Σ DOut·Out for each row and head, with D/8 lanes each. It is memory-bound: 4·D bytes and 2·D
// FLOPs per row and head.
template <int D, typename A> __device__ __forceinline__ void backward_d(const A &a) {
  constexpr int ACROSS = D / 8;
  const i64 n = a.rows * a.heads, i = (i64(blockIdx.x) * D_THREADS + threadIdx.x) / ACROSS;
  float sum = 0, x[8], y[8];
  if (i < n) {
    load(x, a.out, i * ACROSS + threadIdx.x % ACROSS);
    load(y, a.dout, i * ACROSS + threadIdx.x % ACROSS);
#pragma unroll
    for (int j = 0; j < 8; j++) sum += x[j] * y[j];
  }
  sum = group_sum<ACROSS>(sum);
  if (i < n && threadIdx.x % ACROSS == 0) a.d[i] = sum;
}

// write_sums writes the first `present` of a warp's 16·M accumulator rows in fp32. Four lanes store eight consecutive
// floats, which fills a 32-byte sector.
template <int D, int M>
__device__ __forceinline__ void write_sums(float *to, int stride, int present, const float (&x)[M][D / 8][4]) {
  const int lane = threadIdx.x % 32;
#pragma unroll
  for (int m = 0; m < M; m++) {
#pragma unroll
    for (int e = 0; e < 4; e += 2) {
      const int r = 16 * m + lane / 4 + 4 * e;
      if (r >= present) continue;
#pragma unroll
      for (int n = 0; n < D / 8; n++) {
        const float two[2] = {x[m][n][e], x[m][n][e + 1]};
        store(to + i64(r) * stride + 8 * n, lane % 4, two);
      }
    }
  }
}

// backward_kv computes DK and DV for 64 keys of one KV head per block. It iterates over that head's query heads in
// order, and over each 64-query tile that may attend to these keys. A warp takes 16·M keys and half of each query tile;
// the two halves' sums are added at the end, in order. Blocks of 128 keys would leave half of an L4 idle, because a
// 1.5B model has only two KV heads.
//
// If there would still be few blocks, device.AttentionParts splits the query heads into parts. Each block then handles
// one part and writes fp32 partial sums, which backward_sum adds.
//
// Scores are computed transposed (keys × queries), so they directly form the A fragments of DV += Pᵀ·DOut and DK +=
// DSᵀ·Q. FLOPs: four GEMMs, 8·D per score. The DQ kernel brings the total to seven GEMMs; five would suffice if one
// kernel accumulated DQ with atomics, in nondeterministic order. Traffic: K, V, DK and DV once; with parts, K and V
// once per part, plus 8 bytes per part and element of DK and DV. Q and DOut are read once per block, from L2, at 128
// FLOPs per byte.
//
// Resources: 768·D + 1024 bytes of shared memory (49 or 97 KB). K and V stay there and are reread for each query tile,
// because the accumulators alone take M·D registers per lane. With the 1 KB reserved per block, two D=64 blocks fill
// the 100 KB of an L4's SM exactly, so start[] is read from L1. With up to 255 registers, an SM runs two blocks of 4
// warps at D=64, or one of 8 warps at D=128.
template <int D, bool CAUSAL, typename A> __device__ __forceinline__ void backward_kv(const A &a) {
  constexpr int M = m_tiles<D>, HALF = threads<D> / 2; // threads that work on the same half of a query tile
  extern __shared__ __align__(1024) uint4 shared[];
  const u32 keys = shared_address(shared), values = keys + tile_bytes<D>, stages = values + tile_bytes<D>;
  float *const row_stats = reinterpret_cast<float *>(shared) + 6 * tile_bytes<D> / 4; // LSE and D of both stages
  const int lane = threadIdx.x % 32, warp = threadIdx.x / 32, half = threadIdx.x / HALF;
  const int group = a.heads / a.kv_heads, block = blockIdx.z * TILE;
  const int kv_head = blockIdx.x / a.parts, first_head = kv_head * group + blockIdx.x % a.parts * a.per;
  const int end_head = min(first_head + a.per, (kv_head + 1) * group);
  const int first = CAUSAL ? blockIdx.y * a.seq_len : 0, q_stride = a.heads * D, kv_stride = a.kv_heads * D;
  int key_count = a.seq_len;
  if constexpr (!CAUSAL) key_count = a.mask.length;
  copy_tile<D, TILE>(keys, a.k + i64(first + block) * kv_stride + kv_head * D, kv_stride, key_count - block);
  copy_tile<D, TILE>(values, a.v + i64(first + block) * kv_stride + kv_head * D, kv_stride, key_count - block);
  if (!CAUSAL) cp_async_commit(); // a block of padding fetches no queries, which would commit these copies

  auto fetch = [&](int stage, int head, int tile) {
    const int row = first + tile * TILE;
    const int present = a.seq_len - tile * TILE;
    const u32 to = stages + stage * 2 * tile_bytes<D>;
    copy_tile<D, TILE>(to, a.q + i64(row) * q_stride + head * D, q_stride, present);
    copy_tile<D, TILE>(to + tile_bytes<D>, a.dout + i64(row) * q_stride + head * D, q_stride, present);
    const int stat = threadIdx.x / TILE, r = threadIdx.x % TILE;
    if (stat < 2) {
      const i64 at = i64(row + (r < present ? r : 0)) * a.heads + head;
      cp_async_4(shared_address(row_stats + (stage * 2 + stat) * TILE + r), (stat == 0 ? a.lse : a.d) + at, r < present);
    }
    cp_async_commit();
  };

  // next() iterates over the query heads in order, and within each over the query tiles that attend to this block's
  // keys. It scans 32 tiles at a time into a bit mask, with the loads of four tiles in flight. Its initial state is
  // just past the last tile of head first_head−1.
  const Ends ends{CAUSAL ? a.end : nullptr, first, a.seq_len};
  int first_tile = 0, limit; // no query before that tile, or from `limit` on, attends to these keys
  if constexpr (CAUSAL) {
    limit = -warp_min(-ends.checked_max<TILE>(block));
  } else {
    first_tile = a.mask.viewers(block, TILE).begin / TILE;
    limit = a.mask.viewers(block, TILE).end;
  }
  const int last_tile = (limit - 1) / TILE;
  int head = first_head - 1, base = last_tile, tile = last_tile + 1;
  u32 bits = 0;
  auto next = [&]() { // advances `head` and `tile`; returns false when no tile is left
    while (bits == 0) {
      base += 32;
      if (base > last_tile) {
        base = block / TILE;
        if (++head == end_head) return false;
      }
#pragma unroll 1
      for (int b = 0; b < 32 && base + b <= last_tile; b += 4) {
#pragma unroll
        for (int i = 0; i < 4; i++) {
          const int r = (base + b + i) * TILE + lane;
          const bool one = r < limit && a.start[first + r] < block + TILE;
          const bool other = r + 32 < limit && a.start[first + r + 32] < block + TILE;
          bits |= u32(__any_sync(0xffffffffu, one || other) != 0) << (b + i);
        }
      }
    }
    const int b = __ffs(bits) - 1;
    bits &= bits - 1;
    tile = base + b;
    return true;
  };
  auto next_consecutive = [&]() { // replaces next() for a KeyMask, which has one head and no gaps between tiles
    head = first_head;
    tile = tile > last_tile ? first_tile : tile + 1;
    return tile * TILE < limit;
  };

  float dk[M][D / 8][4] = {}, dv[M][D / 8][4] = {};
  const float scale = a.scale * LOG2E;
  const int row = warp % (HALF / 32) * (16 * M); // offset of the warp's first key within the key tile
  for (int stage = 1;; stage ^= 1) { // the first iteration only prefetches the first query tile
    const int query = tile * TILE + half * 32; // the warp's first query
    cp_async_wait<0>();
    __syncthreads();
    const bool more = CAUSAL ? next() : next_consecutive();
    if (more) fetch(stage ^ 1, head, tile);
    bool in_window = false;
    if constexpr (!CAUSAL) in_window = a.mask.viewers(block + row, 16 * M).overlaps(query, 32);
    if (CAUSAL ? query < limit && query + 31 >= block + row : in_window) {
      const u32 tiles = stages + stage * 2 * tile_bytes<D>;
      const u32 queries = tiles + lane_offset_b<D>(), query_rows = tiles + lane_offset_a<D>();
      const u32 own = opaque(keys + lane_offset_a<D>() + row * (2 * D));
      const float *lse = row_stats + stage * 2 * TILE + half * 32, *d = lse + TILE;
      float p[M][4][4] = {}, ds[M][4][4] = {};
#pragma unroll
      for (int i = 0; i < D / 16; i++) {
        u32 x[M][4];
#pragma unroll
        for (int m = 0; m < M; m++) load_a<D>(x[m], own, 16 * m, i);
#pragma unroll
        for (int n = 0; n < 2; n++) {
          u32 b[4];
          load_b<D>(b, queries, half * 32 + 16 * n, i);
#pragma unroll
          for (int m = 0; m < M; m++) {
            mma(p[m][2 * n], x[m], b[0], b[1]);
            mma(p[m][2 * n + 1], x[m], b[2], b[3]);
          }
        }
      }
      u32 visible = 0; // one bit per score of this lane, set if the score is not masked
      if constexpr (CAUSAL) {
#pragma unroll
        for (int j = 0; j < 8; j++) { // the 8 queries in this lane's accumulators
          const int q = query + j / 2 * 8 + lane % 4 * 2 + j % 2, from = q < a.seq_len ? a.start[first + q] : a.seq_len;
#pragma unroll
          for (int i = 0; i < 2 * M; i++) { // the 2·M keys in this lane's accumulators
            const int key = block + row + lane / 4 + 8 * i;
            if (from <= key && key <= q) visible |= 1u << (8 * i + j);
          }
        }
      } else {
#pragma unroll
        for (int i = 0; i < 2 * M; i++) {
          const auto viewers = a.mask.viewers(block + row + lane / 4 + 8 * i, 1);
#pragma unroll
          for (int j = 0; j < 8; j++) {
            if (viewers.contains(query + j / 2 * 8 + lane % 4 * 2 + j % 2)) visible |= 1u << (8 * i + j);
          }
        }
      }
      if (CAUSAL && a.end != nullptr) {
#pragma unroll
        for (int i = 0; i < 2 * M; i++) {
          const int rows_left = ends.of(block + row + lane / 4 + 8 * i) - (query + lane % 4 * 2);
#pragma unroll
          for (int j = 0; j < 8; j++) {
            if (rows_left <= j / 2 * 8 + j % 2) visible &= ~(1u << (8 * i + j));
          }
        }
      }
#pragma unroll
      for (int n = 0; n < 4; n++) {
#pragma unroll
        for (int e = 0; e < 2; e++) {
          const float offset = lse[8 * n + lane % 4 * 2 + e] * LOG2E;
#pragma unroll
          for (int i = 0; i < 2 * M; i++) {
            float &x = p[i / 2][n][i % 2 * 2 + e];
            x = visible >> (8 * i + 2 * n + e) & 1 ? exp2_approx(fmaf(x, scale, -offset)) : 0.0f;
          }
        }
      }
#pragma unroll
      for (int n = 0; n < 2; n++) {
        u32 x[M][4];
#pragma unroll
        for (int m = 0; m < M; m++) to_a_fragment(x[m], p[m][2 * n], p[m][2 * n + 1]);
        mma_tile<D, M>(dv, x, query_rows + tile_bytes<D>, half * 32 + 16 * n);
      }
#pragma unroll 2 // unrolling by four would spill registers
      for (int i = 0; i < D / 16; i++) {
        u32 x[M][4];
#pragma unroll
        for (int m = 0; m < M; m++) load_a<D>(x[m], own + tile_bytes<D>, 16 * m, i);
#pragma unroll
        for (int n = 0; n < 2; n++) {
          u32 b[4];
          load_b<D>(b, queries + tile_bytes<D>, half * 32 + 16 * n, i);
#pragma unroll
          for (int m = 0; m < M; m++) {
            mma(ds[m][2 * n], x[m], b[0], b[1]);
            mma(ds[m][2 * n + 1], x[m], b[2], b[3]);
          }
        }
      }
#pragma unroll
      for (int n = 0; n < 4; n++) {
#pragma unroll
        for (int e = 0; e < 2; e++) {
          const float offset = d[8 * n + lane % 4 * 2 + e];
#pragma unroll
          for (int i = 0; i < 2 * M; i++) {
            float &x = ds[i / 2][n][i % 2 * 2 + e];
            x = p[i / 2][n][i % 2 * 2 + e] * (x - offset);
          }
        }
      }
#pragma unroll
      for (int n = 0; n < 2; n++) {
        u32 x[M][4];
#pragma unroll
        for (int m = 0; m < M; m++) to_a_fragment(x[m], ds[m][2 * n], ds[m][2 * n + 1]);
        mma_tile<D, M>(dk, x, query_rows, half * 32 + 16 * n);
      }
    }
    if (!more) break;
  }

  // The block's halves exchange partial sums through shared memory: the first finishes DK, and the second DV.
  float *const sums = reinterpret_cast<float *>(shared);
  const int thread = threadIdx.x % HALF;
  __syncthreads();
#pragma unroll
  for (int m = 0; m < M; m++) {
#pragma unroll
    for (int n = 0; n < D / 8; n++) {
#pragma unroll
      for (int e = 0; e < 4; e++) {
        sums[(((half * M + m) * (D / 8) + n) * 4 + e) * HALF + thread] = half ? dk[m][n][e] : dv[m][n][e];
      }
    }
  }
  __syncthreads();
#pragma unroll
  for (int m = 0; m < M; m++) {
#pragma unroll
    for (int n = 0; n < D / 8; n++) {
#pragma unroll
      for (int e = 0; e < 4; e++) {
        const float other = sums[((((1 - half) * M + m) * (D / 8) + n) * 4 + e) * HALF + thread];
        dk[m][n][e] = half ? other + dv[m][n][e] : dk[m][n][e] + other;
      }
    }
  }
  const u32 of = opaque(blockIdx.x); // reread blockIdx.x rather than keep it in a register through the loop
  const i64 to = i64(first + block + row) * kv_stride + of / a.parts * D;
  const int present = a.seq_len - block - row;
  if (a.sums != nullptr) {
    write_sums<D>(a.sums + (of % a.parts * 2 + half) * (a.rows * kv_stride) + to, kv_stride, present, dk);
    return;
  }
  const float last_scale = half ? 1.0f : a.scale;
#pragma unroll
  for (int m = 0; m < M; m++) {
    write_rows<D>((half ? a.dv : a.dk) + to + i64(16 * m) * kv_stride, kv_stride, present - 16 * m, dk[m], last_scale, last_scale,
                  shared + 4 * tile_bytes<D> / 16 + (warp * M + m) * (16 * D / 8));
  }
}

// query_mask returns the mask of a warp's queries.
template <int M, bool CAUSAL, typename A> __device__ __forceinline__ auto query_mask(const A &a, i64 first, int block) {
  if constexpr (CAUSAL) return Rows<M>(a.start + first, block, a.seq_len);
  else return a.mask.template query_mask<M>(block);
}

// backward_q computes DQ with the forward kernel's blocks. Up to D=128 it keeps both Q and DOut in registers, and to
// make room processes half a key tile at a time. At D=256 DOut stays in shared memory, behind the two stages. FLOPs:
// three GEMMs, 6·D per score. Traffic: as in the forward kernel, plus DOut, DQ, LSE and D once.
//
// Resources: 32, 64 or 96 KB of shared memory and up to 255 registers. An SM runs two blocks of 4 warps at D=64, and
// otherwise one of 8 warps.
template <int D, bool CAUSAL, typename A> __device__ __forceinline__ void backward_q(const A &a) {
  constexpr int M = m_tiles<D>, KEYS = backward_tile<D>, BYTES = tile_bytes<D, KEYS>;
  constexpr int STEP = KEYS < 32 ? KEYS : 32; // keys whose scores are in registers at once
  constexpr bool SHARED_DOUT = D == 256;
  extern __shared__ __align__(1024) uint4 shared[];
  const u32 stages = shared_address(shared), dout_tile = stages + (SHARED_DOUT ? 4 : 2) * BYTES;
  const int lane = threadIdx.x % 32, warp = threadIdx.x / 32;
  const int head = blockIdx.x, block = (gridDim.z - 1 - blockIdx.z) * ROWS; // blocks with most keys first
  const i64 first = CAUSAL ? i64(blockIdx.y) * a.seq_len : 0;
  const int q_stride = a.heads * D, kv_stride = a.kv_heads * D;
  const bf16 *k = a.k + first * kv_stride + head / (a.heads / a.kv_heads) * D;
  const bf16 *v = a.v + first * kv_stride + head / (a.heads / a.kv_heads) * D;
  const i64 at = (first + block) * q_stride + head * D;
  copy_tile<D, ROWS>(stages, a.q + at, q_stride, a.seq_len - block);
  if (!SHARED_DOUT) copy_tile<D, ROWS>(dout_tile, a.dout + at, q_stride, a.seq_len - block);
  cp_async_commit();
  const auto rows = query_mask<M, CAUSAL>(a, first, block);
  const Ends ends{CAUSAL ? a.end : nullptr, int(first), a.seq_len};
  float lse[2 * M], d[2 * M];
#pragma unroll
  for (int i = 0; i < 2 * M; i++) {
    const i64 at = (first + min(rows.row[i], a.seq_len - 1)) * a.heads + head;
    lse[i] = a.lse[at] * LOG2E;
    d[i] = a.d[at];
  }
  cp_async_wait<0>();
  __syncthreads();
  u32 q[D / 16][M][4], dout[D / 16][M][4];
#pragma unroll
  for (int i = 0; i < D / 16; i++) {
#pragma unroll
    for (int m = 0; m < M; m++) {
      load_a<D>(q[i][m], stages + lane_offset_a<D>(), (warp * M + m) * 16, i);
      if (!SHARED_DOUT) load_a<D>(dout[i][m], dout_tile + lane_offset_a<D>(), (warp * M + m) * 16, i);
    }
  }
  __syncthreads();
  if (SHARED_DOUT) copy_tile<D, ROWS>(dout_tile, a.dout + at, q_stride, a.seq_len - block); // overwrites part of Q's tile

  auto fetch = [&](int stage, int tile) {
    i64 at = i64(tile) * KEYS * kv_stride;
    u32 to = stages + stage * 2 * BYTES;
    copy_tile<D, KEYS>(to, k + at, kv_stride, rows.keys(a.seq_len) - tile * KEYS);
    copy_tile<D, KEYS>(to + BYTES, v + at, kv_stride, rows.keys(a.seq_len) - tile * KEYS);
    cp_async_commit();
  };
  float dq[M][D / 8][4] = {};
  const float scale = a.scale * LOG2E;
  const int last = (rows.end_key(block, a.seq_len) - 1) / KEYS;
  int tile = rows.from / KEYS, stage = 0;
  fetch(0, tile);
  for (; tile <= last; stage ^= 1) {
    const int first_key = tile * KEYS;
    tile = ends.next_tile<KEYS>(tile + 1, block);
    cp_async_wait<0>();
    __syncthreads();
    if (tile <= last) fetch(stage ^ 1, tile);
    const u32 tiles = stages + stage * 2 * BYTES;
    const u32 keys = tiles + lane_offset_b<D>(), values = keys + BYTES, key_rows = tiles + lane_offset_a<D>();
#pragma unroll 1
    for (int half = 0; half < KEYS; half += STEP) {
      const int key = first_key + half;
      if (!rows.sees(key, STEP) || !ends.any_visible<STEP>(key, rows.first)) continue;
      float p[M][STEP / 8][4] = {}, ds[M][STEP / 8][4] = {};
#pragma unroll
      for (int i = 0; i < D / 16; i++) {
        if (SHARED_DOUT) load_a<D>(dout[i][0], dout_tile + lane_offset_a<D>(), warp * 16, i);
#pragma unroll
        for (int n = 0; n < STEP / 16; n++) {
          u32 b[4];
          load_b<D>(b, keys, half + 16 * n, i);
#pragma unroll
          for (int m = 0; m < M; m++) {
            mma(p[m][2 * n], q[i][m], b[0], b[1]);
            mma(p[m][2 * n + 1], q[i][m], b[2], b[3]);
          }
          load_b<D>(b, values, half + 16 * n, i);
#pragma unroll
          for (int m = 0; m < M; m++) {
            mma(ds[m][2 * n], dout[i][m], b[0], b[1]);
            mma(ds[m][2 * n + 1], dout[i][m], b[2], b[3]);
          }
        }
      }
      ends.mask(p, key, rows.first);
      const bool all = D != 256 && rows.sees_all(key, STEP); // D = 256 has no register for this shortcut
#pragma unroll
      for (int i = 0; i < 2 * M; i++) {
#pragma unroll
        for (int n = 0; n < STEP / 8; n++) {
#pragma unroll
          for (int e = 0; e < 2; e++) {
            const bool hidden = !all && rows.hides(i, key + 8 * n + lane % 4 * 2 + e);
            const float x = hidden ? 0.0f : exp2_approx(fmaf(p[i / 2][n][i % 2 * 2 + e], scale, -lse[i]));
            float &y = ds[i / 2][n][i % 2 * 2 + e];
            y = x * (y - d[i]);
          }
        }
      }
#pragma unroll
      for (int n = 0; n < STEP / 16; n++) {
        u32 x[M][4];
#pragma unroll
        for (int m = 0; m < M; m++) to_a_fragment(x[m], ds[m][2 * n], ds[m][2 * n + 1]);
        mma_tile<D, M>(dq, x, key_rows, half + 16 * n);
      }
    }
  }
  __syncthreads(); // all warps must finish reading the tiles before write_rows reuses their memory
#pragma unroll
  for (int m = 0; m < M; m++) {
    const int row = rows.first + 16 * m;
    write_rows<D>(a.dq + (first + row) * q_stride + head * D, q_stride, a.seq_len - row, dq[m], a.scale, a.scale,
                  shared + (warp * M + m) * (16 * D / 8));
  }
}
