// Sampling a token from each row of logits, by inverting its cumulative distribution in two levels.
#include "common.cuh"

constexpr int CHUNK = 1024; // device.SampleChunk
constexpr int WARPS = 4, NUCLEUS_WARPS = 16;
constexpr u32 ALL_LANES = 0xffffffffu;
constexpr float LOG2E = 1.44269504f, LN2 = 0.693147181f, LARGEST = 3.402823466e38f;
constexpr float MIN_EXPONENT = -200; // its weight is 0; clamping to it avoids 0·∞

// Part summarizes a chunk. With y = (x − max)·log₂e/temperature, sum is Σ 2^y and moment is Σ y·2^y.
// model_sum is the sum at temperature 1.
struct Part {
  float max, sum, moment, model_sum;
};

struct SampleArgs {
  const float *logits;
  const float *temperature;
  const float *uniform;
  void *parts; // [rows, chunks] Part
  int *token;
  float *log_prob;
  float *entropy;
  const float *top_p;
  float *model_log_prob; // may be null
  int vocab;
  int chunks;
};

__device__ __forceinline__ float exponent_scale(float temperature) {
  return temperature > 0 ? fminf(LOG2E / temperature, LARGEST) : LOG2E;
}

// sample_parts is memory-bound: it reads each logit once. A warp holds a chunk in registers, with 32 coalesced loads
// in flight, so a single row of 248,320 logits has 61 blocks. fmaxf ignores a NaN, but the sum propagates it.
extern "C" __global__ void __launch_bounds__(32 * WARPS, 6) sample_parts_f32(const SampleArgs a) {
  int chunk = blockIdx.y * WARPS + threadIdx.x / 32, first = chunk * CHUNK + threadIdx.x % 32;
  if (chunk >= a.chunks) return;
  const float *from = a.logits + i64(blockIdx.x) * a.vocab + first;
  float x[CHUNK / 32], scale = exponent_scale(*a.temperature);
#pragma unroll
  for (int k = 0; k < CHUNK / 32; k++) x[k] = 32 * k < a.vocab - first ? from[32 * k] : neg_inf();
  Part p = {-LARGEST, 0, 0, 0}; // finite, because −∞ − −∞ is NaN
#pragma unroll
  for (int k = 0; k < CHUNK / 32; k++) p.max = fmaxf(p.max, x[k]);
  p.max = warp_max(p.max);
#pragma unroll
  for (int k = 0; k < CHUNK / 32; k++) {
    float y = (x[k] - p.max) * scale, w = exp2f(y);
    p.sum += w;
    p.moment = fmaf(w, fmaxf(y, MIN_EXPONENT), p.moment);
    p.model_sum += exp2f((x[k] - p.max) * LOG2E);
  }
  p.sum = warp_sum(p.sum);
  p.moment = warp_sum(p.moment);
  p.model_sum = warp_sum(p.model_sum);
  if (threadIdx.x % 32 == 0) static_cast<Part *>(a.parts)[i64(blockIdx.x) * a.chunks + chunk] = p;
}

// search returns the first i < n whose cumulative weight exceeds target, and subtracts the earlier weights from target.
// If rounding leaves none, it returns the last i of positive weight, and makes target huge. A whole warp calls it.
template <typename Weight> __device__ __forceinline__ int search(int n, float &target, const Weight &weight) {
  int lane = threadIdx.x, last = 0;
#pragma unroll 1
  for (int first = 0; first < n; first += 32) {
    float w = first + lane < n ? weight(first + lane) : 0, cumulative = w;
#pragma unroll
    for (int d = 1; d < 32; d *= 2) {
      float before = __shfl_up_sync(ALL_LANES, cumulative, d);
      if (lane >= d) cumulative += before;
    }
    u32 positive = __ballot_sync(ALL_LANES, w > 0), beyond = positive & __ballot_sync(ALL_LANES, cumulative > target);
    if (beyond) {
      int found = __popc(~beyond & (beyond - 1));
      target -= __shfl_sync(ALL_LANES, cumulative - w, found);
      return first + found;
    }
    if (positive) last = first + 31 - __clz(positive);
    target -= __shfl_sync(ALL_LANES, cumulative, 31);
  }
  target = LARGEST;
  return last;
}

