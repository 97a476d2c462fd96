// Attention without the causal mask, over a whole image or within windows. In bf16, these are the causal kernels with
// another mask, and have their costs per score and their resources. A warp computes only the tiles that overlap its own
// windows. The fp32 kernels are not optimized, like those of attention_f32.cu.
#include "attention_backward.cuh"
#include "attention_f32.cuh"
#include "attention_forward.cuh"

struct AttentionBidirectionalArgs {
  const void *q, *k, *v;
  const int *length;      // null with windows
  const int *start, *end; // null without windows
  void *out;
  float *lse;       // may be null in the forward pass
  const void *dout; // this and the next four are for the backward pass
  float *d;
  void *dq, *dk, *dv;
  int rows, heads;
  float scale;
};

// Range is rows [begin, end).
struct Range {
  int begin, end;

  __device__ __forceinline__ bool contains(int row) const { return u32(row - begin) < u32(end - begin); }
  __device__ __forceinline__ bool overlaps(int row, int n) const { return row < end && row + n > begin; }
};

// BidirectionalRows replaces the causal mask of Rows.
template <int M> struct BidirectionalRows : Rows<M> {
  Range of_row[2 * M], of_warp; // the keys of each of the lane's rows, and of any of the warp's
  int block_end;                // the end of the thread block's keys
  bool uniform;                 // all of the warp's rows have the same keys

  using Rows<M>::Rows;
  __device__ __forceinline__ int keys(int) const { return block_end; }
  __device__ __forceinline__ int end_key(int, int) const { return block_end; }
  __device__ __forceinline__ bool sees(int key, int n) const { return this->any && of_warp.overlaps(key, n); }
  __device__ __forceinline__ bool sees_all(int key, int n) const { return uniform && key >= of_warp.begin && key + n <= of_warp.end; }
  __device__ __forceinline__ bool hides(int i, int key) const { return !of_row[i].contains(key); }
};

// KeyMask is either of the two masks. Windows are consecutive, so consecutive rows have consecutive keys.
struct KeyMask {
  const int *start, *end;
  int rows, length; // keys from `length` on are padding

  // The constructor traps unless Length is from 1 to a.rows.
  __device__ __forceinline__ explicit KeyMask(const AttentionBidirectionalArgs &a) : start(a.start), end(a.end), rows(a.rows) {
    length = start == nullptr ? in_range(int(u32(*a.length) - 1), rows) + 1 : rows;
  }

  // check traps unless a row continues the previous row's window, or begins the next. An operation's first kernel
  // checks every row before using its window. Later kernels rely on that.
  __device__ __forceinline__ void check(int row) const {
    if (start == nullptr || row >= rows) return;
    const int begin = in_range(start[row], row + 1), stop = end[row];
    in_range(int(u32(stop) - u32(row + 1)), rows - row);
    const bool continues = row > 0 && end[row - 1] > row;
    if (continues ? begin != start[row - 1] || stop != end[row - 1] : begin != row) __trap();
  }

  // windows returns the union of the windows of n rows. Rows past the end count as the last one.
  __device__ __forceinline__ Range windows(int row, int n) const { return {start[min(row, rows - 1)], end[min(row + n, rows) - 1]}; }

  // keys returns the keys that any of n queries attends to.
  __device__ __forceinline__ Range keys(int query, int n) const { return start == nullptr ? Range{0, length} : windows(query, n); }

  // viewers returns the queries that attend to any of n keys.
  __device__ __forceinline__ Range viewers(int key, int n) const {
    if (key >= length) return {0, 0};
    return start == nullptr ? Range{0, rows} : windows(key, n);
  }

  // query_mask returns the mask of a warp's queries, in the thread block that starts at row `block`.
  template <int M> __device__ __forceinline__ BidirectionalRows<M> query_mask(int block) const {
    BidirectionalRows<M> r(block, rows);
    r.from = keys(block, ROWS).begin;
    r.block_end = keys(block, ROWS).end;
    r.of_warp = keys(r.first, 16 * M);
    r.uniform = keys(r.first, 1).end == r.of_warp.end;
#pragma unroll
    for (int i = 0; i < 2 * M; i++) r.of_row[i] = keys(r.row[i], 1);
    return r;
  }
};

// Operands gives the arguments their type, and the fields that attention_backward.cuh expects.
template <typename T> struct Operands {
  const T *q, *k, *v, *dout;
  T *out, *dq, *dk, *dv;
  float *lse, *d, *sums = nullptr;
  const int *start = nullptr, *end = nullptr; // of the causal mask
  KeyMask mask;
  i64 rows;
  int seq_len, heads, kv_heads, parts = 1, per = 1;
  float scale;

  __device__ __forceinline__ explicit Operands(const AttentionBidirectionalArgs &a)
      : q(static_cast<const T *>(a.q)), k(static_cast<const T *>(a.k)), v(static_cast<const T *>(a.v)),
        dout(static_cast<const T *>(a.dout)), out(static_cast<T *>(a.out)), dq(static_cast<T *>(a.dq)),
        dk(static_cast<T *>(a.dk)), dv(static_cast<T *>(a.dv)), lse(a.lse), d(a.d), mask(a), rows(a.rows), seq_len(a.rows),
        heads(a.heads), kv_heads(a.heads), scale(a.scale) {}
};

template <int D> __device__ __forceinline__ void attend(const Operands<bf16> &a) {
  const int block = blockIdx.z * ROWS;
  if (threadIdx.x < ROWS) a.mask.check(block + threadIdx.x);
  __syncthreads(); // no warp may use a window before it is checked
  const QueryBlock queries{a.q, a.k, a.v, a.out, a.lse, 0, block, a.seq_len, a.heads, a.heads, a.scale};
  forward<D, true, true>(queries, a.mask.query_mask<m_tiles<D>>(block), Ends{}, [] { return i64(0); });
}

