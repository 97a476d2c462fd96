// DeltaRuleBackward, in four launches:
//   - values runs Z from the last row to the first, for r.
//   - keys runs Zᵀ from the last row to the first, for Z·u. Then it rebuilds Sᵀ, for dq, dk and the exact dg.
//   - rows adds the value heads of each key head, and writes DQKV, DB and each row's own terms of dg.
//   - gates adds dg up the trees, and writes DA, DALog and DDTBias.
//
// Each of the three passes has the arithmetic of the forward pass. With the fp32 scratch, the launches move about 13 KB
// per row and head at size 128. On an L4 that takes longer than the arithmetic, unless the L2 cache holds it.
#include "deltarule.cuh"

struct DeltaRuleBackwardArgs {
  const void *qkv, *gate_a, *gate_b, *a_log, *dt_bias, *links;
  const float *u;
  const void *dout;
  void *dqkv, *da, *db, *da_log, *ddt_bias;
  // The scratch. The first five are indexed by row and value head.
  float *r, *dq, *dk;  // dq and dk are those of the normalized q and k
  void *factors;       // Factors
  float *exact;        // MAX_STRIPS parts of dg, in every EXACT_EVERY-th row
  float *stack;        // the slots
  float *checkpoints;  // (e^g·Z′)ᵀ of every EXACT_EVERY-th row
  float *dg;           // [seqs,value_heads,seq_len]
  int key_heads, value_heads, key_size, value_size;
  float query_scale;
  int seqs, seq_len, depth;
  u32 wide_parameters; // da_log and ddt_bias are fp32
  u32 accumulate;
};
typedef DeltaRuleBackwardArgs Args;

constexpr int WARPS = THREADS / 32, MAX_STRIPS = 4, EXACT_EVERY = 64;

// Below this g, dg counts as zero: its rounding error, which DALog multiplies by g, would be all that is left.
constexpr float MIN_LOG_DECAY = -50;

// backward_values has a strip of Z, whose columns are elements of a value. It also saves the Factors.
template <typename T, int D> __device__ __forceinline__ void backward_values(const Args &a) {
  struct alignas(16) Shared {
    float q[TILE][D], k[TILE][D], dout[TILE][STRIP], r[TILE][STRIP];
    Factors factors[TILE];
    Route routes[TILE];
  };
  __shared__ Shared tile;
  const Head head(a, blockIdx.y);
  const int strip = blockIdx.x * STRIP;
  const i64 first = i64(blockIdx.z) * a.seq_len;
  Tree<Args> tree = {a, a.key_size};
  KeyInputs<T, D> in = {{a, head.h}};
  Fetched<T, STRIP> douts;
  Strip<D> z;

  const auto fetch = [&](int row) {
    in.fetch(head, first + row);
    douts.fetch(a.dout, head.out(first + row) + strip);
    tree.fetch(row);
  };
  const auto stage = [&](int row) {
    const Factors f = in.stage(tile.q, tile.k, a.query_scale);
    if (tile_column() == 0) tile.factors[tile_row()] = f;
    douts.stage(tile.dout);
    tree.stage(tile.routes, row);
  };
  const auto step = [&](int i, int) {
    float q[D / PARTS], k[D / PARTS], dout[2], r[2];
    const Factors f = tile.factors[i];
    const Route route = tile.routes[i];
    z.read_vector(q, tile.q[i]);
    z.read_vector(k, tile.k[i]);
    z.read_pair(dout, tile.dout[i]);
    tree.collect(z, route);
    z.update(1, q, dout);
    z.dot(r, k);
    z.write_pair(tile.r[i], r);
    const float scale = -f.decay * f.beta;
    z.update(f.decay, k, {scale * r[0], scale * r[1]});
    tree.pass_on(z, route);
  };
  const auto write = [&](int row) {
    write_strip<float>(a.r, head.out(first + row) + strip, tile.r);
    if (strip + tile_column() == 0) static_cast<Factors *>(a.factors)[head.gate(first + row)] = tile.factors[tile_row()];
  };
  sweep<true>(a.seq_len, fetch, stage, step, write);
}

