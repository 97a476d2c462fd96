// Shared code of the bf16 tensor-core attention kernels, forward and backward: causal attention over packed documents,
// for head sizes D of 64, 128 and 256. attention_f32.cu has the unoptimized fp32 kernels.
//
// The algorithm is FlashAttention-2 (Dao, arXiv 2307.08691): scores stay in registers, one tile at a time. The forward
// pass uses an online softmax, and the backward pass recomputes the probabilities from the log-sum-exp (LSE).
//
// Design:
//   - A tile is consecutive rows of one head in shared memory. Tiles are double-buffered with cp.async. One barrier per
//     tile ensures both that the tile has arrived and that no warp still reads the stage to be filled next.
//   - Tiles are swizzled: 16-byte chunk c of row r is stored at chunk c^(r%8). This avoids bank conflicts both when
//     ldmatrix reads one chunk of eight rows and when eight consecutive chunks of a row are written.
//   - In a 16×8 MMA accumulator, lane l holds rows l/4 and l/4+8, columns 2·(l%4) and 2·(l%4)+1. Two adjacent
//     accumulators, rounded to bf16, form the A fragment of the next MMA. Operands are ordered to exploit this, so
//     scores and their gradients never go through memory.
//   - A block does not load tiles that are fully masked by causality, document boundaries or End. Each warp also skips
//     the tiles that are fully masked for its own rows.
//   - There are no atomics: each output is accumulated by one warp, or by a few whose sums are added in order.
//   - Masked positions enter the MMAs with a factor of 0. So a NaN or infinity in a masked value or gradient still
//     reaches the rows that process its tile. The fp32 kernels never read masked positions.
//
// Shared-memory bandwidth can limit the tensor cores. An m16n8k16 MMA is 4,096 FLOPs: 4 SM cycles on an L4 (121
// TFLOP/s), 2 on an A100, and about 1.55 on an H200, where mma.sync reaches 62 % of the dense peak. Shared memory
// delivers 128 bytes per cycle, so the budgets are 512, 256 and 200 bytes per MMA. With 16·M rows per warp, each
// 512-byte ldmatrix feeds 2·M MMAs. The tile sizes below give these bytes per MMA:
//
//     rows per warp            forward, DQ    DK and DV    attainable fraction of an H200's mma.sync rate
//     32 (M = 2, D = 64)                128          192    100 %, 100 %
//     16 (M = 1, D = 128)               256          320    77 %, 62 %
//     16 (M = 1, D = 256)          256, 341          410    77 %, 58 %, 48 %
//
// From D = 128 on, 32 rows per warp would need too many registers. The table ignores softmax and barriers, and its rates
// come from data sheets, not measurements.
//
// At D = 256 one accumulator of 16 rows takes 128 registers per lane, and 64 rows take 32 KB of an L4's 99 KB. So the
// streamed tiles are shorter, the DQ kernel keeps DOut in shared memory, and DK and DV go to different warps.
#pragma once
#include "common.cuh"

constexpr int ROWS = 128; // queries per thread block in the forward and DQ kernels
constexpr int TILE = 64;  // keys per thread block in the DK/DV kernel, and rows per streamed tile up to D = 128
constexpr float LOG2E = 1.4426950408889634f;

template <int D, int R = TILE> constexpr int tile_bytes = R * D * 2;

// forward_tile<D> and backward_tile<D> are the rows per streamed tile.
template <int D> constexpr int forward_tile = D == 256 ? 32 : TILE;
template <int D> constexpr int backward_tile = D == 256 ? 16 : TILE;

// m_tiles<D> is the number of 16-row MMA tiles per warp (M), and threads<D> the number of threads per block.
template <int D> constexpr int m_tiles = D == 64 ? 2 : 1;
template <int D> constexpr int threads = ROWS / (16 * m_tiles<D>) * 32;

// exp2_approx computes 2^x to 22 bits, more than bf16 keeps.
__device__ __forceinline__ float exp2_approx(float x) {
  float y;
  asm("ex2.approx.ftz.f32 %0, %1;" : "=f"(y) : "f"(x));
  return y;
}

