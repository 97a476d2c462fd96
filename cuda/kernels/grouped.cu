// device.GroupedMatMul: one GEMM per expert, with row counts that only the GPU knows. cuBLAS's grouped GEMM takes its
// sizes from the host, so it would need a synchronization.
//
// The grid is static, and a block computes one tile of one expert's C. Without TransA, expert g owns the row tiles from
// offsets[g]/TILE + g on. That leaves each expert enough tiles for any routing, and the blocks of the others exit.
//
// The bf16 kernels use tensor cores. They are compute-bound if experts have several hundred rows, and otherwise bound
// by reading each chosen expert's weights. NF4 weights are decoded in registers, or for odd shapes into shared memory.
#include "nf4.cuh"

struct GroupedArgs {
  const void *a;
  const void *b;       // NF4 codes if absmax is set
  const void *absmax;  // or null
  const int *offsets;
  void *c;
  int m;
  int n;
  int k;
  int groups;
  u32 trans_a;
  u32 trans_b;
  u32 accumulate;
  u32 vector_a; // every row of A is aligned to 16 bytes
  u32 vector_b; // the same for B, or every row of codes begins a word
  u32 vector_c; // C is aligned to 16 bytes, and n is a multiple of 8
  u32 absmax_bf16;
};

// Tile is a block's part of the product: rows × cols of C, and a sum over `depth`.
struct Tile {
  i64 a, b, c; // the first element of each operand
  int rows, cols, depth;
};

// locate finds this block's tile. If there is none, rows is not positive.
template <int TILE> __device__ __forceinline__ Tile locate(const GroupedArgs &a, bool trans_a, bool trans_b) {
  int g = blockIdx.z;
  if (!trans_a) {
#pragma unroll 1
    for (int end = a.groups; end - g > 1;) {
      const int middle = (g + end) / 2;
      if (u32(a.offsets[middle]) / TILE + middle <= blockIdx.y) g = middle;
      else end = middle;
    }
  }
  const int total = trans_a ? a.k : a.m, end = in_range(a.offsets[g + 1], total + 1), begin = in_range(a.offsets[g], end + 1);
  if (a.offsets[0] != 0 || a.offsets[a.groups] != total) __trap();
  const int col = blockIdx.x * TILE, cols = a.n - col;
  if (trans_a) {
    const int row = blockIdx.y * TILE;
    return {i64(begin) * a.m + row, i64(begin) * a.n + col, (i64(g) * a.m + row) * a.n + col, a.m - row, cols, end - begin};
  }
  const int row = begin + (blockIdx.y - (u32(begin) / TILE + g)) * TILE;
  return {i64(row) * a.k, i64(g) * a.k * a.n + (trans_b ? i64(col) * a.k : col), i64(row) * a.n + col, end - row, cols, a.k};
}

// decode_weight returns element i of an NF4 B.
__device__ __forceinline__ float decode_weight(const GroupedArgs &a, const float *table, u64 i) {
  return nf4_value(table, static_cast<const u32 *>(a.b)[i / 8], u32(i)) * widen_absmax(load_absmax(a.absmax, a.absmax_bf16, i), a.absmax_bf16);
}

// ---- bf16

// Eight warps each compute 64 × 32 elements of a 128 × 128 tile, in steps of 32 along k.
constexpr int TILE = 128, STEP = 32, THREADS = 256;