// backward_keys has a strip of Zᵀ and then of Sᵀ, whose columns are elements of a key. A thread has the same elements
// in both passes, so it reads only its own part of a checkpoint.
template <typename T, int D> __device__ __forceinline__ void backward_keys(const Args &a) {
  struct alignas(16) Shared {
    float dout[TILE][D], u[TILE][D], r[TILE][D], k[TILE][STRIP], dk[TILE][STRIP];
    float q[TILE][STRIP]; // dq in the second pass
    Factors factors[TILE];
    Route routes[TILE];
    float exact[WARPS];
  };
  __shared__ Shared tile;
  const Head head(a, blockIdx.y);
  const int strip = blockIdx.x * STRIP, size = a.value_size;
  const i64 first = i64(blockIdx.z) * a.seq_len;
  Tree<Args> tree = {a, size};
  Fetched<T, D> douts;
  Fetched<float, D> us, rs;
  Fetched<T, STRIP> qs, ks;
  Fetched<float, STRIP> dks;
  Factors factors;
  Strip<D> m;

  const auto gradient_at = [&](int row) { return head.gate(first + row) * a.key_size + strip; };
  const auto checkpoint = [&](int row) { return saved_strip(a.checkpoints, (a.seq_len - 1) / EXACT_EVERY + 1, row / EXACT_EVERY, size); };
  const auto fetch = [&](int row) {
    douts.fetch(a.dout, head.out(first + row), size);
    us.fetch(a.u, head.out(first + row), size);
    rs.fetch(a.r, head.out(first + row), size);
    ks.fetch(a.qkv, head.k(first + row) + strip);
    factors = static_cast<const Factors *>(a.factors)[head.gate(first + row)];
    tree.fetch(row);
  };
  const auto stage = [&](int row) {
    douts.stage(tile.dout);
    us.stage(tile.u);
    rs.stage(tile.r);
    ks.stage(tile.k, factors.k);
    if (tile_column() == 0) tile.factors[tile_row()] = factors;
    tree.stage(tile.routes, row);
  };

  const auto reverse_step = [&](int i, int row) {
    float x[D / PARTS], q[2], k[2], dk[2];
    const Factors f = tile.factors[i];
    const Route route = tile.routes[i];
    m.read_vector(x, tile.dout[i]);
    m.read_pair(q, tile.q[i]);
    m.read_pair(k, tile.k[i]);
    tree.collect(m, route);
    m.update(1, x, q);
    m.read_vector(x, tile.u[i]);
    m.dot(dk, x);
    m.read_vector(x, tile.r[i]);
    const float scale = -f.decay * f.beta;
    m.update(f.decay, x, {scale * k[0], scale * k[1]});
    m.write_pair(tile.dk[i], dk);
    if (row % EXACT_EVERY == 0) m.save(checkpoint(row), size);
    tree.pass_on(m, route);
  };
  sweep<true>(
      a.seq_len, [&](int row) { fetch(row), qs.fetch(a.qkv, head.q(first + row) + strip); },
      [&](int row) { stage(row), qs.stage(tile.q, factors.q); }, reverse_step,
      [&](int row) { write_strip<float>(a.dk, gradient_at(row), tile.dk); });
  __syncthreads(); // threads beyond the last row fetch its dk

  const auto forward_step = [&](int i, int row) {
    float x[D / PARTS], k[2], dq[2], recalled[2];
    const Factors f = tile.factors[i];
    const Route route = tile.routes[i];
    m.read_pair(k, tile.k[i]);
    tree.inherit(m, route);
    if (row % EXACT_EVERY == 0) {
      float dg = 0;
      m.each(checkpoint(row), size, STRIP, [&](float (&s)[2], float *at) {
        float z[2];
        load(z, at, 0);
        dg = fmaf(z[0], s[0], fmaf(z[1], s[1], dg));
      });
      dg = warp_sum(dg);
      if (threadIdx.x % 32 == 0) tile.exact[threadIdx.x / 32] = dg;
    }
    m.read_vector(x, tile.r[i]); // any earlier, it spills on sm_90
    m.dot(recalled, x);
    m.read_vector(x, tile.u[i]);
    m.update(f.decay, x, k);
    m.read_vector(x, tile.dout[i]);
    m.dot(dq, x);
    m.write_pair(tile.q[i], dq);
    if (m.part() == 0) {
      const float scale = -f.decay * f.beta;
      float dk[2];
      m.read_pair(dk, tile.dk[i]);
      m.write_pair(tile.dk[i], {fmaf(scale, recalled[0], dk[0]), fmaf(scale, recalled[1], dk[1])});
    }
    tree.keep(m, route);
  };
  const auto forward_write = [&](int row) {
    write_strip<float>(a.dq, gradient_at(row), tile.q);
    write_strip<float>(a.dk, gradient_at(row), tile.dk);
    if (threadIdx.x == 0 && row % EXACT_EVERY == 0)
      a.exact[head.gate(first + row) * MAX_STRIPS + blockIdx.x] = (tile.exact[0] + tile.exact[1]) + (tile.exact[2] + tile.exact[3]);
  };
  sweep<false>(
      a.seq_len, [&](int row) { fetch(row), dks.fetch(a.dk, gradient_at(row)); }, [&](int row) { stage(row), dks.stage(tile.dk); },
      forward_step, forward_write);
}

