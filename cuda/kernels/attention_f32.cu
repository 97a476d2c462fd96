// Causal attention over packed documents in fp32, forward and backward, for head sizes 64, 128 and 256. These kernels
// are deterministic but not optimized, because fp32 is only used for comparisons. attention.cu has the fast ones.
//
// One warp computes one output row of one head, with D/32 consecutive elements per lane, and visits the other rows one
// by one. Each score is a warp reduction, so shuffles dominate; its two input rows come from L1 and L2.
#include "attention_f32.cuh"

// The fp32 version of AttentionArgs in attention.cu. All head sizes share the same code.
struct AttentionArgs {
  const float *q, *k, *v;
  const int *start;
  const int *end; // null if there is no tree mask
  float *out;
  float *lse;
  i64 rows; // total over all sequences
  int seq_len, heads, kv_heads;
  float scale;
};

struct AttentionBackwardArgs {
  const float *q, *k, *v;
  const int *start;
  const int *end; // null if there is no tree mask
  const float *out;
  const float *lse;
  const float *dout;
  float *d;
  float *sums; // unused: the fp32 kernels write no partial sums
  float *dq, *dk, *dv;
  i64 rows; // total over all sequences
  int seq_len, heads, kv_heads;
  int parts, per; // the query heads are not split in fp32: parts is 1, and per is heads / kv_heads
  float scale;
};

constexpr int THREADS = 128;

// WarpTask is the (row, head) pair whose output this warp computes.
struct WarpTask {
  i64 row, first; // this row and the first row of its sequence, both counted over all sequences
  int head;
  bool valid;

  __device__ __forceinline__ WarpTask(i64 rows, int seq_len, int heads) {
    const i64 i = i64(blockIdx.x) * (THREADS / 32) + threadIdx.x / 32;
    row = i / heads;
    head = int(i % heads);
    first = row / seq_len * seq_len;
    valid = row < rows;
  }
};

// end_of returns End (the tree mask) for p's row, or seq_len if there is no mask. It traps if End is out of range.
__device__ __forceinline__ int end_of(const int *end, const WarpTask &p, int seq_len) {
  const int next_row = int(p.row - p.first) + 1;
  return end == nullptr ? seq_len : next_row + in_range(int(u32(end[p.row]) - u32(next_row)), seq_len - next_row + 1);
}

template <int D> __device__ __forceinline__ void forward(const AttentionArgs &a) {
  const WarpTask p(a.rows, a.seq_len, a.heads);
  if (!p.valid) return;
  const int kv_head = p.head / (a.heads / a.kv_heads), at = int(p.row - p.first);
  const i64 self = p.row * a.heads + p.head;
  const Row<D> q(a.q + self * D);
  end_of(a.end, p, a.seq_len); // called only to trap if End is out of range
  Row<D> out;
  float row_max = neg_inf(), sum = 0;
  for (int j = in_range(a.start[p.row], at + 1); j <= at; j++) {
    if (a.end != nullptr && a.end[p.first + j] <= at) continue;
    const i64 other = ((p.first + j) * a.kv_heads + kv_head) * D;
    const float score = a.scale * dot(q, Row<D>(a.k + other));
    if (score == neg_inf()) continue; // the score overflowed to −∞, and exp(−∞ − −∞) would be NaN
    if (score > row_max) {
      const float rescale = expf(row_max - score);
      sum *= rescale;
      out.scale(rescale);
      row_max = score;
    }
    const float e = expf(score - row_max);
    sum += e;
    out.add(e, Row<D>(a.v + other));
  }
  out.scale(1 / sum);
  out.write(a.out + self * D);
  if (threadIdx.x % 32 == 0) a.lse[self] = row_max + logf(sum);
}

template <int D> __device__ __forceinline__ void backward_d(const AttentionBackwardArgs &a) {
  const WarpTask p(a.rows, a.seq_len, a.heads);
  if (!p.valid) return;
  const i64 self = p.row * a.heads + p.head;
  const float d = dot(Row<D>(a.dout + self * D), Row<D>(a.out + self * D));
  if (threadIdx.x % 32 == 0) a.d[self] = d;
}

template <int D> __device__ __forceinline__ void backward_q(const AttentionBackwardArgs &a) {
  const WarpTask p(a.rows, a.seq_len, a.heads);
  if (!p.valid) return;
  const int kv_head = p.head / (a.heads / a.kv_heads), at = int(p.row - p.first);
  const i64 self = p.row * a.heads + p.head;
  const Row<D> q(a.q + self * D), dout(a.dout + self * D);
  const float lse = a.lse[self], d = a.d[self];
  Row<D> dq;
  for (int j = in_range(a.start[p.row], at + 1); j <= at; j++) {
    if (a.end != nullptr && a.end[p.first + j] <= at) continue;
    const i64 other = ((p.first + j) * a.kv_heads + kv_head) * D;
    const Row<D> k(a.k + other), v(a.v + other);
    dq.add(expf(a.scale * dot(q, k) - lse) * (dot(dout, v) - d), k);
  }
  dq.scale(a.scale);
  dq.write(a.dq + self * D);
}

template <int D> __device__ __forceinline__ void backward_kv(const AttentionBackwardArgs &a) {
  const WarpTask p(a.rows, a.seq_len, a.kv_heads);
  if (!p.valid) return;
  const int group = a.heads / a.kv_heads, at = int(p.row - p.first);
  const i64 self = (p.row * a.kv_heads + p.head) * D;
  const Row<D> k(a.k + self), v(a.v + self);
  const int end = end_of(a.end, p, a.seq_len);
  Row<D> dk, dv;
  for (int head = p.head * group; head < (p.head + 1) * group; head++) {
    for (int i = at; i < end; i++) {
      if (a.start[p.first + i] > at) continue;
      const i64 other = (p.first + i) * a.heads + head;
      const Row<D> q(a.q + other * D), dout(a.dout + other * D);
      const float e = expf(a.scale * dot(q, k) - a.lse[other]);
      dv.add(e, dout);
      dk.add(e * (dot(dout, v) - a.d[other]), q);
    }
  }
  dk.scale(a.scale);
  dk.write(a.dk + self);
  dv.write(a.dv + self);
}

#define KERNELS(D)                                                                                         \
  extern "C" __global__ void __launch_bounds__(THREADS, 4)                                                  \
  attention_h##D##_f32(const AttentionArgs a) { forward<D>(a); }                                           \
  extern "C" __global__ void __launch_bounds__(THREADS, 4)                                                  \
  attention_backward_d_h##D##_f32(const AttentionBackwardArgs a) { backward_d<D>(a); }                     \
  extern "C" __global__ void __launch_bounds__(THREADS, 4)                                                  \
  attention_backward_q_h##D##_f32(const AttentionBackwardArgs a) { backward_q<D>(a); }                     \
  extern "C" __global__ void __launch_bounds__(THREADS, 4)                                                  \
  attention_backward_kv_h##D##_f32(const AttentionBackwardArgs a) { backward_kv<D>(a); }

KERNELS(64)
KERNELS(128)
KERNELS(256)
