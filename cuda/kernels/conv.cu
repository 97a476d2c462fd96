// CausalConv, its backward pass and its decoding step.
//
// All are memory-bound. A thread has N adjacent channels and keeps their weights in registers. It reads a row's
// ancestors again for each row, which hits the L1 cache, so chains and trees take the same path.
#include "recurrence.cuh"

struct ConvArgs {
  const void *x, *weight, *links, *dout;
  void *out;     // Out or DX
  float *dpre;   // [seqs·seq_len,channels]: the gradient before SiLU, in the rows that conv_backward_halo selects
  float *parts;  // [seqs·tiles,channels,TAPS]: each tile's part of the weight gradient
  int seq_len, channels;
  u32 vector; // rows are aligned to WIDE elements
};

struct ConvWeightSumArgs {
  const float *parts;
  void *dweight;
  i64 n;
  int count;
  u32 accumulate;
};

struct ConvDecodeArgs {
  const void *x, *weight;
  const int *cached, *slot, *draft; // draft may be null
  void *state, *out;
  int rows, channels, slots, cache_len;
  u32 vector;
};

// WIDE is N with vector accesses. Eight channels of bf16 would halve the backward pass's occupancy.
constexpr int TAPS = 4, TILE = 32, THREADS = 128, WIDE = 4;

// Filter is a thread's channels. In its arrays, index j is the ancestor or descendant at distance j.
template <typename T, int N> struct Filter {
  int pack, packs; // the thread's N channels within a row, and the length of a row, in units of N
  float weight[TAPS][N];

  // init returns false if the thread has no channels.
  template <typename Args> __device__ __forceinline__ bool init(const Args &a) {
    pack = blockIdx.y * THREADS + threadIdx.x, packs = a.channels / N;
    if (pack >= packs) return false;
    float w[TAPS][N];
#pragma unroll
    for (int j = 0; j < TAPS; j++) load(w[j], static_cast<const T *>(a.weight), i64(pack) * TAPS + j);
#pragma unroll
    for (int i = 0; i < TAPS * N; i++) weight[TAPS - 1 - i % TAPS][i / TAPS] = w[i / N][i % N];
    return true;
  }

  __device__ __forceinline__ i64 at(i64 row) const { return row * packs + pack; }

  // apply returns Σ_j weight[j]·x[j].
  __device__ __forceinline__ void apply(float (&y)[N], const float (&x)[TAPS][N]) const {
#pragma unroll
    for (int k = 0; k < N; k++) {
      y[k] = 0;
#pragma unroll
      for (int j = TAPS - 1; j >= 0; j--) y[k] = fmaf(weight[j][k], x[j][k], y[k]);
    }
  }

  // activate returns SiLU of apply's result.
  __device__ __forceinline__ void activate(float (&y)[N], const float (&x)[TAPS][N]) const {
    apply(y, x);
#pragma unroll
    for (int k = 0; k < N; k++) y[k] *= logistic(y[k]);
  }
};

// Tile is a thread's channels of the rows [first,end) of one sequence. The grid is tiles × channels × sequences.
template <typename T, int N> struct Tile : Filter<T, N> {
  const ConvArgs &a;
  Forest forest;
  int first, end;

  __device__ __forceinline__ Tile(const ConvArgs &a)
      : a(a), forest(a.links, blockIdx.z, a.seq_len), first(blockIdx.x * TILE), end(min(first + TILE, a.seq_len)) {}

  __device__ __forceinline__ i64 index(int row) const { return this->at(i64(blockIdx.z) * a.seq_len + row); }

  // ancestors reads a row and its ancestors into x, which must be zero.
  __device__ __forceinline__ void ancestors(float (&x)[TAPS][N], int row) const {
    int rows[TAPS] = {row};
#pragma unroll
    for (int j = 1; j < TAPS; j++) rows[j] = rows[j - 1] < 0 ? -1 : forest.parent(rows[j - 1]);
#pragma unroll
    for (int j = 0; j < TAPS; j++)
      if (rows[j] >= 0) load(x[j], static_cast<const T *>(a.x), index(rows[j]));
  }

  // gradient returns a row's gradient before SiLU, and fills x like `ancestors`.
  __device__ __forceinline__ void gradient(float (&dpre)[N], float (&x)[TAPS][N], int row) const {
    float y[N];
    load(dpre, static_cast<const T *>(a.dout), index(row));
    ancestors(x, row);
    this->apply(y, x);
#pragma unroll
    for (int k = 0; k < N; k++) {
      const float s = logistic(y[k]);
      dpre[k] *= s * fmaf(y[k], 1.0f - s, 1.0f);
    }
  }

  // add_subtrees adds a.dpre of `child` and its later siblings to sums[J], and that of their descendants to the next sums.
  template <int J> __device__ __forceinline__ void add_subtrees(float (&sums)[TAPS][N], int child) const {
#pragma unroll 1
    for (; child >= 0; child = forest.sibling(child)) {
      float dpre[N];
      load(dpre, a.dpre, index(child));
#pragma unroll
      for (int k = 0; k < N; k++) sums[J][k] += dpre[k];
      if constexpr (J + 1 < TAPS) add_subtrees<J + 1>(sums, forest.first_child(child));
    }
  }
};