// Stage is one step of an operand in shared memory, oriented as in global memory: a row runs along k, or with K_MAJOR
// across it. Rows are padded by 16 bytes, so ldmatrix has no bank conflicts. A thread fills two chunks of 8 elements.
template <bool K_MAJOR> struct Stage {
  static constexpr int WIDTH = K_MAJOR ? TILE : STEP, PITCH = WIDTH + 8;
  i64 first;  // the operand's element at the stage's first row and column
  int stride; // of the operand's rows
  int rows, cols; // what lies beyond these is zero

  // `extent` is the tile's size across k.
  __device__ __forceinline__ Stage(i64 origin, int stride, int extent, int k, int depth)
      : first(origin + (K_MAJOR ? i64(k) * stride : k)), stride(stride), rows(K_MAJOR ? depth - k : extent), cols(K_MAJOR ? extent : depth - k) {}

  static __device__ __forceinline__ int row(int chunk) { return (chunk * THREADS + threadIdx.x) / (WIDTH / 8); }
  static __device__ __forceinline__ int col() { return threadIdx.x % (WIDTH / 8) * 8; }
  static __device__ __forceinline__ int place(int chunk) { return row(chunk) * PITCH + col(); }
  __device__ __forceinline__ i64 index(int chunk) const { return first + i64(row(chunk)) * stride + col(); }
  __device__ __forceinline__ bool has(int chunk, int j = 0) const { return row(chunk) < rows && col() + j < cols; }

  // copy_async fills the stage from an aligned operand.
  __device__ __forceinline__ void copy_async(bf16 *to, const void *from) const {
#pragma unroll
    for (int i = 0; i < 2; i++) cp_async_16(shared_address(to + place(i)), static_cast<const bf16 *>(from) + (has(i) ? index(i) : first), has(i));
  }

  // copy_elements fills the stage with element(index). It serves short rows, such as an adapter's.
  template <typename F> __device__ __forceinline__ void copy_elements(bf16 *to, F element) const {
#pragma unroll 1
    for (int i = 0; i < 2; i++) {
      *reinterpret_cast<Vec16 *>(to + place(i)) = Vec16{};
#pragma unroll 1
      for (int j = 0; j < 8 && has(i, j); j++) to[place(i) + j] = element(index(i) + j);
    }
  }

  // load_fragments reads 16 × 16 elements, from `across` and `k`, as an A fragment or as two B fragments.
  template <bool IS_A> static __device__ __forceinline__ void load_fragments(u32 (&to)[4], const bf16 *stage, int across, int k) {
    const int l = threadIdx.x % 32;
    const int r = IS_A != K_MAJOR ? l % 16 : l % 8 + l / 16 * 8, c = IS_A != K_MAJOR ? l / 16 * 8 : l / 8 % 2 * 8;
    if (K_MAJOR) ldmatrix_trans(to, shared_address(stage + (k + r) * PITCH + across + c));
    else ldmatrix(to, shared_address(stage + (across + r) * PITCH + k + c));
  }
};

// store_tile writes or adds a warp's accumulators to C, from the tile's row `top` and column `left` on. They pass
// through the warp's part of shared memory 16 rows at a time, so that a lane has 8 consecutive elements.
constexpr int STAGED_PITCH = 40;
template <typename T>
__device__ __forceinline__ void store_tile(const GroupedArgs &a, const Tile &t, const float (&sum)[4][4][4], int top, int left, float *staged) {
  const int l = threadIdx.x % 32, col = left + l % 4 * 8;
#pragma unroll 1
  for (int row = 0; row < 64 && top + row < t.rows; row += 8) {
    if (row % 16 == 0) {
      __syncwarp();
#pragma unroll
      for (int i = 0; i < 4; i++) {
        if (row != 16 * i) continue; // registers need constant indices
#pragma unroll
        for (int j = 0; j < 8; j++) {
          const float pair[2] = {sum[i][j / 2][j % 2 * 2], sum[i][j / 2][j % 2 * 2 + 1]};
          store(staged + (l / 4 + j % 2 * 8) * STAGED_PITCH + j / 2 * 8, l % 4, pair);
        }
      }
      __syncwarp();
    }
    if (top + row + l / 4 >= t.rows || col >= t.cols) continue;
    const float *from = staged + (row % 16 + l / 4) * STAGED_PITCH + l % 4 * 8;
    T *to = static_cast<T *>(a.c) + t.c + i64(top + row + l / 4) * a.n + col;
    if (a.vector_c) {
      float x[8], old[8] = {};
      load(x, from, 0);
      if (a.accumulate) load(old, to, 0);
#pragma unroll
      for (int j = 0; j < 8; j++) x[j] += old[j];
      store(to, 0, x);
    } else {
#pragma unroll 1
      for (int j = 0; j < 8 && col + j < t.cols; j++) store_or_add<T>(to, j, from[j], a.accumulate);
    }
  }
}