// cp_async_4 is the 4-byte variant of cp_async_16.
__device__ __forceinline__ void cp_async_4(u32 to, const void *from, bool present) {
  asm volatile("cp.async.ca.shared.global [%0], [%1], 4, %2;" ::"r"(to), "l"(from), "r"(present ? 4 : 0)
               : "memory");
}

// swizzle returns the byte offset, within a shared-memory tile, of 16-byte chunk c of row r.
template <int D> __device__ __forceinline__ u32 swizzle(int r, int c) { return u32(r * (2 * D) + ((c ^ (r & 7)) << 4)); }

// copy_tile starts the cp.async copies of R rows into a tile. Rows with index ≥ `present` are zero-filled.
template <int D, int R, typename S> __device__ __forceinline__ void copy_tile(u32 tile, const bf16 *from, S stride, int present) {
  constexpr int ACROSS = D / 8, STEP = threads<D> / ACROSS;
  u32 thread = threadIdx.x;
  // At D = 256, rereading the thread's index keeps the addresses from being hoisted out of the caller's loop.
  if (D == 256) asm volatile("mov.u32 %0, %%tid.x;" : "=r"(thread));
  int c = thread % ACROSS, r = thread / ACROSS;
#pragma unroll
  for (int i = 0; i < R / STEP; i++, r += STEP) {
    bool valid = r < present;
    cp_async_16(tile + swizzle<D>(r, c), from + i64(valid ? r : 0) * stride + c * 8, valid);
  }
}

// lane_offset_a and lane_offset_b return this lane's ldmatrix offset for a tile's first 16×16 block, in the order of an
// A fragment and of two B fragments. Tiles start at multiples of 8 rows, the swizzle's period, so XOR with 32·k moves
// to chunk 2·k. Addressing any block thus costs one instruction and no register besides these two.
template <int D> __device__ __forceinline__ u32 lane_offset_a() {
  const int l = threadIdx.x % 32;
  return swizzle<D>(l % 16, l / 16);
}
template <int D> __device__ __forceinline__ u32 lane_offset_b() {
  const int l = threadIdx.x % 32;
  return swizzle<D>(l % 8 + l / 16 * 8, l / 8 % 2);
}

// opaque returns x but hides its value from the optimizer. This keeps computations that depend on x from being hoisted
// out of a loop, which would need too many registers.
__device__ __forceinline__ u32 opaque(u32 x) {
  asm volatile("" : "+r"(x));
  return x;
}

// at_column advances `at`, a tile's address plus a lane offset, to column 16·k. The swizzle repeats every 64 columns.
// D = 256 uses this to keep four addresses in registers instead of sixteen; the rest is an immediate offset.
template <int D> __device__ __forceinline__ u32 at_column(u32 at, int k) {
  return D == 256 ? (at ^ k % 4 * 32) + k / 4 * 128 : at ^ k * 32;
}

// load_a loads an A fragment: 16 tile rows from `row`, 16 columns from 16·k. `at` is the tile's address plus
// lane_offset_a. In all fragment loads, `row` must be a multiple of 8.
template <int D> __device__ __forceinline__ void load_a(u32 (&to)[4], u32 at, int row, int k) {
  ldmatrix(to, at_column<D>(at, k) + row * (2 * D));
}

// load_b loads two B fragments for a·tileᵀ: 16 tile rows from `row`, 8 per fragment, and 16 tile columns from 16·k.
// `at` is the tile's address plus lane_offset_b.
template <int D> __device__ __forceinline__ void load_b(u32 (&to)[4], u32 at, int row, int k) {
  ldmatrix(to, at_column<D>(at, k) + row * (2 * D));
}

// load_b_trans loads two B fragments for a·tile: 16 tile rows from `row`, and 16 tile columns from 16·n, 8 per
// fragment. `at` is the tile's address plus lane_offset_a.
template <int D> __device__ __forceinline__ void load_b_trans(u32 (&to)[4], u32 at, int row, int n) {
  ldmatrix_trans(to, at_column<D>(at, n) + row * (2 * D));
}

// to_a_fragment converts two adjacent 16×8 fp32 accumulators to one 16×16 bf16 A fragment.
__device__ __forceinline__ void to_a_fragment(u32 (&to)[4], const float (&a)[4], const float (&b)[4]) {
  to[0] = pack_bf16x2(a[0], a[1]);
  to[1] = pack_bf16x2(a[2], a[3]);
  to[2] = pack_bf16x2(b[0], b[1]);
  to[3] = pack_bf16x2(b[2], b[3]);
}

