// Dropout with a mask that is computed from each row's key; see device.Dropout.
#include "ops.h"

typedef struct {
  const void *x;
  const int32_t *keys;
  void *out;
  int64_t rows, dim;
  uint32_t seed, threshold;
  float scale;
  int accumulate;
} gk_dropout_args;

#ifdef GK_LEVEL
INLINED void dropout(const gk_call *c, int thread, int threads, int type) {
  const gk_dropout_args o = *(const gk_dropout_args *)c->args; // a copy, which stores cannot alias
  enum { TILE = 4 * LANES };
  int64_t begin, end;
  gk_split(o.rows, 1, thread, threads, &begin, &end);
  for (int64_t r = begin; r < end; r++) {
    const int64_t row_end = (r + 1) * o.dim;
    uint32_t counter = (uint32_t)o.keys[r] ^ o.seed;
    for (int64_t tile = r * o.dim; tile < row_end; tile += TILE) {
      float factors[TILE];
      for (int k = 0; k < TILE; k++) { // a constant count, so that the compiler vectorizes it at -O2
        uint32_t h = counter + (uint32_t)k * 0x9e3779b9u;
        h = (h ^ h >> 16) * 0x85ebca6bu;
        h = (h ^ h >> 13) * 0xc2b2ae35u;
        factors[k] = h < o.threshold ? 0.0f : o.scale;
      }
      counter += TILE * 0x9e3779b9u;
      for (int k = 0; k < TILE && tile + k < row_end; k += LANES) {
        const int64_t i = tile + k;
        vf y = v_fma(v_ld(factors, GK_F32, k, TILE), v_ld(o.x, type, i, row_end), v_set(0));
        if (o.accumulate) y = v_add(y, v_ld(o.out, type, i, row_end));
        v_st(o.out, type, i, row_end, y);
      }
    }
  }
}

GK_PLAN(dropout, gk_dropout_args, .work = o->rows * o->dim / 2)
#endif
