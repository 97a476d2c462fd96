// The cross-entropy of an LM head that is split by vocabulary.
#include "ops.h"

typedef struct {
  void *logits; // null in a shard_loss without a gradient
  const int32_t *targets;
  float *stats;
  const float *scale;
  float *loss;
  int64_t rows, width, shard, vocab;
  int64_t shards, stride; // shard_loss: how many shards' statistics there are, and how far apart
  int64_t scales;
} gk_head_shard_args;

#ifdef GK_LEVEL
enum { SHARD_STATS = 3 };
#define LOWEST_FLOAT (-3.402823466e38f)

// shard_columns returns how many of the shard's columns are not padding.
INLINED int64_t shard_columns(const gk_head_shard_args *o) {
  const int64_t left = o->vocab - o->shard * o->width;
  return left < 0 ? 0 : left < o->width ? left : o->width;
}

// shard_logits loads STEP vectors of a row of n logits from i on. Lanes beyond the row are −∞.
INLINED void shard_logits(vf *e, const void *x, int type, int64_t i, int64_t n) {
  v_lds(e, STEP, x, type, i, n);
  if (i + STEP_LANES <= n) return;
  EACH_STEP {
    const int64_t left = n - i - k * LANES;
    e[k] = v_keep(e[k], 0, left < 0 ? 0 : left < LANES ? (int)left : LANES, v_set(-INFINITY));
  }
}

// shard_exps is shard_logits followed by exp(x − high). Subtracting before scaling keeps large logits precise.
INLINED void shard_exps(vf *e, const void *x, int type, int64_t i, int64_t n, float high) {
  shard_logits(e, x, type, i, n);
  EACH_STEP e[k] = v_mul(v_sub(e[k], v_set(high)), v_set(1.44269504f));
  v_falling_exp2s(e, STEP);
}

// shard_softmax makes two passes over a row, of which the second reads L2.
INLINED void shard_softmax(const gk_call *c, int thread, int threads, int type) {
  const gk_head_shard_args *o = c->args;
  const int64_t n = shard_columns(o);
  int64_t begin, end;
  gk_split(o->rows, 1, thread, threads, &begin, &end);
  for (int64_t r = begin; r < end; r++) {
    const void *x = at(o->logits, type, r * o->width);
    float *stats = o->stats + r * SHARD_STATS;
    stats[0] = stats[1] = stats[2] = 0;
    if (o->targets[r] < 0) continue;
    vf most = v_set(LOWEST_FLOAT), sums = v_set(0), e[STEP];
    for (int64_t i = 0; i < n; i += STEP_LANES) {
      shard_logits(e, x, type, i, n);
      EACH_STEP most = v_max(e[k], most);
    }
    const float high = v_max_across(most);
    for (int64_t i = 0; i < n; i += STEP_LANES) {
      shard_exps(e, x, type, i, n, high);
      EACH_STEP sums = v_add(sums, e[k]);
    }
    stats[0] = high, stats[1] = v_sum(sums);
    const int64_t column = o->targets[r] - o->shard * o->width;
    if (0 <= column && column < n) v_st(stats + 2, GK_F32, 0, 1, v_ld(at(x, type, column), type, 0, 1));
  }
}

INLINED void shard_loss(const gk_call *c, int thread, int threads, int type) {
  const gk_head_shard_args *o = c->args;
  const int64_t size = type == GK_BF16 ? 2 : 4;
  int64_t begin, end;
  gk_split(o->rows, 1, thread, threads, &begin, &end);
  for (int64_t r = begin; r < end; r++) {
    const int64_t target = o->targets[r], n = target < 0 ? 0 : shard_columns(o);
    const float *stats = o->stats + r * SHARD_STATS;
    float high = LOWEST_FLOAT;
    double sum = 0;
    o->loss[r] = 0;
    if (target >= 0) {
      for (int64_t s = 0; s < o->shards; s++) high = fmaxf(high, stats[s * o->stride]);
      for (int64_t s = 0; s < o->shards; s++)
        sum += (double)stats[s * o->stride + 1] * exp((double)stats[s * o->stride] - (double)high);
      o->loss[r] = (float)((double)high - (double)stats[target / o->width * o->stride + 2] + log(sum));
    }
    if (!o->logits) continue;

    void *x = at_w(o->logits, type, r * o->width);
    memset(at_w(x, type, n), 0, (size_t)((o->width - n) * size));
    if (n == 0) continue;
    const int64_t column = target - o->shard * o->width;
    const int has_target = 0 <= column && column < n;
    const float scale = o->scale[r % o->scales];
    const vf each = v_set((float)((double)scale / sum));
    vf e[STEP], chosen[STEP];
    shard_exps(chosen, at(x, type, has_target ? column : 0), type, 0, 1, high);
    for (int64_t i = 0; i < n; i += STEP_LANES) {
      shard_exps(e, x, type, i, n, high);
      EACH_STEP e[k] = v_mul(e[k], each);
      v_sts(x, STEP, type, i, n, e);
    }
    if (has_target) v_st(at_w(x, type, column), type, 0, 1, v_fma(chosen[0], each, v_set(-scale)));
  }
}

GK_PLAN(shard_softmax, gk_head_shard_args, .work = o->rows * o->width)
GK_PLAN(shard_loss, gk_head_shard_args, .work = o->rows * (o->logits ? o->width : o->shards))
#endif
