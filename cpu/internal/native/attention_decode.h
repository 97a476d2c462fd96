// Attention over KV caches, with the tiles of attention.h.
//
// Sequences whose caches begin alike, such as the replies to one prompt, form a group. A block of keys that several
// of them share is read and packed once, for all of their rows. Each row still takes its blocks in order, with its own
// running sums, so its result has the same bits in any group or alone.
#include "attention_in_place.h"

// cache_row is the first row of a sequence's cache.
INLINED int64_t cache_row(const gk_attention_args *o, int64_t seq) { return (o->slot ? o->slot[seq] : seq) * o->cache_len; }

// continues says whether a sequence's new rows follow those of the one before it in one cache. Such a run
// is computed as one sequence, which packs the keys once. Runs are cut, so that threads can share a long one.
INLINED int continues(const gk_attention_args *o, int64_t seq) {
  return o->slot && seq % 32 != 0 && seq < o->seqs && o->slot[seq] == o->slot[seq - 1] &&
         o->cached[seq] == o->cached[seq - 1] + o->seq_len;
}

// cached_head is the head of a run of sequences, without the rows for which its cache has no room.
static head cached_head(const gk_attention_args *o, int type, int64_t seq, int64_t kv_head, int64_t run) {
  head h = new_head(o, type, seq, kv_head);
  const int64_t first = (cache_row(o, seq) * o->kv_heads + kv_head) * o->head_size, room = o->cache_len - o->cached[seq];
  const int64_t fit = room < 0 ? 0 : room < run * o->seq_len ? room : run * o->seq_len;
  h.k = at(o->k_cache, type, first), h.v = at(o->v_cache, type, first);
  h.offset = o->cached[seq];
  h.keys = h.offset + fit;
  h.rows = fit * h.group;
  return h;
}

// shares_block says whether a sequence has the whole block from key `base` on in common with the one before it.
INLINED int shares_block(const gk_attention_args *o, int64_t seq, int64_t base) {
  return o->shared[seq] >= base + KEYS && o->cached[seq] >= base + KEYS && o->cached[seq - 1] >= base + KEYS;
}

// is_single_row says whether a sequence adds one row to its cache, and is not part of a run.
INLINED int is_single_row(const gk_attention_args *o, int64_t seq) {
  return o->seq_len == 1 && o->cached[seq] < o->cache_len && !continues(o, seq) && !continues(o, seq + 1);
}

// grouping limits the size of groups. The heads of the sequences are counted key-value head by key-value head, and
// cut into an equal share for each thread, so that sharing leaves no thread idle.
typedef struct {
  int64_t seqs;     // without the padding at the end
  int64_t share;    // heads of one thread
  int64_t max_seqs; // whose rows fit in a tile
} grouping;

static grouping new_grouping(const gk_attention_args *o, int threads) {
  int64_t seqs = o->seqs;
  while (seqs > 1 && o->cached[seqs - 1] >= o->cache_len) seqs--;
  return (grouping){seqs, (seqs * o->kv_heads + threads - 1) / threads, (FORWARD_ROWS - STRIP) / (o->heads / o->kv_heads)};
}

// joins says whether a sequence's head is in one group with that of the sequence before it.
static int joins(const gk_attention_args *o, const grouping *g, int64_t seq, int64_t kv_head) {
  if (o->shared == NULL || seq == 0 || seq >= g->seqs || !shares_block(o, seq, 0)) return 0;
  if (g->max_seqs == 0 || seq % g->max_seqs == 0 || (kv_head * g->seqs + seq) % g->share == 0) return 0;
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
  const float *values = in_place ? at(h->v, GK_F32, base * h->stride) : packed_values;
  for (int i = from; i < to; i += STRIP) {
    const int rows = to - i < STRIP ? to - i : STRIP, scored = (keys + LANES - 1) / LANES * LANES;
    const memory_forward strip = strip_at(m, i, padded);
    score_strip(&strip, 0, rows, base, 0, scored, packed_keys, h->size, padded);
    weigh_strip(&strip, 0, rows, 0, scored, padded, base > 0);
    // product may overwrite the rows after these, which are other sequences'. The tile's last strip is free to keep them.
    float *after = strip.out + rows * padded, *kept = m->out + (FORWARD_ROWS - STRIP / 2) * padded;
    const size_t bytes = (size_t)(-rows & (STRIP / 2 - 1)) * (size_t)padded * sizeof(float);
    memcpy(kept, after, bytes);
    product(strip.out, padded, m->scores, SCORES, 1, values, in_place ? h->stride : padded, PANEL, keys, rows, padded, base > 0);
    memcpy(after, kept, bytes);
  }
}