// Row is the block's row of logits, with the statistics of Part for all of it. A whole warp constructs it.
struct Row {
  const float *x;
  Part *parts;
  float scale, row_max = -LARGEST, sum = 0, moment = 0, model_sum = 0;

  __device__ __forceinline__ Row(const SampleArgs &a) {
    x = a.logits + i64(blockIdx.x) * a.vocab;
    parts = static_cast<Part *>(a.parts) + i64(blockIdx.x) * a.chunks;
    scale = exponent_scale(*a.temperature);
#pragma unroll 1
    for (int i = threadIdx.x % 32; i < a.chunks; i += 32) row_max = fmaxf(row_max, parts[i].max);
    row_max = warp_max(row_max);
#pragma unroll 1
    for (int i = threadIdx.x % 32; i < a.chunks; i += 32) {
      Part p = parts[i];
      float y = exponent(p.max), w = exp2f(y);
      sum = fmaf(w, p.sum, sum);
      moment = fmaf(w, fmaf(y, p.sum, p.moment), moment);
      model_sum = fmaf(exp2f((p.max - row_max) * LOG2E), p.model_sum, model_sum);
    }
    sum = warp_sum(sum);
    moment = warp_sum(moment);
    model_sum = warp_sum(model_sum);
  }

  __device__ __forceinline__ float exponent(float logit) const { return fmaxf((logit - row_max) * scale, MIN_EXPONENT); }
  __device__ __forceinline__ float weight(float logit) const { return exp2f(exponent(logit)); }

  // store_token writes the results that depend on the token, which is −1 if the row is not finite.
  __device__ __forceinline__ void store_token(const SampleArgs &a, int token) const {
    float distance = token < 0 ? __uint_as_float(0x7fc00000u) : x[token] - row_max;
    a.token[blockIdx.x] = token;
    a.log_prob[blockIdx.x] = LN2 * (distance * scale - log2f(sum));
    if (a.model_log_prob) a.model_log_prob[blockIdx.x] = distance - LN2 * log2f(model_sum);
  }
};

// sample_pick is latency-bound: one warp merges a row's parts, searches them, and then searches one chunk. That reads
// 8 KB at 248,320 logits. Greedy decoding is the same search, with weight only on the maxima and a target of 0.
extern "C" __global__ void __launch_bounds__(32, 16) sample_pick_f32(const SampleArgs a) {
  const Row r(a);
  bool greedy = !(*a.temperature > 0);
  int token = -1;
  if (r.sum > 0) {
    float least = greedy ? r.row_max : neg_inf(); // testing greedy in weight would make the compiler copy both searches
    auto weight = [&](float logit) { return logit >= least ? r.weight(logit) : 0.0f; };
    float target = greedy ? 0 : a.uniform[blockIdx.x] * r.sum;
    int first = CHUNK * search(a.chunks, target, [&](int i) { return weight(r.parts[i].max) * r.parts[i].sum; });
    token = first + search(min(CHUNK, a.vocab - first), target, [&](int i) { return weight(r.x[first + i]); });
  }
  if (threadIdx.x != 0) return;
  r.store_token(a, token);
  a.entropy[blockIdx.x] = LN2 * (log2f(r.sum) - r.moment / r.sum); // NaN unless the sum is positive
}

// for_each_logit visits a lane's logits of a chunk, and −∞ beyond the row. Eight loads are in flight.
template <typename Visit> __device__ __forceinline__ void for_each_logit(const float *x, int vocab, int chunk, const Visit &visit) {
  int end = min(CHUNK * (chunk + 1), vocab);
#pragma unroll 1
  for (int i = CHUNK * chunk + threadIdx.x % 32; i < end; i += 8 * 32) {
    float logits[8];
#pragma unroll
    for (int k = 0; k < 8; k++) logits[k] = i + 32 * k < end ? x[i + 32 * k] : neg_inf();
#pragma unroll
    for (int k = 0; k < 8; k++) visit(logits[k]);
  }
}

