// Operations on whole rows of a matrix.
#include "ops.h"

typedef struct {
  const void *src;
  const int32_t *index;
  void *dst;
  int64_t rows, dim, src_rows;
} gk_copy_rows_args;

typedef struct {
  const void *x;
  const float *weights;
  void *out;
  int64_t rows, dim;
} gk_scale_rows_args;

#ifdef GK_LEVEL
// copy_rows computes GatherRows and ScatterRows: an index beyond src gives a row of zeros.
INLINED void copy_rows(const gk_call *c, int thread, int threads, int type) {
  const gk_copy_rows_args *o = c->args;
  const size_t bytes = o->dim * (type == GK_BF16 ? 2 : 4);
  int64_t begin, end;
  gk_split(o->rows, 1, thread, threads, &begin, &end);
  for (int64_t r = begin; r < end; r++) {
    void *dst = at_w(o->dst, type, r * o->dim);
    if (o->index[r] < o->src_rows) memcpy(dst, at(o->src, type, o->index[r] * o->dim), bytes);
    else memset(dst, 0, bytes);
  }
}

INLINED void scale_rows(const gk_call *c, int thread, int threads, int type) {
  const gk_scale_rows_args o = *(const gk_scale_rows_args *)c->args; // a copy, which stores cannot alias
  int64_t begin, end;
  gk_split(o.rows, 1, thread, threads, &begin, &end);
  for (int64_t r = begin; r < end; r++) {
    const vf weight = v_set(o.weights[r]);
    const int64_t row_end = (r + 1) * o.dim;
    for (int64_t i = r * o.dim; i < row_end; i += LANES)
      v_st(o.out, type, i, row_end, v_fma(weight, v_ld(o.x, type, i, row_end), v_set(0)));
  }
}

GK_PLAN(copy_rows, gk_copy_rows_args, .work = o->rows * o->dim / 4)
GK_PLAN(scale_rows, gk_scale_rows_args, .work = o->rows * o->dim / 4)
#endif