// attend_group computes one head of sequences [first, end), which are single rows. It overwrites the first packed block.
static void attend_group(const gk_attention_args *o, const memory_forward *m, int type, int64_t first, int64_t end, int64_t kv_head) {
  const int seqs = (int)(end - first), group = (int)(o->heads / o->kv_heads);
  head heads[seqs];
  int64_t longest = 0;
  for (int s = 0; s < seqs; s++) {
    heads[s] = cached_head(o, type, first + s, kv_head, 1);
    if (heads[s].keys > longest) longest = heads[s].keys;
  }
  for (int i = 0; i < seqs * group + STRIP; i++) start_row(m, i, heads[0].padded, i < seqs * group ? &heads[i / group] : NULL, i % group);
  for (int64_t base = 0; base < longest; base += KEYS) {
    for (int s = 0, next; s < seqs; s = next) {
      for (next = s + 1; next < seqs && shares_block(o, first + next, base);) next++;
      if (base < heads[s].keys) attend_block(&heads[s], m, s * group, next * group, base);
    }
  }
  for (int i = 0; i < seqs * group; i++) finish_row(m, i, &heads[i / group], i % group);
}

// is_unshared_row says whether a sequence is a single row that shares no block with its neighbors.
INLINED int is_unshared_row(const gk_attention_args *o, int64_t seq) {
  if (o->shared != NULL && ((seq > 0 && shares_block(o, seq, 0)) || (seq + 1 < o->seqs && shares_block(o, seq + 1, 0)))) return 0;
  return is_single_row(o, seq);
}

// adjacent_heads returns how many heads of an unshared row a thread takes at once. It leaves each thread two turns.
static int64_t adjacent_heads(const gk_attention_args *o, const grouping *g) {
  int64_t heads = o->kv_heads < MAX_ADJACENT_HEADS ? o->kv_heads : MAX_ADJACENT_HEADS;
  while (heads > 1 && (o->kv_heads % heads != 0 || 2 * heads > g->share || heads * (o->heads / o->kv_heads) > BAND)) heads--;
  return heads;
}

// attend_heads computes `count` adjacent heads of a single row. It overwrites the first packed block.
static void attend_heads(const gk_attention_args *o, const memory_forward *m, int type, int64_t seq, int64_t kv_head, int count) {
  const int group = (int)(o->heads / o->kv_heads);
  head heads[count];
  for (int i = 0; i < count; i++) heads[i] = cached_head(o, type, seq, kv_head + i, 1);
  for (int i = 0; i < count * group; i++) start_row(m, i, heads[0].padded, &heads[i / group], i % group);
  for (int64_t base = 0; base < heads[0].keys; base += KEYS) attend_in_place(heads, m, count, group, base);
  for (int i = 0; i < count * group; i++) finish_row(m, i, &heads[i / group], i % group);
}

// attend_caches hands out the heads of groups, runs and other sequences to the threads.
static void attend_caches(const gk_call *c, int thread, int threads, int type) {
  const gk_attention_args *o = c->args;
  const grouping g = new_grouping(o, threads);
  const int in_place = reads_in_place(o, o->heads / o->kv_heads);
  const int64_t adjacent = adjacent_heads(o, &g);
  tiling t = new_tiling(o, threads);
  memory_forward m = forward_memory(c, thread, (int)((o->head_size + LANES - 1) / LANES * LANES));
  for (int64_t item; (item = gk_next(c)) < t.heads * t.cut;) {
    const int64_t seq = item / t.cut / o->kv_heads, kv_head = item / t.cut % o->kv_heads;
    if (continues(o, seq) || joins(o, &g, seq, kv_head)) continue;
    if (in_place && is_unshared_row(o, seq)) {
      if (item % (t.cut * adjacent) == 0) attend_heads(o, &m, type, seq, kv_head, (int)adjacent);
      t.holds = -1;
      continue;
    }
    int64_t end = seq + 1;
    while (joins(o, &g, end, kv_head)) end++;
    if (end > seq + 1 || (in_place && is_single_row(o, seq))) {
      if (item % t.cut == 0) attend_group(o, &m, type, seq, end, kv_head);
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
    int64_t to = (cache_row(o, seq) + at_row) * width;
    memcpy(at_w(o->k_cache, type, to), at(o->k, type, r * width), (size_t)width * element);
    memcpy(at_w(o->v_cache, type, to), at(o->v, type, r * width), (size_t)width * element);
  }
}

// decode_work includes reading the caches, which for a single row takes longer than the arithmetic.
static int64_t decode_work(const gk_attention_args *o) {
  return attention_work(o, o->cache_len) + o->seqs * o->cache_len * o->kv_heads * o->head_size;
}

GK_PLAN(attention_decode, gk_attention_args, .work = decode_work(o), .phases = 2, .scratch = attention_scratch(o))