// LaneVector is a vector of up to 128 elements, of which each lane of a warp has four.
struct LaneVector {
  float x[4] = {};

  static __device__ __forceinline__ int lane() { return threadIdx.x % 32; }

  template <typename T> static __device__ __forceinline__ LaneVector read(const void *tensor, i64 first, int size) {
    LaneVector v;
    if (4 * lane() < size) load(v.x, static_cast<const T *>(tensor) + first, lane());
    return v;
  }
  template <typename T> __device__ __forceinline__ void write(void *tensor, i64 first, int size) const {
    if (4 * lane() < size) store(static_cast<T *>(tensor) + first, lane(), x);
  }
  __device__ __forceinline__ LaneVector operator*(float s) const { return {{s * x[0], s * x[1], s * x[2], s * x[3]}}; }
  __device__ __forceinline__ LaneVector operator+(const LaneVector &o) const { return {{x[0] + o.x[0], x[1] + o.x[1], x[2] + o.x[2], x[3] + o.x[3]}}; }
  __device__ __forceinline__ float dot(const LaneVector &o) const { return warp_sum(x[0] * o.x[0] + x[1] * o.x[1] + x[2] * o.x[2] + x[3] * o.x[3]); }
};

// l2_norm_backward returns the gradient of x, given that of factor·x, where factor is scale/√(Σx² + ε).
__device__ __forceinline__ LaneVector l2_norm_backward(const LaneVector &dy, const LaneVector &x, float factor) {
  return (dy + x * (-dy.dot(x) / (x.dot(x) + L2_EPS))) * factor;
}

// backward_rows is memory-bound. It has a warp for each row and key head; the grid is rows × key heads × sequences.
template <typename T> __device__ __forceinline__ void backward_rows(const Args &a) {
  const int position = blockIdx.x * WARPS + threadIdx.x / 32, group = a.value_heads / a.key_heads;
  if (position >= a.seq_len) return;
  const i64 row = i64(blockIdx.z) * a.seq_len + position;
  Head head(a, blockIdx.y * group);
  const LaneVector q = LaneVector::read<T>(a.qkv, head.q(row), a.key_size), k = LaneVector::read<T>(a.qkv, head.k(row), a.key_size);
  LaneVector dq_sum, dk_sum;
  Factors f;
#pragma unroll 1
  do {
    const i64 gate = head.gate(row);
    const LaneVector dq = LaneVector::read<float>(a.dq, gate * a.key_size, a.key_size), dk = LaneVector::read<float>(a.dk, gate * a.key_size, a.key_size);
    const LaneVector r = LaneVector::read<float>(a.r, head.out(row), a.value_size), u = LaneVector::read<float>(a.u, head.out(row), a.value_size);
    const LaneVector v = LaneVector::read<T>(a.qkv, head.v(row), a.value_size);
    const float b = to_float(element<T>(a.gate_b, gate));
    f = static_cast<const Factors *>(a.factors)[gate];
    dq_sum = dq_sum + dq, dk_sum = dk_sum + dk;
    (r * f.beta).write<T>(a.dqkv, head.v(row), a.value_size);
    const float db = logistic(-b) * r.dot(u);
    float dg;
    if (position % EXACT_EVERY == 0) dg = warp_sum(q.lane() * STRIP < a.key_size ? a.exact[gate * MAX_STRIPS + q.lane()] : 0.0f);
    else dg = f.q * q.dot(dq) - f.beta * v.dot(r);
    if (q.lane() == 0) {
      static_cast<T *>(a.db)[gate] = from_float<T>(db);
      a.dg[(i64(blockIdx.z) * a.value_heads + head.h) * a.seq_len + position] = dg;
    }
  } while (++head.h < (blockIdx.y + 1) * group);
  l2_norm_backward(dq_sum, q, f.q).write<T>(a.dqkv, head.q(row), a.key_size);
  l2_norm_backward(dk_sum, k, f.k).write<T>(a.dqkv, head.k(row), a.key_size);
}

