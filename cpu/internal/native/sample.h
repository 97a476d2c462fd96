// Sampling a token from each row of logits.
#include "ops.h"

typedef struct {
  const float *logits, *uniform;
  int32_t *token;
  float *log_prob, *entropy;
  float *model_log_prob; // may be null
  int64_t rows, vocab;
  float temperature, top_p;
} gk_sample_args;

#ifdef GK_LEVEL
#include <float.h>

enum { SAMPLE_CHUNK = 1024 }; // device.SampleChunk

// load_logits returns logits i to i+15 of n, and −∞ beyond them.
INLINED vf load_logits(const float *x, int64_t i, int64_t n) {
  return n - i >= LANES ? v_load(x + i) : v_keep(v_load_part(x + i, (int)(n - i)), 0, (int)(n - i), v_set(-INFINITY));
}

// sample_weights stores the weights 2^y, with y = (x − row_max)·scale, of the chunk that starts at logit `first`.
// It returns their sum, and adds Σ y·2^y to moment.
static float sample_weights(const float *x, int64_t first, int64_t n, float row_max, float scale, float *weights, double *moment) {
  vf sums = v_set(0), moments = v_set(0);
  for (int64_t i = 0; i < SAMPLE_CHUNK && first + i < n; i += LANES) {
    // The clamp keeps a NaN, and avoids 0·∞.
    vf y = v_max(v_set(-127), v_mul(v_sub(load_logits(x, first + i, n), v_set(row_max)), v_set(scale))), w = y;
    v_weights(&w, 1);
    v_store(weights + i, w);
    sums = v_add(sums, w), moments = v_fma(w, y, moments);
  }
  *moment += v_sum(moments);
  return v_sum(sums);
}

// sample_search returns the first index whose cumulative weight exceeds target, and subtracts the earlier weights
// from target. If rounding leaves none, it returns the last index of positive weight, and makes target infinite.
static int64_t sample_search(const float *weights, int64_t n, double *target) {
  int64_t last = 0;
  for (int64_t i = 0; i < n; i++) {
    if (weights[i] > *target) return i;
    if (weights[i] > 0) last = i;
    *target -= weights[i];
  }
  *target = INFINITY;
  return last;
}

// sample_sorted returns the first token, by descending logit, whose cumulative weight reaches target, and sets target
// to that weight. It bisects the logits from low on, as the CUDA kernel does. It is scalar, which slows rollouts with top-p.
static int64_t sample_sorted(const float *x, int64_t n, float row_max, double scale, float low, double *target) {
  float high = row_max;
  double before = 0; // the weight of the logits above high
  while (low < high) {
    const double pivot = ((double)low + high) / 2;
    double upper_weight = 0;
    float upper_min = high, lower_max = -INFINITY;
    for (int64_t i = 0; i < n; i++) {
      if (x[i] >= pivot) {
        upper_weight += exp2((x[i] - row_max) * scale);
        upper_min = fminf(upper_min, x[i]);
      } else {
        lower_max = fmaxf(lower_max, x[i]);
      }
    }
    if (upper_weight >= *target || lower_max < low) {
      low = upper_min;
    } else {
      high = lower_max;
      before = upper_weight;
    }
  }
  int64_t token = -1;
  for (int64_t i = 0; i < n && (token < 0 || before < *target); i++) {
    if (x[i] != high) continue;
    token = i;
    before += exp2((high - row_max) * scale);
  }
  *target = before;
  return token;
}

// sample reads a row twice, for its maximum and its chunks' sums, and then searches one chunk.
INLINED void sample(const gk_call *c, int thread, int threads, int type) {
  (void)threads, (void)type;
  const gk_sample_args *o = c->args;
  const int64_t n = o->vocab, chunks = (n + SAMPLE_CHUNK - 1) / SAMPLE_CHUNK;
  const int greedy = !(o->temperature > 0);
  const float scale = fminf(1.44269504f / (greedy ? 1 : o->temperature), FLT_MAX);
  const double ln2 = 0.6931471805599453;
  float weights[SAMPLE_CHUNK], *sums = gk_pool_scratch(c->ctx->pool, thread);
  for (int64_t r; (r = gk_next(c)) < o->rows;) {
    const float *x = o->logits + r * n;
    vf maxima = v_set(-INFINITY);
    for (int64_t i = 0; i < n; i += LANES) maxima = v_max(maxima, load_logits(x, i, n));
    const float row_max = v_max_across(maxima);
    double sum = 0, moment = 0;
    for (int64_t j = 0; j < chunks; j++) sum += sums[j] = sample_weights(x, j * SAMPLE_CHUNK, n, row_max, scale, weights, &moment);
    if (!(sum > 0)) {
      o->token[r] = -1, o->log_prob[r] = o->entropy[r] = NAN;
      if (o->model_log_prob) o->model_log_prob[r] = NAN;
      continue;
    }
    o->entropy[r] = (float)(ln2 * (log2(sum) - moment / sum));
    int64_t token = 0;
    if (greedy) {
      while (x[token] != row_max) token++;
    } else if (o->top_p < 1) {
      double target = o->top_p * sum;
      const int64_t end = sample_sorted(x, n, row_max, scale, fmaxf(row_max - 64 / scale, -FLT_MAX), &target);
      target *= o->uniform[r];
      token = sample_sorted(x, n, row_max, scale, x[end], &target);
    } else {
      double target = o->uniform[r] * sum;
      const int64_t first = sample_search(sums, chunks, &target) * SAMPLE_CHUNK;
      sample_weights(x, first, n, row_max, scale, weights, &moment);
      token = first + sample_search(weights, n - first < SAMPLE_CHUNK ? n - first : SAMPLE_CHUNK, &target);
    }
    o->token[r] = (int32_t)token;
    o->log_prob[r] = (float)(ln2 * ((x[token] - row_max) * scale - log2(sum)));
    if (o->model_log_prob) {
      double model_sum = 0;
      for (int64_t j = 0; j < chunks; j++) model_sum += sample_weights(x, j * SAMPLE_CHUNK, n, row_max, 1.44269504f, weights, &moment);
      o->model_log_prob[r] = (float)(x[token] - row_max - ln2 * log2(model_sum));
    }
  }
}

GK_PLAN(sample, gk_sample_args, .work = o->rows * o->vocab, .scratch = (o->vocab / SAMPLE_CHUNK + 1) * sizeof(float))
#endif
