// Attention over KV caches, with the tiles of attention.h.
//
// Sequences whose caches begin with the same pages, such as the replies to one prompt, form a group. A block of keys that several
// of them share is read and packed once, for all of their rows. Each row still takes its blocks in order, with its own
// running sums, so its result has the same bits in any group or alone. The other blocks are read for several adjacent
// heads at once, because one head's pieces of a cache arrive at little more than half of the memory's bandwidth.
#include "attention_in_place.h"

INLINED int64_t slot_of(const gk_attention_args *o, int64_t seq) { return o->slot ? o->slot[seq] : seq; }

// pages_of is a sequence's part of the page table, which must exist.
INLINED const int32_t *pages_of(const gk_attention_args *o, int64_t seq) {
  return o->pages + slot_of(o, seq) * ((o->cache_len + KEYS - 1) / KEYS);
}

// cache_row is the row of K and V that holds a position of a sequence.
INLINED int64_t cache_row(const gk_attention_args *o, int64_t seq, int64_t position) {
  return o->pages ? pages_of(o, seq)[position / KEYS] + position % KEYS : slot_of(o, seq) * o->cache_len + position;
}

// continues says whether a sequence's new rows follow those of the one before it in one cache. Such a run
// is computed as one sequence, which packs the keys once. Runs are cut, so that threads can share a long one.
INLINED int continues(const gk_attention_args *o, int64_t seq) {
  return o->slot && seq % 32 != 0 && seq < o->seqs && o->slot[seq] == o->slot[seq - 1] &&
         o->cached[seq] == o->cached[seq - 1] + o->seq_len;
}

// cached_head is the head of a run of sequences, without the rows for which its cache has no room.
static head cached_head(const gk_attention_args *o, int type, int64_t seq, int64_t kv_head, int64_t run) {
  head h = new_head(o, type, seq, kv_head);
  const int64_t first = ((o->pages ? 0 : cache_row(o, seq, 0)) * o->kv_heads + kv_head) * o->head_size, room = o->cache_len - o->cached[seq];
  const int64_t fit = room < 0 ? 0 : room < run * o->seq_len ? room : run * o->seq_len;
  h.k = at(o->k_cache, type, first), h.v = at(o->v_cache, type, first);
  h.pages = o->pages ? pages_of(o, seq) : NULL;
  h.offset = o->cached[seq];
  h.keys = h.offset + fit;
  h.rows = fit * h.group;
  return h;
}

// shares_block says whether a sequence has the pages of the one before it, up to the whole block from key `base` on.
INLINED int shares_block(const gk_attention_args *o, int64_t seq, int64_t base) {
  if (o->pages == NULL || seq == 0 || seq >= o->seqs || slot_of(o, seq) == slot_of(o, seq - 1)) return 0;
  for (int64_t s = seq - 1; s <= seq; s++)
    if (o->cached[s] < base + KEYS || o->cached[s] >= o->cache_len) return 0;
  return memcmp(pages_of(o, seq), pages_of(o, seq - 1), (size_t)(base / KEYS + 1) * sizeof *o->pages) == 0;
}

// is_single_row says whether a sequence adds one row to its cache, and is not part of a run.
INLINED int is_single_row(const gk_attention_args *o, int64_t seq) {
  return o->seq_len == 1 && o->cached[seq] < o->cache_len && !continues(o, seq) && !continues(o, seq + 1);
}

// batch_keys counts the keys that one head of all sequences reads.
typedef struct {
  int64_t seqs;                 // without the padding at the end
  int64_t all, shared, longest; // shared: in common with the previous sequence
} batch_keys;

static batch_keys count_keys(const gk_attention_args *o) {
  batch_keys b = {.seqs = o->seqs};
  while (b.seqs > 1 && o->cached[b.seqs - 1] >= o->cache_len) b.seqs--;
  for (int64_t seq = 0; seq < b.seqs; seq++) {
    b.all += o->cached[seq];
    for (int64_t base = 0; shares_block(o, seq, base); base += KEYS) b.shared += KEYS;
    if (o->cached[seq] > b.longest) b.longest = o->cached[seq];
  }
  return b;
}

// adjacent_heads returns how many key-value heads, of at most max_rows query rows, a thread takes at once. It leaves
// each thread two turns, unless the busiest one would be within a quarter of the mean anyway.
static int64_t adjacent_heads(const gk_attention_args *o, const batch_keys *b, int threads, int64_t max_rows) {
  for (int64_t heads = MAX_ADJACENT_HEADS; heads > 1; heads--) {
    if (o->kv_heads % heads != 0 || heads * (o->heads / o->kv_heads) > max_rows) continue;
    const int64_t items = b->seqs * o->kv_heads / heads, turns = (items + threads - 1) / threads;
    if (items >= 2 * threads || 4 * turns * heads * b->longest * threads <= 5 * b->all * o->kv_heads) return heads;
  }
  return 1;
}