// Position is a token in the order of descending logits: the tie-th, from 1, of those with that logit.
struct Position {
  float logit, tie, cumulative;
};

// locate returns the first token whose cumulative weight reaches target. Its logit must be at least low.
//
// It bisects the range of logits, and moves the new bound on to the nearest logit. So a round at least halves the range,
// and n evenly spread candidates take log₂n rounds. A round reads only the chunks that reach its pivot. The whole block
// calls it.
__device__ __forceinline__ Position locate(const SampleArgs &a, const Row &r, float low, float target) {
  __shared__ float partial[NUCLEUS_WARPS];
  float high = r.row_max, before = 0; // the weight of the logits above high
#pragma unroll 1
  while (low < high) {
    float middle = 0.5f * low + 0.5f * high, pivot = middle > low ? middle : high;
    float upper_weight = 0, upper_min = high, lower_max = neg_inf();
    auto visit = [&](float logit) {
      if (logit >= pivot) {
        upper_weight += r.weight(logit);
        upper_min = fminf(upper_min, logit);
      } else {
        lower_max = fmaxf(lower_max, logit);
      }
    };
#pragma unroll 1
    for (int chunk = threadIdx.x / 32; chunk < a.chunks; chunk += NUCLEUS_WARPS) {
      float chunk_max = r.parts[chunk].max;
      if (chunk_max >= pivot)
        for_each_logit(r.x, a.vocab, chunk, visit);
      else
        lower_max = fmaxf(lower_max, chunk_max);
    }
    upper_weight = block_sum<NUCLEUS_WARPS>(upper_weight, partial);
    lower_max = block_max<NUCLEUS_WARPS>(lower_max, partial);
    if (upper_weight >= target || lower_max < low) { // the second holds alone only through rounding
      low = -block_max<NUCLEUS_WARPS>(-upper_min, partial);
    } else {
      high = lower_max;
      before = upper_weight;
    }
  }
  float w = r.weight(high), tie = fmaxf(ceilf((target - before) / w), 1);
  return {high, tie, fmaf(tie, w, before)};
}

// sample_nucleus replaces the token of sample_pick if top-p applies. A block locates the end of a row's nucleus, and
// then the token within it. A peaked row takes a few rounds on a few chunks; one with thousands of likely tokens is
// read about twenty times.
extern "C" __global__ void __launch_bounds__(32 * NUCLEUS_WARPS, 2) sample_nucleus_f32(const SampleArgs a) {
  float top_p = *a.top_p;
  if (!(top_p < 1 && *a.temperature > 0)) return;
  const Row r(a);
  if (!(r.sum > 0)) return;
  float low = r.row_max + log2f((1 - top_p) / a.vocab) / r.scale; // all tokens below it weigh less than 1 − top_p together
  Position end = locate(a, r, fmaxf(low, -0.5f * LARGEST), top_p * r.sum);
  Position drawn = locate(a, r, end.logit, a.uniform[blockIdx.x] * end.cumulative);
  if (drawn.logit == end.logit) drawn.tie = fminf(drawn.tie, end.tie);

  // Count each chunk's ties in Part::sum, and search them as sample_pick searches weights.
  auto is_tie = [&](float logit) { return logit == drawn.logit ? 1.0f : 0.0f; };
  __syncthreads();
#pragma unroll 1
  for (int chunk = threadIdx.x / 32; chunk < a.chunks; chunk += NUCLEUS_WARPS) {
    float ties = 0;
    if (r.parts[chunk].max >= drawn.logit) for_each_logit(r.x, a.vocab, chunk, [&](float logit) { ties += is_tie(logit); });
    ties = warp_sum(ties);
    if (threadIdx.x % 32 == 0) r.parts[chunk].sum = ties;
  }
  __syncthreads();
  if (threadIdx.x >= 32) return;
  float target = drawn.tie - 1;
  int first = CHUNK * search(a.chunks, target, [&](int i) { return r.parts[i].sum; });
  int token = first + search(min(CHUNK, a.vocab - first), target, [&](int i) { return is_tie(r.x[first + i]); });
  if (threadIdx.x == 0) r.store_token(a, token);
}