// backward_gates has a block for each value head, and is latency-bound. A warp takes one sequence at a time, and 32 of its
// rows from the last to the first. Only lane row%32 adds to a row's dg, whether in a register or in memory.
template <typename T> __device__ __forceinline__ void backward_gates(const Args &a) {
  __shared__ float partial[WARPS];
  const Head head(a, blockIdx.x);
  const Decay<T> decay(a, head.h);
  const int lane = threadIdx.x % 32;
  float da_log = 0, ddt_bias = 0;
#pragma unroll 1
  for (int seq = threadIdx.x / 32; seq < a.seqs; seq += WARPS) {
    const Forest forest(a.links, seq, a.seq_len);
    float *dgs = a.dg + (i64(seq) * a.value_heads + head.h) * a.seq_len;
    float carry = 0; // for the lane's next row
#pragma unroll 1
    for (int row = (a.seq_len - 1) / 32 * 32 + lane; row >= 0; row -= 32) {
      const bool present = row < a.seq_len;
      const i64 gate = head.gate(i64(seq) * a.seq_len + row);
      const T gate_a = present ? element<T>(a.gate_a, gate) : T{};
      float dg = present ? dgs[row] + carry : 0.0f;
      const int parent = present ? forest.parent(row) : -1;
      const float g = decay.g(gate_a);
      const float mask = parent < 0 || g < MIN_LOG_DECAY ? 0.0f : 1.0f; // multiplying by it keeps a NaN
      const int target = parent % EXACT_EVERY == 0 ? -1 : parent;
      carry = 0;
#pragma unroll 4
      for (int child = 31; child >= 0; child--) {
        const float x = __shfl_sync(0xffffffffu, mask * dg, child);
        const int to = __shfl_sync(0xffffffffu, target, child);
        if (to == row) dg += x;
        if (to == row - 32) carry += x;
        if (to % 32 == lane && to < row - 32) dgs[to] += x;
      }
      if (present) {
        const float da = -mask * dg * decay.rate * logistic(to_float(gate_a) + decay.bias);
        static_cast<T *>(a.da)[gate] = from_float<T>(da);
        da_log += mask * dg * g, ddt_bias += da;
      }
    }
  }
  da_log = block_sum<WARPS>(da_log, partial), ddt_bias = block_sum<WARPS>(ddt_bias, partial);
  if (threadIdx.x >= 2) return;
  void *to = threadIdx.x == 0 ? a.da_log : a.ddt_bias;
  const float sum = threadIdx.x == 0 ? da_log : ddt_bias;
  if (sizeof(T) == 4 || a.wide_parameters) store_or_add<float>(to, head.h, sum, a.accumulate);
  else store_or_add<T>(to, head.h, sum, a.accumulate);
}

// With three blocks per SM, backward_keys spills in fp32 on sm_90.
template <typename T> constexpr int KEYS_BLOCKS = sizeof(T) == 2 ? 3 : 2;

#define PASSES(T, type, D)                                                                                                            \
  extern "C" __global__ void __launch_bounds__(THREADS, 3) delta_rule_backward_values_h##D##_##type(const DeltaRuleBackwardArgs a) {  \
    backward_values<T, D>(a);                                                                                                         \
  }                                                                                                                                   \
  extern "C" __global__ void __launch_bounds__(THREADS, KEYS_BLOCKS<T>)                                                               \
      delta_rule_backward_keys_h##D##_##type(const DeltaRuleBackwardArgs a) {                                                         \
    backward_keys<T, D>(a);                                                                                                           \
  }

#define KERNELS(T, type)                                                                                                              \
  PASSES(T, type, 32)                                                                                                                 \
  PASSES(T, type, 128)                                                                                                                \
  extern "C" __global__ void __launch_bounds__(THREADS, 6) delta_rule_backward_rows_##type(const DeltaRuleBackwardArgs a) {           \
    backward_rows<T>(a);                                                                                                              \
  }                                                                                                                                   \
  extern "C" __global__ void __launch_bounds__(THREADS, 6) delta_rule_backward_gates_##type(const DeltaRuleBackwardArgs a) {          \
    backward_gates<T>(a);                                                                                                             \
  }

KERNELS(float, f32)
KERNELS(bf16, bf16)