// conv reads X and writes Out.
template <typename T, int N> __device__ __forceinline__ void conv(const ConvArgs &a) {
  Tile<T, N> t(a);
  if (!t.init(a)) return;
#pragma unroll 1
  for (int row = t.first; row < t.end; row++) {
    float x[TAPS][N] = {}, y[N];
    t.ancestors(x, row);
    t.activate(y, x);
    store(static_cast<T *>(a.out), t.index(row), y);
  }
}

// conv_backward_halo saves the gradient before SiLU of the rows that conv_backward cannot pass on in registers: three
// rows from each tile's first row on, and from each child that does not follow its parent. conv_backward cannot
// recompute them, because another block may have overwritten DOut with DX.
template <typename T, int N> __device__ __forceinline__ void conv_backward_halo(const ConvArgs &a) {
  Tile<T, N> t(a);
  if (!t.init(a)) return;
  int halo_end = t.first + TAPS - 1;
#pragma unroll 1
  for (int row = t.first; row < t.end; row++) {
    const int parent = t.forest.parent(row);
    if (parent >= 0 && parent != row - 1) halo_end = row + TAPS - 1;
    if (row >= halo_end) continue;
    float x[TAPS][N] = {}, dpre[N];
    t.gradient(dpre, x, row);
    store(a.dpre, t.index(row), dpre);
  }
}

// conv_backward reads X and DOut, and writes DX and the tile's part of the weight gradient. It runs the rows last to
// first. sums[j] is the gradient before SiLU, summed over the row's descendants at distance j.
template <typename T, int N> __device__ __forceinline__ void conv_backward(const ConvArgs &a) {
  Tile<T, N> t(a);
  if (!t.init(a)) return;
  float sums[TAPS][N] = {}, dweight[TAPS][N] = {}; // dweight is in Weight's order
#pragma unroll 1
  for (int row = t.end - 1; row >= t.first; row--) {
    const int child = t.forest.first_child(row);
    const bool carried = child >= 0 && child < t.end;
#pragma unroll
    for (int j = TAPS - 1; j > 0; j--)
#pragma unroll
      for (int k = 0; k < N; k++) sums[j][k] = carried ? sums[j - 1][k] : 0.0f;
    t.template add_subtrees<1>(sums, carried ? t.forest.sibling(child) : child);
    float x[TAPS][N] = {}, dx[N];
    t.gradient(sums[0], x, row);
    t.apply(dx, sums);
    store(static_cast<T *>(a.out), t.index(row), dx);
#pragma unroll
    for (int i = 0; i < TAPS * N; i++) dweight[i / N][i % N] += x[TAPS - 1 - i % TAPS][i / TAPS] * sums[0][i / TAPS];
  }
#pragma unroll
  for (int j = 0; j < TAPS; j++) store(a.parts, t.at(i64(blockIdx.z) * gridDim.x + blockIdx.x) * TAPS + j, dweight[j]);
}

