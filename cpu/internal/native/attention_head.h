// The subproblem that all attention kernels solve: one key-value head of one sequence, its query heads as the rows
// of one matrix, and the mask. Include it after vec.h.
#ifndef GK_ATTENTION_HEAD_H
#define GK_ATTENTION_HEAD_H
#include "ops.h"

typedef struct {
  const void *q, *k, *v;
  const int32_t *start; // NULL in decode: every row starts at key 0
  const int32_t *end;   // may be NULL
  void *out;
  float *lse; // may be NULL in the forward pass

  const void *out_in, *dout; // backward: Out and its gradient
  float *d;
  void *dq, *dk, *dv;

  const int32_t *cached, *slot; // decode; without slot, sequence s uses cache s
  const int32_t *pages;         // decode; may be NULL
  void *k_cache, *v_cache;

  int64_t seqs, seq_len, cache_len, heads, kv_heads, head_size;
  int64_t length; // if positive, attention is bidirectional: every row sees the first `length` keys
  const int32_t *window_end; // if set, attention is bidirectional within windows: row i's ends before window_end[i]
  float scale;
} gk_attention_args;

// The largest window and head size that attention_window.h takes.
enum { GK_WINDOW_MAX_ROWS = 64, GK_WINDOW_MAX_HEAD = 80 };

#ifdef GK_LEVEL
static const double LOG2_E = 1.4426950408889634, LN_2 = 0.6931471805599453;

// head is one key-value head of one sequence and the query heads that read it.
typedef struct {
  const gk_attention_args *args;
  int type, size, padded; // head size, and that rounded up to a whole vector
  int bidirectional;      // every row sees all keys
  int64_t group, rows;    // query heads, and the rows of the problem
  int64_t keys;           // of the sequence
  int64_t offset;         // position p sees keys up to offset + p
  int64_t first;          // row of the sequence in Q, times heads, plus the first query head
  int64_t kv_offset;      // of key 0 of this head in K, V, DK and DV, in elements
  const void *k, *v;      // key 0 of this head, or with pages row 0 of the pool
  const int32_t *pages;   // the first row of each block of keys, or NULL
  int64_t stride;         // elements from one key to the next
  const int32_t *start;   // of this sequence, or NULL
  const int32_t *end;     // of this sequence, or NULL
} head;

// A 64-bit division takes several times as long as a 32-bit one on Intel cores before Ice Lake.
INLINED int64_t position(const head *h, int64_t row) {
  return (row | h->group) >> 32 ? row / h->group : (uint32_t)row / (uint32_t)h->group;
}
// query is the index of a row's vector in Q, and of its number in LSE.
INLINED int64_t query(const head *h, int64_t row) {
  return h->first + row + position(h, row) * (h->args->heads - h->group);
}
INLINED int64_t first_key(const head *h, int64_t row) { return h->start ? h->start[position(h, row)] : 0; }
INLINED int64_t end_key(const head *h, int64_t row) { return h->bidirectional ? h->keys : h->offset + position(h, row) + 1; }
// first_viewer is the first row that may see a key.
INLINED int64_t first_viewer(const head *h, int64_t key) { return h->bidirectional ? 0 : (key - h->offset) * h->group; }

// span is the range of keys that any row in [begin, end) sees.
INLINED void span(const head *h, int64_t begin, int64_t end, int64_t *lo, int64_t *hi) {
  *lo = first_key(h, begin);
  for (int64_t p = position(h, begin) + 1; h->start && p <= position(h, end - 1); p++)
    if (h->start[p] < *lo) *lo = h->start[p];
  *hi = end_key(h, end - 1);
}

// key_range is keys [lo, hi), counted from the first key of a block.
typedef struct {
  int lo, hi;
} key_range;

INLINED int is_empty(key_range r) { return r.lo >= r.hi; }

// visible_keys narrows r to the keys that rows [begin, end) may see. Hidden keys between visible ones stay.
INLINED key_range visible_keys(const head *h, int64_t begin, int64_t end, int64_t base, key_range r) {
  int64_t lo, hi;
  span(h, begin, end, &lo, &hi);
  if (lo >= base + r.hi || hi <= base + r.lo) return (key_range){r.lo, r.lo};
  if (lo > base + r.lo) r.lo = (int)(lo - base);
  if (hi < base + r.hi) r.hi = (int)(hi - base);
  if (h->end == NULL) return r;
  const int64_t first = position(h, begin);
  while (r.lo < r.hi && h->end[base + r.lo] <= first) r.lo++;
  while (r.lo < r.hi && h->end[base + r.hi - 1] <= first) r.hi--;
  return r;
}

// key_ends is End of the current block of keys, padded to whole vectors. Kernels pass NULL where End is absent.
enum { MAX_KEYS = 256 };
typedef struct {
  int32_t end[MAX_KEYS];
  int32_t least[MAX_KEYS / LANES]; // of each vector
} key_ends;

// load_ends reads End of `keys` keys from base on.
INLINED void load_ends(const head *h, int64_t base, int keys, key_ends *e) {
  if (e == NULL) return;
  for (int key = 0; key < keys; key += LANES) {
    int32_t least = INT32_MAX;
    for (int j = key; j < key + LANES; j++) {
      e->end[j] = base + j < h->keys ? h->end[base + j] : INT32_MAX;
      if (e->end[j] < least) least = e->end[j];
    }
    e->least[key / LANES] = least;
  }
}