// The loop is double-buffered. Its one barrier ensures both that a stage has arrived and that no warp still reads the
// one to be filled next. The first iteration only loads.
template <bool TRANS_A, bool TRANS_B, bool NF4> __device__ __forceinline__ void grouped_mma(const GroupedArgs &a) {
  using A = Stage<TRANS_A>;
  using B = Stage<!TRANS_B>;
  __shared__ __align__(16) bf16 stages[2][2][TILE * Stage<false>::PITCH];
  __shared__ float table[16];
  const Tile t = locate<TILE>(a, TRANS_A, TRANS_B);
  if (t.rows <= 0) return;
  if (NF4) fill_nf4_table(table);
  // Consecutive warps run on different tensor cores, so a tile of up to 64 rows still uses all four.
  const int warp = threadIdx.x / 32, top = warp / 4 * 64, left = warp % 4 * 32;
  float sum[4][4][4] = {};
#pragma unroll 1
  for (int k = 0; k < t.depth + STEP; k += STEP) {
    bf16 *next_a = stages[k / STEP % 2][0], *next_b = stages[k / STEP % 2][1];
    const bf16 *now_a = stages[1 - k / STEP % 2][0], *now_b = stages[1 - k / STEP % 2][1];
    cp_async_wait<0>();
    __syncthreads();
    u32 codes[2] = {}, absmax[2] = {};
    if (k < t.depth) {
      const A x(t.a, TRANS_A ? a.m : a.k, t.rows, k, t.depth);
      const B y(t.b, TRANS_B ? a.k : a.n, t.cols, k, t.depth);
      if (a.vector_a) x.copy_async(next_a, a.a);
      else x.copy_elements(next_a, [&](i64 i) { return static_cast<const bf16 *>(a.a)[i]; });
      if (!a.vector_b) {
        y.copy_elements(next_b, [&](i64 i) { return NF4 ? from_float<bf16>(decode_weight(a, table, i)) : static_cast<const bf16 *>(a.b)[i]; });
      } else if (NF4) { // decoded after the MMAs, which hide the latency of these loads
#pragma unroll
        for (int i = 0; i < 2; i++) {
          if (y.has(i)) codes[i] = static_cast<const u32 *>(a.b)[u64(y.index(i)) / 8], absmax[i] = load_absmax(a.absmax, a.absmax_bf16, y.index(i));
        }
      } else {
        y.copy_async(next_b, a.b);
      }
      cp_async_commit();
    }
    if (k > 0 && top < t.rows && left < t.cols) {
#pragma unroll
      for (int inner = 0; inner < STEP; inner += 16) {
        u32 x[4], y[2][4];
#pragma unroll
        for (int j = 0; j < 2; j++) B::template load_fragments<false>(y[j], now_b, left + 16 * j, inner);
#pragma unroll
        for (int i = 0; i < 4; i++) {
          A::template load_fragments<true>(x, now_a, top + 16 * i, inner);
#pragma unroll
          for (int j = 0; j < 4; j++) mma(sum[i][j], x, y[j / 2][j % 2 * 2], y[j / 2][j % 2 * 2 + 1]);
        }
      }
    }
    if (NF4 && a.vector_b && k < t.depth) {
#pragma unroll
      for (int i = 0; i < 2; i++) {
        float weights[8];
#pragma unroll
        for (int j = 0; j < 8; j++) weights[j] = nf4_value(table, codes[i], j) * widen_absmax(absmax[i], a.absmax_bf16);
        store(next_b + B::place(i), 0, weights);
      }
    }
  }
  __syncthreads();
  float *staged = reinterpret_cast<float *>(stages) + warp * 16 * STAGED_PITCH;
  if (left >= t.cols) return;
  if (TRANS_A) store_tile<float>(a, t, sum, top, left, staged);
  else store_tile<bf16>(a, t, sum, top, left, staged);
}

extern "C" __global__ void __launch_bounds__(THREADS, 2) grouped_nt_bf16(const GroupedArgs a) { grouped_mma<false, true, false>(a); }
extern "C" __global__ void __launch_bounds__(THREADS, 2) grouped_nn_bf16(const GroupedArgs a) { grouped_mma<false, false, false>(a); }
extern "C" __global__ void __launch_bounds__(THREADS, 2) grouped_tn_bf16(const GroupedArgs a) { grouped_mma<true, false, false>(a); }
extern "C" __global__ void __launch_bounds__(THREADS, 2) grouped_nt_nf4_bf16(const GroupedArgs a) { grouped_mma<false, true, true>(a); }
extern "C" __global__ void __launch_bounds__(THREADS, 2) grouped_nn_nf4_bf16(const GroupedArgs a) { grouped_mma<false, false, true>(a); }