// mma_tile computes sum += a·tile for M A fragments and the 16 tile rows that start at `row`. `at` is the tile's
// address plus lane_offset_a.
template <int D, int M>
__device__ __forceinline__ void mma_tile(float (&sum)[M][D / 8][4], const u32 (&a)[M][4], u32 at, int row) {
#pragma unroll
  for (int n = 0; n < D / 16; n++) {
    u32 b[4];
    load_b_trans<D>(b, at, row, n);
#pragma unroll
    for (int m = 0; m < M; m++) {
      mma(sum[m][2 * n], a[m], b[0], b[1]);
      mma(sum[m][2 * n + 1], a[m], b[2], b[3]);
    }
  }
}

// write_rows scales 16 rows of accumulators, rounds them to bf16, and writes the first `present` rows with 16-byte
// stores. It stages them in `part`, a region of shared memory that no other warp may be using.
template <int D, typename S>
__device__ __forceinline__ void write_rows(bf16 *to, S stride, int present, const float (&x)[D / 8][4], float scale0,
                                           float scale1, uint4 *part) {
  int l = threadIdx.x % 32;
  char *p = reinterpret_cast<char *>(part);
#pragma unroll
  for (int n = 0; n < D / 8; n++) {
    *reinterpret_cast<u32 *>(p + swizzle<D>(l / 4, n) + l % 4 * 4) = pack_bf16x2(x[n][0] * scale0, x[n][1] * scale0);
    *reinterpret_cast<u32 *>(p + swizzle<D>(l / 4 + 8, n) + l % 4 * 4) = pack_bf16x2(x[n][2] * scale1, x[n][3] * scale1);
  }
  __syncwarp();
  constexpr int ACROSS = D / 8;
#pragma unroll
  for (int i = 0; i < ACROSS / 2; i++) {
    int r = i * (32 / ACROSS) + l / ACROSS, c = l % ACROSS;
    if (r >= present) continue;
    *reinterpret_cast<Vec16 *>(to + i64(r) * stride + c * 8) = *reinterpret_cast<const Vec16 *>(p + swizzle<D>(r, c));
  }
}

// warp_min returns the minimum of x over the warp to all lanes.
__device__ __forceinline__ int warp_min(int x) {
#pragma unroll
  for (int d = 16; d > 0; d /= 2) x = min(x, __shfl_xor_sync(0xffffffffu, x, d));
  return x;
}

// Rows describes a warp's 16·M query rows in the forward and DQ kernels. Lane l holds the 2·M rows l/4+8·i.
template <int M> struct Rows {
  int row[2 * M], start[2 * M]; // rows past the sequence's end reuse its last start and are never stored
  int first;                    // the warp's first row
  int min_start, max_start;              // range of start[] over the warp's rows
  int from;                     // minimum of start[] over the thread block's rows
  bool any;                     // whether any of the warp's rows is inside the sequence

  __device__ __forceinline__ Rows(const int *starts, int block, int seq_len) {
    int l = threadIdx.x % 32, block_min = seq_len;
#pragma unroll
    for (int i = 0; i < ROWS / 32; i++) {
      int r = block + l + 32 * i;
      if (r < seq_len) block_min = min(block_min, in_range(starts[r], r + 1));
    }
    from = warp_min(block_min);
    first = block + threadIdx.x / 32 * (16 * M);
    any = first < seq_len;
    min_start = seq_len;
    max_start = 0;
#pragma unroll
    for (int i = 0; i < 2 * M; i++) {
      row[i] = first + l / 4 + 8 * i;
      start[i] = starts[min(row[i], seq_len - 1)];
      min_start = min(min_start, start[i]);
      max_start = max(max_start, start[i]);
    }
    min_start = warp_min(min_start);
    max_start = -warp_min(-max_start);
  }

  // This constructor is for a sequence that is one document.
  __device__ __forceinline__ Rows(int block, int seq_len) : start{}, min_start(0), max_start(0), from(0) {
    first = block + threadIdx.x / 32 * (16 * M);
    any = first < seq_len;
#pragma unroll
    for (int i = 0; i < 2 * M; i++) row[i] = first + threadIdx.x % 32 / 4 + 8 * i;
  }

  // keys returns the number of keys that may be read, and end_key the end of those that the thread block attends to.
  __device__ __forceinline__ int keys(int seq_len) const { return seq_len; }
  __device__ __forceinline__ int end_key(int block, int seq_len) const { return min(block + ROWS, seq_len); }
  // sees reports whether any of the warp's rows may attend to a key in [key, key+n).
  __device__ __forceinline__ bool sees(int key, int n) const {
    return any && key <= first + 16 * M - 1 && key + n > min_start;
  }
  // sees_all reports whether all of the warp's rows attend to every key in [key, key+n).
  __device__ __forceinline__ bool sees_all(int key, int n) const { return key + n <= first + 1 && key >= max_start; }
  // hides reports whether `key` is masked for the lane's row i by causality or a document boundary.
  __device__ __forceinline__ bool hides(int i, int key) const { return key < start[i] || key > row[i]; }
};