// none_ended says whether End hides none of keys [key, key+keys) of the block from the positions before `end`.
INLINED int none_ended(const key_ends *e, int key, int keys, int64_t end) {
  if (e == NULL) return 1;
  int all = 1;
  for (int j = key; j < key + keys; j += LANES) all &= e->least[j / LANES] >= end;
  return all;
}

// keep_unended keeps the lanes of keys, from `key` of the block on, that End does not hide from position end−1.
INLINED vf keep_unended(vf x, const key_ends *e, int key, int64_t end, float fill) {
  return e == NULL ? x : v_keep_at_least(x, e->end + key, (int32_t)end, v_set(fill));
}

// row_range is rows [from, to) of a tile.
typedef struct {
  int from, to;
} row_range;

// viewing_rows returns the rows of the tile [begin, begin+many) that may see one of `keys` keys from `key` of the block on.
INLINED row_range viewing_rows(const head *h, const key_ends *e, int64_t begin, int many, int64_t base, int key, int keys) {
  const int64_t from = first_viewer(h, base + key) - begin;
  row_range r = {from <= 0 ? 0 : from < many ? (int)from : many, many};
  if (e == NULL) return r;
  int64_t end = 0;
  for (int j = key; j < key + keys; j++) end = e->end[j] > end ? e->end[j] : end;
  const int64_t to = end * h->group - begin;
  if (to < many) r.to = to > r.from ? (int)to : r.from;
  return r;
}

// scale2 is Scale for powers of two.
INLINED float scale2(const gk_attention_args *o) { return (float)(LOG2_E * o->scale); }

// key_count is the number of keys of a sequence, without padding.
INLINED int64_t key_count(const gk_attention_args *o) { return o->length ? o->length : o->seq_len; }

// head_at returns a head of the sequence or window that starts at first_row.
INLINED head head_at(const gk_attention_args *o, int type, int64_t first_row, int64_t kv_head) {
  int64_t group = o->heads / o->kv_heads;
  head h = {.args = o, .type = type, .size = (int)o->head_size, .group = group, .rows = o->seq_len * group, .keys = key_count(o)};
  h.bidirectional = o->length || o->window_end;
  if (o->window_end) h.rows = h.keys = o->window_end[first_row] - first_row;
  h.padded = (h.size + LANES - 1) / LANES * LANES;
  h.first = first_row * o->heads + kv_head * group;
  h.stride = o->kv_heads * o->head_size;
  h.kv_offset = first_row * h.stride + kv_head * o->head_size;
  h.k = at(o->k, type, h.kv_offset);
  h.v = at(o->v, type, h.kv_offset);
  h.start = o->start ? o->start + first_row : NULL;
  h.end = o->end ? o->end + first_row : NULL;
  return h;
}

INLINED head new_head(const gk_attention_args *o, int type, int64_t seq, int64_t kv_head) {
  return head_at(o, type, seq * o->seq_len, kv_head);
}

// window_cursor is a thread's position in the list of windows. It starts zeroed.
typedef struct {
  int64_t index, first_row;
  head head;
} window_cursor;

// seek_window moves forward to a work item, and returns 0 if it is beyond the last window.
INLINED int seek_window(const gk_attention_args *o, int type, window_cursor *w, int64_t item) {
  for (; w->index < item / o->heads; w->index++) {
    w->first_row = o->window_end[w->first_row];
    if (w->first_row == o->seq_len) return 0;
  }
  w->head = head_at(o, type, w->first_row, item % o->heads);
  return 1;
}

// fetch_window prefetches a window's head of a tensor, which may be NULL, into L2. A window has too little arithmetic to
// hide one miss after another.
INLINED void fetch_window(const head *h, const void *tensor) {
  for (int64_t row = 0; tensor != NULL && row < h->rows; row++) {
    const char *p = at(tensor, h->type, h->kv_offset + row * h->stride);
    for (int line = 0; line < h->size * (h->type == GK_BF16 ? 2 : 4); line += 64) __builtin_prefetch(p + line, 0, 2);
  }
}

// next_window claims the next work item, one head of one window, and returns 0 if none is left. A window is a problem of
// its own, so its cost and its bits do not depend on where it starts.
INLINED int next_window(const gk_call *c, int type, window_cursor *w) {
  const gk_attention_args *o = c->args;
  if (!seek_window(o, type, w, gk_next(c))) return 0;
  const void *const tensors[] = {o->q, o->k, o->v, o->dout, o->dk, o->dv};
  for (size_t i = 0; i < sizeof tensors / sizeof *tensors; i++) fetch_window(&w->head, tensors[i]);
  return 1;
}

// parts returns the number of work items per head. It is 1 if there are enough heads for all threads.
INLINED int64_t parts(int64_t heads, int64_t tiles, int threads) {
  if (heads % threads == 0 || heads >= 4 * threads) return 1;
  int64_t want = (4 * threads + heads - 1) / heads;
  return want < tiles ? want : tiles;
}

// MAX_SLOTS is how many packed blocks of keys a thread keeps track of.
enum { MAX_SLOTS = 4096 };

#endif
#endif