// ---- bf16 with NF4 weights, for aligned operands and the shapes of kernelchoice.AlignedNF4
//
// A warp computes 16 columns of all the tile's rows. So each weight is decoded once, straight into a B fragment, and all
// warps skip the same MMAs of padding. Column g of the warp's fragment j is its column 2·g+j, which gives a lane both
// codes of a byte without TRANS_B, and four consecutive results.

// A step along k is as long as a quantization block.
constexpr int NF4_STEP = 64;

// NF4Stage is one step in shared memory. The codes are oriented as in global memory. Padding avoids bank conflicts.
template <bool TRANS_B> struct alignas(16) NF4Stage {
  bf16 a[TILE][NF4_STEP + 8];
  unsigned char codes[TRANS_B ? TILE : NF4_STEP][TRANS_B ? NF4_STEP / 2 : TILE / 2 + 16];
  float absmax[TILE]; // by column with TRANS_B; otherwise by half of the columns, and then by k
};

// gather_bytes returns a word with the given byte of each of four words.
__device__ __forceinline__ u32 gather_bytes(const Vec16 &from, u32 byte) {
  const u32 selector = 0x40 + 0x11 * byte;
  return __byte_perm(__byte_perm(from.w[0], from.w[1], selector), __byte_perm(from.w[2], from.w[3], selector), 0x5410);
}

// decode_word looks up the two codes of each byte. `table` is a shared address that 256 divides, so one permutation
// both extracts a code's offset and adds it.
__device__ __forceinline__ void decode_word(float (&to)[4][2], u32 word, u32 table) {
  const u32 offsets[2] = {word >> 2 & 0x3c3c3c3c, word << 2 & 0x3c3c3c3c};
#pragma unroll
  for (int i = 0; i < 8; i++) {
    asm volatile("ld.shared.f32 %0, [%1];" : "=f"(to[i / 2][i % 2]) : "r"(__byte_perm(offsets[i % 2], table, 0x7650 + i / 2)));
  }
}

// decode_fragments sets b[j][i] to the weights of the tile's column col+j, at 8·i + 2·(lane%4) and the next k.
__device__ __forceinline__ void decode_fragments(u32 (&b)[2][8], const NF4Stage<true> &stage, u32 col, u32 table) {
  float absmax[2], x[4][2];
  load(absmax, stage.absmax + col, 0);
#pragma unroll
  for (int part = 0; part < 4; part++) {
    const int j = part / 2;
    const Vec16 codes = reinterpret_cast<const Vec16 *>(stage.codes + col)[part];
    decode_word(x, gather_bytes(codes, threadIdx.x % 4), table);
#pragma unroll
    for (int i = 0; i < 4; i++) b[j][part % 2 * 4 + i] = pack_bf16x2(x[i][0] * absmax[j], x[i][1] * absmax[j]);
  }
}

__device__ __forceinline__ void decode_fragments(u32 (&b)[2][8], const NF4Stage<false> &stage, u32 col, u32 table) {
  const u32 k = threadIdx.x % 4 * 2;
#pragma unroll
  for (int part = 0; part < 4; part++) {
    const auto *rows = stage.codes + k + 16 * part;
    float absmax[2], x[4][2];
    decode_word(x, gather_bytes({rows[0][col / 2], rows[1][col / 2], rows[8][col / 2], rows[9][col / 2]}, 0), table);
#pragma unroll
    for (int i = 0; i < 2; i++) {
      load(absmax, stage.absmax + col / 64 * NF4_STEP + k, 8 * part + 4 * i);
#pragma unroll
      for (int j = 0; j < 2; j++) b[j][2 * part + i] = pack_bf16x2(x[2 * i][j] * absmax[0], x[2 * i + 1][j] * absmax[1]);
    }
  }
}