// grouping limits the size of groups. The sequences are listed once for each set of adjacent heads, and that list is
// cut into an equal share for each thread, so that sharing leaves no thread idle.
typedef struct {
  int64_t seqs;
  int64_t heads;    // of a set
  int64_t share;    // entries of one thread
  int64_t max_seqs; // whose rows fit in a tile, beside a spare strip and a copy of one sequence
} grouping;

// MAX_SET_ROWS is the most query rows of a set of heads with which a tile still holds a group of eight.
enum { MAX_SET_ROWS = (FORWARD_ROWS - STRIP) / (8 + 1) };

// new_grouping takes single heads if most keys are shared, since that makes the groups larger.
static grouping new_grouping(const gk_attention_args *o, const batch_keys *b, int threads) {
  const int64_t rows = o->heads / o->kv_heads;
  const int is_mostly_shared = 2 * b->shared > b->all - o->cached[0];
  const int64_t heads = reads_in_place(o, rows) && !is_mostly_shared ? adjacent_heads(o, b, threads, MAX_SET_ROWS) : 1;
  const int64_t share = (b->seqs * o->kv_heads / heads + threads - 1) / threads;
  return (grouping){b->seqs, heads, share, (FORWARD_ROWS - STRIP) / (heads * rows) - 1};
}

// joins says whether a sequence's head is in one group with that of the sequence before it.
static int joins(const gk_attention_args *o, const grouping *g, int64_t seq, int64_t kv_head) {
  if (seq >= g->seqs || !shares_block(o, seq, 0)) return 0;
  if (g->max_seqs <= 0 || seq % g->max_seqs == 0 || (kv_head / g->heads * g->seqs + seq) % g->share == 0) return 0;
  return is_single_row(o, seq - 1) && is_single_row(o, seq);
}

// attend_block adds h's block from key `base` on to rows [from, to) of the tile, which all see the same keys of it.
static void attend_block(const head *h, const memory_forward *m, int from, int to, int64_t base) {
  const int padded = h->padded, keys = (int)(h->keys - base < KEYS ? h->keys - base : KEYS);
  const int in_place = h->type == GK_F32 && h->size == padded && to - from <= BAND;
  float *packed_keys = m->blocks, *packed_values = packed_keys + KEYS * padded;
  if (reads_in_place(h->args, to - from)) {
    const memory_forward strip = strip_at(m, from, padded);
    attend_in_place(h, &strip, 1, to - from, base);
    return;
  }
  pack_across(h, h->k, base, packed_keys);
  if (!in_place) pack_along(h, h->v, base, packed_values);
  const float *values = in_place ? block_at(h, h->v, base) : packed_values;
  for (int i = from; i < to; i += STRIP) {
    const int rows = to - i < STRIP ? to - i : STRIP, scored = (keys + LANES - 1) / LANES * LANES;
    const memory_forward strip = strip_at(m, i, padded);
    score_strip(&strip, 0, rows, base, 0, scored, packed_keys, h->size, padded);
    weigh_strip(&strip, 0, rows, 0, scored, padded, base > 0);
    // product may overwrite the rows after these, which are other sequences'.
    float *after = strip.out + rows * padded, kept[STRIP / 2 * padded];
    const size_t bytes = (size_t)(-rows & (STRIP / 2 - 1)) * (size_t)padded * sizeof(float);
    memcpy(kept, after, bytes);
    product(strip.out, padded, m->scores, SCORES, 1, values, in_place ? h->stride : padded, PANEL, keys, rows, padded, base > 0);
    memcpy(after, kept, bytes);
  }
}

// copy_tile_rows copies the state of rows within a tile.
static void copy_tile_rows(const memory_forward *m, int to, int from, int rows, int padded) {
  const memory_forward dst = strip_at(m, to, padded), src = strip_at(m, from, padded);
  memcpy(dst.q, src.q, (size_t)(rows * padded) * sizeof *m->q);
  memcpy(dst.out, src.out, (size_t)(rows * padded) * sizeof *m->out);
  memcpy(dst.max, src.max, (size_t)rows * sizeof *m->max);
  memcpy(dst.sum, src.sum, (size_t)(rows * LANES) * sizeof *m->sum);
  memcpy(dst.first, src.first, (size_t)rows * sizeof *m->first);
  memcpy(dst.end, src.end, (size_t)rows * sizeof *m->end);
}

// attend_shared_blocks starts one head of `seqs` sequences from `first` on, and adds the blocks that they share.
// It sets own[s] to the first key of the remaining blocks.
static void attend_shared_blocks(const head *heads, const memory_forward *m, int64_t first, int seqs, int64_t *own) {
  const int group = (int)heads->group;
  for (int i = 0; i < seqs * group + STRIP; i++) start_row(m, i, heads->padded, i < seqs * group ? &heads[i / group] : NULL, i % group);
  memset(own, 0, (size_t)seqs * sizeof *own);
  for (int64_t base = 0, reached = 0; base == reached; base += KEYS) {
    for (int s = 0, next; s < seqs; s = next) {
      for (next = s + 1; next < seqs && shares_block(heads->args, first + next, base);) next++;
      if (next == s + 1) continue;
      attend_block(&heads[s], m, s * group, next * group, base);
      reached = base + KEYS;
      for (int i = s; i < next; i++) own[i] = reached;
    }
  }
}

