// What the recurrent operations, CausalConv and DeltaRule, have in common.
#ifndef GK_RECURRENCE_H
#define GK_RECURRENCE_H

#include "ops.h"

// gk_link is a row of Links. See internal/base/rowtree.
typedef struct {
  int32_t parent, sibling, slot;
} gk_link;

// gk_ragged is the rows of a decoding operation.
typedef struct {
  const int32_t *cached, *slot, *draft; // draft may be NULL
  int64_t rows, cache_len;
} gk_ragged;

GK_INLINE int gk_is_padding(const gk_ragged *b, int64_t row) { return b->cached[row] >= b->cache_len; }

GK_INLINE int gk_is_draft(const gk_ragged *b, int64_t row) { return b->draft != NULL && b->draft[row] != 0; }

// gk_run_end returns the end of the adjacent rows that continue the same sequence as row.
GK_INLINE int64_t gk_run_end(const gk_ragged *b, int64_t row) {
  int64_t end = row + 1;
  while (end < b->rows && b->slot[end] == b->slot[row] && gk_is_padding(b, end) == gk_is_padding(b, row)) end++;
  return end;
}

GK_INLINE float load_one(const void *p, int type, int64_t i) {
  return type == GK_BF16 ? gk_bf16_to_f32(((const gk_bf16 *)p)[i]) : ((const float *)p)[i];
}

// store_one sets element i to x, or adds x to it.
GK_INLINE void store_one(void *p, int type, int64_t i, float x, int accumulate) {
  if (accumulate) x += load_one(p, type, i);
  if (type == GK_BF16) ((gk_bf16 *)p)[i] = gk_bf16_from_f32(x);
  else ((float *)p)[i] = x;
}

#endif