// NF4Loader is a thread's part of filling the stages: 8 elements of every 32nd row of A, 32 codes, and in even threads
// their absmax. It computes its addresses once, and advances them by a step.
template <bool TRANS_B> struct NF4Loader {
  static constexpr int B_CHUNKS = (TRANS_B ? NF4_STEP : TILE) / 32; // per row of codes
  const u32 a_row = threadIdx.x / 8, a_col = threadIdx.x % 8 * 8, b_row = threadIdx.x / B_CHUNKS, b_chunk = threadIdx.x % B_CHUNKS;
  const bf16 *from_a;
  const char *from_codes, *from_absmax;
  int rows_left;
  bool has_codes, has_absmax;
  u32 absmax = 0;

  __device__ __forceinline__ NF4Loader(const GroupedArgs &a, const Tile &t) {
    const u64 weight = t.b + u64(b_row) * u32(TRANS_B ? a.k : a.n) + b_chunk * 32;
    from_a = static_cast<const bf16 *>(a.a) + t.a + u64(a_row) * u32(a.k) + a_col;
    from_codes = static_cast<const char *>(a.b) + weight / 2;
    from_absmax = static_cast<const char *>(a.absmax) + weight / 64 * (4 >> a.absmax_bf16);
    rows_left = t.rows - a_row;
    has_codes = (TRANS_B ? b_row : b_chunk * 32) < t.cols;
    has_absmax = has_codes && b_chunk % 2 == 0;
  }

  // clear_padding zeroes the rows of A that follow the tile's last one, since its MMAs read up to 15 of them.
  __device__ __forceinline__ void clear_padding(NF4Stage<TRANS_B> &stage, int rows) const {
    if (rows + a_row < TILE) *reinterpret_cast<Vec16 *>(&stage.a[rows + a_row][a_col]) = Vec16{};
  }

  // start begins to load the next step, and finish waits for it. The work between them hides the latency.
  __device__ __forceinline__ void start(const GroupedArgs &a, NF4Stage<TRANS_B> &stage) {
    const u32 to = shared_address(&stage.a[a_row][a_col]);
#pragma unroll
    for (int row = 0; row < TILE; row += 32) {
      if (row >= rows_left) break;
      cp_async_16(to + row * sizeof(stage.a[0]), from_a + i64(row) * a.k);
    }
    if (has_codes) cp_async_16(shared_address(&stage.codes[b_row][b_chunk * 16]), from_codes);
    cp_async_commit();
    if (has_absmax) absmax = load_absmax(from_absmax, a.absmax_bf16, 0);
    const u64 blocks = TRANS_B ? 1 : u32(a.n);
    from_a += NF4_STEP;
    from_codes += blocks * 32;
    from_absmax += blocks * (4 >> a.absmax_bf16);
  }

  __device__ __forceinline__ void finish(const GroupedArgs &a, NF4Stage<TRANS_B> &stage) const {
    if (has_absmax) stage.absmax[b_chunk / 2 * NF4_STEP + b_row] = widen_absmax(absmax, a.absmax_bf16);
    cp_async_wait<0>();
  }
};

// store_columns writes or adds a warp's 16 columns to C, from the tile's column `left` on. Four lanes fill a 32-byte sector.
__device__ __forceinline__ void store_columns(const GroupedArgs &a, const Tile &t, const float (&sum)[TILE / 16][2][4], int left) {
  const int row = threadIdx.x % 32 / 4;
  bf16 *to = static_cast<bf16 *>(a.c) + t.c + i64(row) * a.n + left + threadIdx.x % 4 * 4;
#pragma unroll
  for (int i = 0; i < TILE / 8; i++, to += i64(8) * a.n) {
    if (8 * i >= t.rows - row) return;
    float x[4] = {};
    if (a.accumulate) load(x, to, 0);
#pragma unroll
    for (int j = 0; j < 4; j++) x[j] += sum[i / 2][j % 2][i % 2 * 2 + j / 2];
    store(to, 0, x);
  }
}