// attend_group computes `count` adjacent heads of sequences [first, end), which are single rows. It overwrites the
// first packed block. The tile begins with one sequence's heads side by side, as attend_in_place needs them. Then
// follow each head's sequences side by side, for the shared blocks.
static void attend_group(const gk_attention_args *o, const memory_forward *m, int type, int64_t first, int64_t end, int64_t kv_head, int count) {
  const int seqs = (int)(end - first), group = (int)(o->heads / o->kv_heads);
  head heads[count][seqs];
  int64_t own[seqs];
  for (int i = 0; i < count; i++) {
    for (int s = 0; s < seqs; s++) heads[i][s] = cached_head(o, type, first + s, kv_head + i, 1);
    const memory_forward rows = strip_at(m, (count + i * seqs) * group, heads[i][0].padded);
    attend_shared_blocks(heads[i], &rows, first, seqs, own);
  }
  for (int s = 0; s < seqs; s++) {
    const head *h = &heads[0][s];
    for (int i = 0; i < count; i++) copy_tile_rows(m, i * group, (count + i * seqs + s) * group, group, h->padded);
    for (int64_t base = own[s]; base < h->keys; base += KEYS) {
      if (count > 1) attend_in_place(h, m, count, group, base);
      else attend_block(h, m, 0, group, base);
    }
    for (int i = 0; i < count * group; i++) finish_row(m, i, &heads[i / group][s], i % group);
  }
}

// is_unshared_row says whether a sequence is a single row that shares no block with its neighbors.
INLINED int is_unshared_row(const gk_attention_args *o, int64_t seq) {
  return !shares_block(o, seq, 0) && !shares_block(o, seq + 1, 0) && is_single_row(o, seq);
}

// attend_caches hands out the heads of groups, runs and other sequences to the threads.
static void attend_caches(const gk_call *c, int thread, int threads, int type) {
  const gk_attention_args *o = c->args;
  const batch_keys keys = count_keys(o);
  const grouping g = new_grouping(o, &keys, threads);
  const int in_place = reads_in_place(o, o->heads / o->kv_heads);
  const int64_t adjacent = adjacent_heads(o, &keys, threads, BAND);
  tiling t = new_tiling(o, threads);
  memory_forward m = forward_memory(c, thread, (int)((o->head_size + LANES - 1) / LANES * LANES));
  for (int64_t item; (item = gk_next(c)) < t.heads * t.cut;) {
    const int64_t seq = item / t.cut / o->kv_heads, kv_head = item / t.cut % o->kv_heads;
    if (continues(o, seq) || joins(o, &g, seq, kv_head)) continue;
    int64_t end = seq + 1;
    while (joins(o, &g, end, kv_head)) end++;
    if (end > seq + 1 || (in_place && is_single_row(o, seq))) {
      const int64_t count = is_unshared_row(o, seq) ? adjacent : g.heads;
      if (item % (t.cut * count) == 0) attend_group(o, &m, type, seq, end, kv_head, (int)count);
      t.holds = -1;
      continue;
    }
    while (continues(o, end)) end++;
    const head h = cached_head(o, type, seq, kv_head, end - seq);
    attend_item(&h, &m, &t, item);
  }
}

// attention_decode first writes the new keys and values, and zeros for rows without room.
static void attention_decode(const gk_call *c, int thread, int threads, int type) {
  if (c->phase == 1) {
    attend_caches(c, thread, threads, type);
    return;
  }
  const gk_attention_args *o = c->args;
  int64_t begin, end, width = o->kv_heads * o->head_size, wide = o->heads * o->head_size;
  size_t element = type == GK_BF16 ? 2 : 4;
  gk_split(o->seqs * o->seq_len, 1, thread, threads, &begin, &end);
  for (int64_t r = begin; r < end; r++) {
    int64_t seq = r / o->seq_len, at_row = o->cached[seq] + r % o->seq_len;
    if (at_row >= o->cache_len) {
      memset(at_w(o->out, type, r * wide), 0, (size_t)wide * element);
      continue;
    }
    int64_t to = cache_row(o, seq, at_row) * width;
    memcpy(at_w(o->k_cache, type, to), at(o->k, type, r * width), (size_t)width * element);
    memcpy(at_w(o->v_cache, type, to), at(o->v, type, r * width), (size_t)width * element);
  }
}

// decode_work includes reading the caches, which for a single row takes longer than the arithmetic.
static int64_t decode_work(const gk_attention_args *o) {
  return attention_work(o, o->cache_len) + o->seqs * o->cache_len * o->kv_heads * o->head_size;
}

GK_PLAN(attention_decode, gk_attention_args, .work = decode_work(o), .phases = 2, .scratch = attention_scratch(o))