template <int D> __device__ __forceinline__ void compute_d(const Operands<bf16> &a) {
  const i64 thread = i64(blockIdx.x) * D_THREADS + threadIdx.x;
  if (thread < a.rows) a.mask.check(int(thread));
  backward_d<D>(a);
}
template <int D> __device__ __forceinline__ void compute_dkv(const Operands<bf16> &a) { backward_kv<D, false>(a); }
template <int D> __device__ __forceinline__ void compute_dq(const Operands<bf16> &a) { backward_q<D, false>(a); }

// HeadRow is the row and head that a warp of the fp32 kernels computes.
struct HeadRow {
  i64 index; // row·heads + head
  int row, head;

  __device__ __forceinline__ explicit HeadRow(int heads)
      : index(blockIdx.x * 4 + threadIdx.x / 32), row(int(index) / heads), head(int(index) % heads) {}
};

template <int D> __device__ __forceinline__ void attend(const Operands<float> &a) {
  const HeadRow self(a.heads);
  if (self.row >= a.seq_len) return;
  a.mask.check(self.row);
  const Range keys = a.mask.keys(self.row, 1);
  const Row<D> q(a.q + self.index * D);
  Row<D> out;
  float row_max = neg_inf(), sum = 0;
#pragma unroll 1
  for (int key = keys.begin; key < keys.end; key++) {
    const i64 other = key * a.heads + self.head;
    const float score = a.scale * dot(q, Row<D>(a.k + other * D));
    if (score == neg_inf()) continue; // the score overflowed to −∞, and exp(−∞ − −∞) would be NaN
    const float new_max = fmaxf(row_max, score), rescale = expf(row_max - new_max), e = expf(score - new_max);
    row_max = new_max;
    sum = sum * rescale + e;
    const Row<D> v(a.v + other * D);
#pragma unroll
    for (int i = 0; i < D / 32; i++) out.x[i] = out.x[i] * rescale + e * v.x[i];
  }
#pragma unroll
  for (int i = 0; i < D / 32; i++) out.x[i] /= sum;
  out.write(a.out + self.index * D);
  if (a.lse != nullptr && threadIdx.x % 32 == 0) a.lse[self.index] = row_max + logf(sum);
}

template <int D> __device__ __forceinline__ void compute_d(const Operands<float> &a) {
  const HeadRow self(a.heads);
  if (self.row >= a.seq_len) return;
  a.mask.check(self.row);
  const float d = dot(Row<D>(a.dout + self.index * D), Row<D>(a.out + self.index * D));
  if (threadIdx.x % 32 == 0) a.d[self.index] = d;
}

template <int D> __device__ __forceinline__ void compute_dkv(const Operands<float> &a) {
  const HeadRow self(a.heads);
  if (self.row >= a.seq_len) return;
  const Range queries = a.mask.viewers(self.row, 1);
  Row<D> dk, dv;
#pragma unroll 1
  for (int query = queries.begin; query < queries.end; query++) {
    const i64 other = query * a.heads + self.head;
    const Row<D> q(a.q + other * D), dout(a.dout + other * D);
    const float p = expf(a.scale * dot(q, Row<D>(a.k + self.index * D)) - a.lse[other]);
    dv.add(p, dout);
    dk.add(p * (dot(dout, Row<D>(a.v + self.index * D)) - a.d[other]), q);
  }
  dk.scale(a.scale);
  dk.write(a.dk + self.index * D);
  dv.write(a.dv + self.index * D);
}

template <int D> __device__ __forceinline__ void compute_dq(const Operands<float> &a) {
  const HeadRow self(a.heads);
  if (self.row >= a.seq_len) return;
  const Range keys = a.mask.keys(self.row, 1);
  const Row<D> q(a.q + self.index * D), dout(a.dout + self.index * D);
  const float lse = a.lse[self.index], d = a.d[self.index];
  Row<D> dq;
#pragma unroll 1
  for (int key = keys.begin; key < keys.end; key++) {
    const i64 other = key * a.heads + self.head;
    const Row<D> k(a.k + other * D), v(a.v + other * D);
    dq.add(expf(a.scale * dot(q, k) - lse) * (dot(dout, v) - d), k);
  }
  dq.scale(a.scale);
  dq.write(a.dq + self.index * D);
}

#define KERNELS(D, T, type, THREADS, BLOCKS)                                                                          \
  extern "C" __global__ void __launch_bounds__(THREADS, BLOCKS)                                                       \
  attention_bidirectional_h##D##_##type(const AttentionBidirectionalArgs a) { attend<D>(Operands<T>(a)); }            \
  extern "C" __global__ void __launch_bounds__(D_THREADS, 6)                                                          \
  attention_bidirectional_d_h##D##_##type(const AttentionBidirectionalArgs a) { compute_d<D>(Operands<T>(a)); }       \
  extern "C" __global__ void __launch_bounds__(THREADS, BLOCKS)                                                       \
  attention_bidirectional_kv_h##D##_##type(const AttentionBidirectionalArgs a) { compute_dkv<D>(Operands<T>(a)); }    \
  extern "C" __global__ void __launch_bounds__(THREADS, BLOCKS)                                                       \
  attention_bidirectional_q_h##D##_##type(const AttentionBidirectionalArgs a) { compute_dq<D>(Operands<T>(a)); }

KERNELS(64, float, f32, 128, 4)
KERNELS(128, float, f32, 128, 4)
KERNELS(64, bf16, bf16, threads<64>, 2)
KERNELS(128, bf16, bf16, threads<128>, 1)
