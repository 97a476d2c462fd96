// AddLayerNorm and GELU. AttentionBidirectional runs the kernels of attention.h.
#include "ops.h"

typedef struct {
  const float *residual;
  const void *x, *weight, *bias; // x may be NULL
  float *sum;
  void *out;
  int64_t rows, dim;
  float eps;
} gk_add_layer_norm_args;

typedef struct {
  const void *x;
  void *out;
  int64_t n;
  int approximate; // by tanh
} gk_gelu_args;

#ifdef GK_LEVEL
// The variance takes a pass of its own, because a row's mean can be much larger than its deviation.
INLINED void add_layer_norm(const gk_call *c, int thread, int threads, int type) {
  const gk_add_layer_norm_args o = *(const gk_add_layer_norm_args *)c->args; // a copy: no store can change it
  int64_t begin, end;
  gk_split(o.rows, 1, thread, threads, &begin, &end);
  for (int64_t first = begin * o.dim; first < end * o.dim; first += o.dim) {
    vf total = v_set(0), squares = v_set(0);
    for (int64_t i = 0; i < o.dim; i += LANES) {
      vf s = v_ld(o.residual + first, GK_F32, i, o.dim);
      if (o.x != NULL) {
        s = v_add(s, v_ld(at(o.x, type, first), type, i, o.dim));
        v_st(o.sum + first, GK_F32, i, o.dim, s);
      }
      total = v_add(total, s);
    }
    const float *row = (o.x != NULL ? o.sum : o.residual) + first;
    const vf mean = v_set(v_sum(total) / (float)o.dim);
    for (int64_t i = 0; i < o.dim; i += LANES) {
      vf d = v_sub(v_ld(row, GK_F32, i, o.dim), mean);
      if (o.dim - i < LANES) d = v_keep(d, 0, (int)(o.dim - i), v_set(0));
      squares = v_fma(d, d, squares);
    }
    const vf rstd = v_set(inverse_rms(v_sum(squares), o.dim, o.eps));
    for (int64_t i = 0; i < o.dim; i += LANES) {
      const vf normed = v_mul(v_sub(v_ld(row, GK_F32, i, o.dim), mean), rstd);
      v_st(at_w(o.out, type, first), type, i, o.dim, v_fma(normed, v_ld(o.weight, type, i, o.dim), v_ld(o.bias, type, i, o.dim)));
    }
  }
}

GK_PLAN(add_layer_norm, gk_add_layer_norm_args, .work = o->rows * o->dim)

// The tanh form is x·σ(2u), where u is the argument of tanh. The exact form is scalar, because only a vision encoder's
// merger uses it.
INLINED void gelu(const gk_call *c, int thread, int threads, int type) {
  const gk_gelu_args o = *(const gk_gelu_args *)c->args;
  int64_t begin, end;
  gk_split(o.n, GRANULE, thread, threads, &begin, &end);
  for (int64_t i = begin; i < end; i += STEP_LANES) {
    vf x[STEP], u[STEP], y[STEP];
    v_lds(x, STEP, o.x, type, i, end);
    if (o.approximate) {
      EACH_STEP u[k] = v_mul(x[k], v_fma(v_mul(x[k], x[k]), v_set(0.0713548163f), v_set(1.5957691216f)));
      one_plus_exp_minus(y, u);
      EACH_STEP y[k] = v_div(x[k], y[k]);
    } else {
      float lanes[STEP_LANES];
      EACH_STEP v_store(lanes + k * LANES, x[k]);
      for (int j = 0; j < STEP_LANES; j++) lanes[j] = 0.5f * lanes[j] * (1 + erff(lanes[j] * 0.7071067812f));
      EACH_STEP y[k] = v_load(lanes + k * LANES);
    }
    v_sts(o.out, STEP, type, i, end, y);
  }
}

GK_PLAN(gelu, gk_gelu_args, .work = o->n)
#endif