// Ends applies one sequence's tree mask, device.Attention.End: key k is visible only to rows below End[k]. Without End,
// each method costs one uniform branch. All lanes of a warp must call the methods together.
struct Ends {
  const int *all; // End for all sequences, or null if there is no tree mask
  int first, seq_len;

  // of returns End[key]. Keys past the sequence's end, which causality masks anyway, use the last key's value.
  __device__ __forceinline__ int of(int key) const { return all[first + min(key, seq_len - 1)]; }

  // checked_max traps if End is out of range for a key in [key, key+N). It returns the largest End this lane read.
  template <int N> __device__ __forceinline__ int checked_max(int key) const {
    if (all == nullptr) return seq_len;
    int end = 0;
#pragma unroll
    for (int i = 0; i < N; i += 32) {
      const int next_row = min(key + i + int(threadIdx.x % 32) + 1, seq_len), own = all[first + next_row - 1];
      in_range(int(u32(own) - u32(next_row)), seq_len - next_row + 1);
      end = max(end, own);
    }
    return end;
  }

  // any_visible reports whether End leaves any key in [key, key+N) visible to `row`, and so possibly to later rows.
  template <int N> __device__ __forceinline__ bool any_visible(int key, int row) const {
    if (all == nullptr) return true;
    bool visible = false;
#pragma unroll
    for (int i = 0; i < N; i += 32) visible |= of(key + i + threadIdx.x % (N < 32 ? N : 32)) > row;
    return __any_sync(0xffffffffu, visible);
  }

  // next_tile returns the first tile of N keys, from `tile` on, that End leaves partly visible to `row`. It scans four
  // tiles at once, with eight lanes each. The search ends at the row's own tile, since a row attends to itself.
  template <int N> __device__ __forceinline__ int next_tile(int tile, int row) const {
    if (all == nullptr) return tile;
    const int lane = threadIdx.x % 32;
#pragma unroll 1
    for (; tile * N < row; tile += 4) {
      int end = 0;
#pragma unroll
      for (int i = 0; i < N; i += 8) end = max(end, of((tile + lane / 8) * N + lane % 8 + i));
      const u32 visible = __ballot_sync(0xffffffffu, end > row);
      if (visible != 0) return tile + u32(__ffs(visible) - 1) / 8;
    }
    return tile;
  }

  // mask sets the scores that End masks to −∞. p holds the scores of 16·M rows from `row` and 8·N keys from `key`.
  template <int M, int N> __device__ __forceinline__ void mask(float (&p)[M][N][4], int key, int row) const {
    if (all == nullptr) return;
    const int lane = threadIdx.x % 32;
    bool ended = false;
#pragma unroll
    for (int i = 0; i < 8 * N; i += 32) ended |= of(key + i + (N < 4 ? lane % (8 * N) : lane)) < row + 16 * M;
    if (!__any_sync(0xffffffffu, ended)) return;
#pragma unroll
    for (int j = 0; j < 2 * N; j++) {
      const int rows_left = of(key + j / 2 * 8 + lane % 4 * 2 + j % 2) - (row + lane / 4);
#pragma unroll
      for (int i = 0; i < 2 * M; i++) {
        if (rows_left <= 8 * i) p[i / 2][j / 2][i % 2 * 2 + j % 2] = neg_inf();
      }
    }
  }
};