// The loop is double-buffered with one barrier, like that of grouped_mma, and the sums have the same order.
template <bool TRANS_B> __device__ __forceinline__ void grouped_nf4(const GroupedArgs &a) {
  __shared__ NF4Stage<TRANS_B> stages[2];
  __shared__ __align__(256) float table[16];
  const Tile t = locate<TILE>(a, false, TRANS_B);
  if (t.rows <= 0) return;
  fill_nf4_table(table);
  const u32 lane = threadIdx.x % 32, left = threadIdx.x / 32 * 16;
  NF4Loader<TRANS_B> loader(a, t);
  loader.start(a, stages[0]);
  loader.clear_padding(stages[0], t.rows);
  loader.clear_padding(stages[1], t.rows);
  float sum[TILE / 16][2][4] = {};
#pragma unroll 1
  for (u32 steps = u32(t.depth) / NF4_STEP, now = 0; steps > 0; steps--, now ^= 1) {
    loader.finish(a, stages[now]);
    __syncthreads();
    if (steps > 1) loader.start(a, stages[now ^ 1]);
    if (left >= t.cols) continue;
    u32 b[2][8];
    decode_fragments(b, stages[now], left + lane / 4 * 2, shared_address(table));
    const u32 rows = shared_address(&stages[now].a[lane % 16][lane / 16 * 8]);
#pragma unroll
    for (int i = 0; i < TILE / 16; i++) {
      if (16 * i >= t.rows) break;
#pragma unroll
      for (int k = 0; k < NF4_STEP / 16; k++) {
        u32 x[4];
        ldmatrix(x, rows + 16 * i * sizeof(stages[0].a[0]) + 32 * k);
#pragma unroll
        for (int j = 0; j < 2; j++) mma(sum[i][j], x, b[j][2 * k], b[j][2 * k + 1]);
      }
    }
  }
  if (left < t.cols) store_columns(a, t, sum, left);
}

extern "C" __global__ void __launch_bounds__(THREADS, 2) grouped_nt_nf4_aligned_bf16(const GroupedArgs a) { grouped_nf4<true>(a); }
extern "C" __global__ void __launch_bounds__(THREADS, 2) grouped_nn_nf4_aligned_bf16(const GroupedArgs a) { grouped_nf4<false>(a); }

// ---- fp32, without tensor cores or double buffering. A thread computes 4 × 4 elements of a 64 × 64 tile.

constexpr int F32_TILE = 64, F32_STEP = 16;

// fill_f32 stores one step of an operand as to[k][across]. Consecutive threads read along the operand's rows.
template <typename F>
__device__ __forceinline__ void fill_f32(float (&to)[F32_STEP][F32_TILE + 1], bool k_major, i64 first, int stride, int extent, int k, int depth, F element) {
#pragma unroll 1
  for (int i = threadIdx.x; i < F32_STEP * F32_TILE; i += THREADS) {
    const int along = k_major ? i / F32_TILE : i % F32_STEP, across = k_major ? i % F32_TILE : i / F32_STEP;
    const i64 at = first + (k_major ? i64(k + along) * stride + across : i64(across) * stride + k + along);
    to[along][across] = across < extent && k + along < depth ? element(at) : 0.0f;
  }
}

extern "C" __global__ void __launch_bounds__(THREADS, 2) grouped_f32(const GroupedArgs a) {
  __shared__ float x[F32_STEP][F32_TILE + 1], y[F32_STEP][F32_TILE + 1], table[16];
  const Tile t = locate<F32_TILE>(a, a.trans_a, a.trans_b);
  if (t.rows <= 0) return;
  fill_nf4_table(table);
  const int row = threadIdx.x / 16 * 4, col = threadIdx.x % 16;
  float sum[4][4] = {};
#pragma unroll 1
  for (int k = 0; k < t.depth; k += F32_STEP) {
    __syncthreads();
    fill_f32(x, a.trans_a, t.a, a.trans_a ? a.m : a.k, t.rows, k, t.depth, [&](i64 i) { return static_cast<const float *>(a.a)[i]; });
    fill_f32(y, !a.trans_b, t.b, a.trans_b ? a.k : a.n, t.cols, k, t.depth,
             [&](i64 i) { return a.absmax != nullptr ? decode_weight(a, table, i) : static_cast<const float *>(a.b)[i]; });
    __syncthreads();
    if (row >= t.rows) continue;
#pragma unroll 2
    for (int inner = 0; inner < F32_STEP; inner++) {
#pragma unroll
      for (int i = 0; i < 16; i++) sum[i / 4][i % 4] = fmaf(x[inner][row + i / 4], y[inner][col + i % 4 * 16], sum[i / 4][i % 4]);
    }
  }
#pragma unroll
  for (int i = 0; i < 16; i++) {
    const int r = row + i / 4, c = col + i % 4 * 16;
    if (r < t.rows && c < t.cols) store_or_add<float>(a.c, t.c + i64(r) * a.n + c, sum[i / 4][i % 4], a.accumulate);
  }
}
