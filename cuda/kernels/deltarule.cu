// DeltaRule and DeltaRuleDecode. Both run `advance`, so a row's bits do not depend on which computes it.
#include "deltarule.cuh"

struct DeltaRuleArgs {
  const void *qkv, *gate_a, *gate_b, *a_log, *dt_bias;
  void *out;
  const void *links; // DeltaRule only, like the next line
  float *u, *stack;
  const int *cached, *slot, *draft; // DeltaRuleDecode only, like the next line; draft may be null
  float *state;
  int key_heads, value_heads, key_size, value_size;
  float query_scale;
  int seq_len, depth;
  int rows, slots, cache_len;
};

// advance runs `rows` rows, from row `first` of the tensors on, through a strip of S. With TRAIN, it follows the links
// and saves U.
//
// A row costs a thread four instructions per element of S, and ten loads and twelve shuffles at D = 128. It must move
// q, k, v, Out and U; the strips of a head share q and k through the L2 cache. On an L4, both limits are about equal.
// Out is computed as S′ᵀq + (k·q)·u, so that the two reductions of a row overlap.
template <typename T, int D, bool TRAIN> __device__ __forceinline__ void advance(const DeltaRuleArgs &a, Strip<D> &s, i64 first, int rows) {
  struct alignas(16) Scalars {
    float decay, beta, kq;
    float padding; // zeroed, because the 16-byte load reads it
  };
  struct alignas(16) Shared {
    float q[TILE][D], k[TILE][D], v[TILE][STRIP], u[TILE][STRIP], out[TILE][STRIP];
    Scalars scalars[TILE];
    Route routes[TILE];
  };
  __shared__ Shared tile;
  const Head head(a, blockIdx.y);
  const int strip = blockIdx.x * STRIP;
  Tree<DeltaRuleArgs> tree = {a, a.key_size};
  KeyInputs<T, D> in = {{a, head.h}};
  Fetched<T, STRIP> values;

  const auto fetch = [&](int row) {
    in.fetch(head, first + row);
    values.fetch(a.qkv, head.v(first + row) + strip);
    if (TRAIN) tree.fetch(row);
  };
  const auto stage = [&](int row) {
    const Factors f = in.stage(tile.q, tile.k, a.query_scale);
    const float kq = in.k.dot(in.q) * f.k * f.q;
    if (tile_column() == 0) tile.scalars[tile_row()] = {f.decay, f.beta, kq};
    values.stage(tile.v);
    if (TRAIN) tree.stage(tile.routes, row);
  };
  const auto step = [&](int r, int) {
    float q[D / PARTS], k[D / PARTS], v[2], u[2], out[2];
    const Scalars f = tile.scalars[r];
    const Route route = TRAIN ? tile.routes[r] : Route{Route::PREVIOUS, -1};
    s.read_vector(k, tile.k[r]);
    s.read_vector(q, tile.q[r]);
    s.read_pair(v, tile.v[r]);
    tree.inherit(s, route);
    s.dot(u, k);
    s.dot(out, q);
#pragma unroll
    for (int c = 0; c < 2; c++) {
      u[c] = f.beta * fmaf(-f.decay, u[c], v[c]);
      out[c] = fmaf(f.kq, u[c], f.decay * out[c]);
    }
    s.update(f.decay, k, u);
    s.write_pair(tile.out[r], out);
    if (TRAIN) s.write_pair(tile.u[r], u);
    tree.keep(s, route);
  };
  const auto write = [&](int row) {
    write_strip<T>(a.out, head.out(first + row) + strip, tile.out);
    if (TRAIN) write_strip<float>(a.u, head.out(first + row) + strip, tile.u);
  };
  sweep<false>(rows, fetch, stage, step, write);
}

template <typename T, int D> __device__ __forceinline__ void delta_rule(const DeltaRuleArgs &a) {
  Strip<D> s;
  advance<T, D, true>(a, s, i64(blockIdx.z) * a.seq_len, a.seq_len);
}

// find_rows returns the number of rows of a slot, and the first of them. It traps if they are not adjacent.
__device__ __forceinline__ int find_rows(const DeltaRuleArgs &a, int slot, int &first) {
  int count = 0;
#pragma unroll 1
  for (int base = 0; base < a.rows; base += 32) {
    const int row = base + threadIdx.x % 32;
    const bool found = row < a.rows && decode_slot(a, row) == slot;
    const u32 lanes = __ballot_sync(0xffffffffu, found);
    if (count == 0) first = base + __ffs(lanes) - 1;
    count += __popc(lanes);
    if (found && row >= first + count) __trap();
  }
  return count;
}

// delta_rule_decode has a grid of strips × value heads × (slots + 1); the extra blocks clear Out in the padding rows.
// With one row per slot it is memory-bound: it reads and writes each state, and a block has its whole strip in flight.
template <typename T, int D> __device__ __forceinline__ void delta_rule_decode(const DeltaRuleArgs &a) {
  const int slot = blockIdx.z, strip = blockIdx.x * STRIP;
  if (slot == a.slots) {
    const Head head(a, blockIdx.y);
    const float zeros[4] = {};
#pragma unroll 1
    for (int row = tile_row(); row < a.rows; row += TILE)
      if (decode_slot(a, row) < 0) store(static_cast<T *>(a.out) + head.out(row) + strip + tile_column(), 0, zeros);
    return;
  }
  int first = 0;
  const int rows = find_rows(a, slot, first);
  if (rows == 0) return;
  float *state = a.state + (i64(slot) * a.value_heads + blockIdx.y) * (a.key_size * a.value_size) + strip;
  Strip<D> s;
  if (a.cached[first] > 0) s.each(state, a.key_size, a.value_size, [](float (&pair)[2], float *at) { load(pair, at, 0); });
  int part = a.draft ? 1 : rows; // the rows before the drafts, and then the drafts
#pragma unroll 1
  while (part < rows && !a.draft[first + part]) part++;
#pragma unroll 1
  for (int done = 0; done < rows; part = rows - done) {
    advance<T, D, false>(a, s, first + done, part);
    if (done == 0) s.save(state, a.key_size, a.value_size);
    done += part;
  }
}

#define KERNELS(T, type, D)                                                                                          \
  extern "C" __global__ void __launch_bounds__(THREADS, 3) delta_rule_h##D##_##type(const DeltaRuleArgs a) {         \
    delta_rule<T, D>(a);                                                                                             \
  }                                                                                                                  \
  extern "C" __global__ void __launch_bounds__(THREADS, 3) delta_rule_decode_h##D##_##type(const DeltaRuleArgs a) {  \
    delta_rule_decode<T, D>(a);                                                                                      \
  }

KERNELS(float, f32, 32)
KERNELS(float, f32, 128)
KERNELS(bf16, bf16, 32)
KERNELS(bf16, bf16, 128)
