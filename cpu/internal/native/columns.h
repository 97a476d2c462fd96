// SplitColumns, JoinColumns and ResizeRows.
#include "ops.h"

typedef struct {
  void *joined, *half[2];
  int64_t rows, dim;
  int join; // copy from the halves to joined, instead of the reverse
} gk_copy_columns_args;

typedef struct {
  const void *src;
  void *dst;
  int64_t rows, src_dim, dst_dim;
} gk_resize_rows_args;

#ifdef GK_LEVEL
INLINED void copy_columns(const gk_call *c, int thread, int threads, int type) {
  const gk_copy_columns_args *o = c->args;
  int64_t begin, end;
  gk_split(2 * o->rows, 2, thread, threads, &begin, &end);
  for (int64_t i = begin; i < end; i++) {
    void *joined = at_w(o->joined, type, i * o->dim), *half = at_w(o->half[i % 2], type, i / 2 * o->dim);
    memcpy(o->join ? joined : half, o->join ? half : joined, o->dim * (type == GK_BF16 ? 2 : 4));
  }
}

GK_PLAN(copy_columns, gk_copy_columns_args, .work = o->rows * o->dim / 2)

INLINED void resize_rows(const gk_call *c, int thread, int threads, int type) {
  const gk_resize_rows_args *o = c->args;
  const int64_t kept = o->src_dim < o->dst_dim ? o->src_dim : o->dst_dim, size = type == GK_BF16 ? 2 : 4;
  int64_t begin, end;
  gk_split(o->rows, 1, thread, threads, &begin, &end);
  for (int64_t r = begin; r < end; r++) {
    memcpy(at_w(o->dst, type, r * o->dst_dim), at(o->src, type, r * o->src_dim), kept * size);
    memset(at_w(o->dst, type, r * o->dst_dim + kept), 0, (o->dst_dim - kept) * size);
  }
}

GK_PLAN(resize_rows, gk_resize_rows_args, .work = o->rows * o->dst_dim / 4)
#endif
