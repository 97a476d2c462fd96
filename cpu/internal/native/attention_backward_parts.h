// Partitions attention's backward pass among threads, in tiles of BACK_ROWS rows and blocks of KEYS keys. The
// including file must define head, memory_backward, load_tile, backward_block, store_dq and store_block.

// backward_part computes a head: DQ of tiles [tile, tile_end), DK and DV of blocks [first, end).
static void backward_part(const head *h, memory_backward *m, int64_t tile, int64_t tile_end,
                          int64_t first, int64_t end, int want_dq, int want_dkv) {
  for (int64_t s = 0; s < m->slots; s++) m->packed[s] = -1;
  int64_t earliest = first_viewer(h, first * KEYS) / BACK_ROWS;
  for (int64_t t = tile > earliest ? tile : earliest; t < tile_end; t++) {
    int64_t begin = t * BACK_ROWS, lo, hi;
    int many = (int)(h->rows - begin < BACK_ROWS ? h->rows - begin : BACK_ROWS);
    span(h, begin, begin + many, &lo, &hi);
    int64_t from = lo / KEYS, to = (hi + KEYS - 1) / KEYS;
    if (from < first) from = first;
    if (to > end) to = end;
    while (from < to && is_empty(visible_keys(h, begin, begin + many, from * KEYS, (key_range){0, KEYS}))) from++;
    if (from >= to) continue;
    load_tile(h, m, begin, many);
    for (int64_t b = from; b < to; b++) backward_block(h, m, begin, many, b, want_dq, want_dkv);
    if (want_dq) store_dq(h, m, begin, many);
  }
  if (want_dkv)
    for (int64_t b = first; b < end; b++) store_block(h, m, b);
}

// backward_window computes one head of a window. If its blocks exceed the scratch, DK and DV take passes of their own.
static void backward_window(const head *h, memory_backward *m) {
  const int64_t tiles = (h->rows + BACK_ROWS - 1) / BACK_ROWS, blocks = (h->keys + KEYS - 1) / KEYS;
  const int fits = blocks <= m->slots;
  backward_part(h, m, 0, tiles, 0, blocks, 1, fits);
  for (int64_t b = 0; !fits && b < blocks; b++) backward_part(h, m, 0, tiles, b, b + 1, 0, 1);
}

// share_backward computes all heads, with the threads together.
static void share_backward(const gk_call *c, memory_backward *m, int threads, int type) {
  const gk_attention_args *o = c->args;
  if (o->window_end) {
    for (window_cursor w = {0}; next_window(c, type, &w);) backward_window(&w.head, m);
    return;
  }
  int64_t item, heads = o->seqs * o->kv_heads;
  int64_t rows = o->seq_len * (o->heads / o->kv_heads);
  int64_t tiles = (rows + BACK_ROWS - 1) / BACK_ROWS, blocks = (key_count(o) + KEYS - 1) / KEYS;
  // A whole head takes five GEMMs, a split one seven, so only the heads that would leave threads idle are split.
  const int64_t whole = blocks > m->slots ? 0 : parts(heads, tiles, threads) == 1 ? heads : heads / threads * threads;
  const int64_t split = heads - whole;
  // DQ goes by runs of tiles, so that packed keys serve several.
  const int64_t run = (tiles + 4 * threads - 1) / (4 * threads), runs = (tiles + run - 1) / run;
  // The largest items come first: whole heads, early blocks (which the most rows see), late tiles.
  while ((item = gk_next(c)) < whole + split * (blocks + runs)) {
    const int64_t which = item < whole ? item : whole + (item - whole) % split, part = item < whole ? 0 : (item - whole) / split;
    const int64_t seq = which / o->kv_heads, kv_head = which % o->kv_heads;
    const head h = new_head(o, type, seq, kv_head);
    if (item < whole) {
      backward_part(&h, m, 0, tiles, 0, blocks, 1, 1);
    } else if (part < blocks) {
      backward_part(&h, m, 0, tiles, part, part + 1, 0, 1);
    } else {
      const int64_t first = (runs - 1 - (part - blocks)) * run;
      backward_part(&h, m, first, first + run < tiles ? first + run : tiles, 0, blocks, 1, 0);
    }
  }
}