// conv_weight_sum adds the tiles' parts in order, with one thread per weight.
template <typename T> __device__ __forceinline__ void conv_weight_sum(const ConvWeightSumArgs &a) {
  const i64 i = i64(blockIdx.x) * THREADS + threadIdx.x;
  if (i >= a.n) return;
  float sum = 0;
#pragma unroll 4
  for (int part = 0; part < a.count; part++) sum += a.parts[part * a.n + i];
  store_or_add<T>(a.dweight, i, sum, a.accumulate);
}

// decode_window reads a row and the rows before it into x, which must be zero. They come from X as far as the batch has
// them, and then from the slot's state, unless the sequence starts in this batch.
template <typename T, int N>
__device__ __forceinline__ void decode_window(float (&x)[TAPS][N], const ConvDecodeArgs &a, const Filter<T, N> &f, int row, int slot) {
  int first = row;
#pragma unroll 1
  while (first > max(0, row - (TAPS - 1)) && decode_slot(a, first - 1) == slot) first--;
  const bool starts = a.cached[first] == 0;
#pragma unroll
  for (int j = 0; j < TAPS; j++) {
    if (row - j >= first) load(x[j], static_cast<const T *>(a.x), f.at(row - j));
    else if (!starts) load(x[j], static_cast<const T *>(a.state), f.at(i64(slot + 1) * (TAPS - 1) + (row - j - first)));
  }
}

// conv_decode computes Out. The grid is rows × channels.
template <typename T, int N> __device__ __forceinline__ void conv_decode(const ConvDecodeArgs &a) {
  Filter<T, N> f;
  if (!f.init(a)) return;
  const int row = blockIdx.x, slot = decode_slot(a, row);
  float x[TAPS][N] = {}, y[N] = {};
  if (slot >= 0) {
    decode_window(x, a, f, row, slot);
    f.activate(y, x);
  }
  store(static_cast<T *>(a.out), f.at(row), y);
}

// conv_decode_state runs after conv_decode, on the same grid. The last row of each slot that is no draft replaces its state.
template <typename T, int N> __device__ __forceinline__ void conv_decode_state(const ConvDecodeArgs &a) {
  Filter<T, N> f;
  if (!f.init(a)) return;
  const int row = blockIdx.x, slot = decode_slot(a, row);
  const auto is_draft = [&](int t) { return a.draft && a.draft[t]; };
  if (slot < 0 || is_draft(row)) return;
  if (row + 1 < a.rows && decode_slot(a, row + 1) == slot && !is_draft(row + 1)) return;
  float x[TAPS][N] = {};
  decode_window(x, a, f, row, slot);
#pragma unroll
  for (int j = 0; j < TAPS - 1; j++) store(static_cast<T *>(a.state), f.at(i64(slot + 1) * (TAPS - 1) - 1 - j), x[j]);
}

#define KERNELS(T, type)                                                                                          \
  extern "C" __global__ void __launch_bounds__(THREADS, 8) conv_##type(const ConvArgs a) {                        \
    DISPATCH(conv, WIDE, T)                                                                                       \
  }                                                                                                               \
  extern "C" __global__ void __launch_bounds__(THREADS, 8) conv_backward_halo_##type(const ConvArgs a) {          \
    DISPATCH(conv_backward_halo, WIDE, T)                                                                         \
  }                                                                                                               \
  extern "C" __global__ void __launch_bounds__(THREADS, 5) conv_backward_##type(const ConvArgs a) {               \
    DISPATCH(conv_backward, WIDE, T)                                                                              \
  }                                                                                                               \
  extern "C" __global__ void __launch_bounds__(THREADS, 8) conv_weight_sum_##type(const ConvWeightSumArgs a) {    \
    conv_weight_sum<T>(a);                                                                                        \
  }                                                                                                               \
  extern "C" __global__ void __launch_bounds__(THREADS, 8) conv_decode_##type(const ConvDecodeArgs a) {           \
    DISPATCH(conv_decode, WIDE, T)                                                                                \
  }                                                                                                               \
  extern "C" __global__ void __launch_bounds__(THREADS, 8) conv_decode_state_##type(const ConvDecodeArgs a) {     \
    DISPATCH(conv_decode_state, WIDE, T)                                                                          \
  }

KERNELS(float, f32)
KERNELS(bf16, bf16)
