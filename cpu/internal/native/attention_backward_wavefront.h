// Attention's backward pass as a wavefront. A thread takes a run of key blocks, whose DK and DV stay in its L2 cache,
// and passes over the query tiles. DQ accumulates in its own tensor, so this needs fp32. To keep the order of DQ's sums,
// a run takes each tile after the run before it. Runs are claimed in order, so that one is always in progress.
#include <sched.h>

// run_blocks is the number of key blocks in a run. A longer run loads each tile less often. It needs the larger L2 cache
// of AVX-512 cores, and enough blocks to keep the threads balanced.
INLINED int64_t run_blocks(const gk_attention_args *o, int threads) {
  const int longer = GK_LEVEL == 2 && o->seqs * o->kv_heads * o->seq_len >= (int64_t)LONG_SEQUENCE * threads;
  return (o->head_size <= 64 ? 2 : 1) * (longer && o->head_size <= 128 ? 2 : 1);
}

INLINED int64_t runs_per_head(const gk_attention_args *o, int threads) {
  return (key_count(o) - 1) / (run_blocks(o, threads) * KEYS) + 1;
}

// wavefront_runs returns the runs of all heads, or 0 if a wavefront does not apply or would leave threads idle.
static int64_t wavefront_runs(const gk_attention_args *o, const memory_backward *m, int threads, int type) {
  const int64_t heads = o->seqs * o->kv_heads, runs = heads * runs_per_head(o, threads);
  const int helps = heads % threads != 0 || o->seq_len >= LONG_SEQUENCE;
  const int applies = type == GK_F32 && !o->window_end && m->slots >= run_blocks(o, threads) && runs <= MAX_RUNS;
  return helps && applies && runs > heads && runs >= 2 * threads ? runs : 0;
}

// move_partial_dq loads or stores a tile's unscaled sums.
static void move_partial_dq(const head *h, const memory_backward *m, int64_t begin, int many, int store) {
  for (int i = 0; i < many; i++) {
    float *sum = m->dq + i * h->padded, *dq = (float *)h->args->dq + query(h, begin + i) * h->size;
    memcpy(store ? dq : sum, store ? sum : dq, (size_t)h->size * sizeof *dq);
  }
}

static void backward_wavefront(const gk_call *c, memory_backward *m, int threads) {
  const gk_attention_args *o = c->args;
  _Atomic int64_t *finished = gk_pool_scratch(c->ctx->pool, 0); // tiles, by run
  const int64_t heads = o->seqs * o->kv_heads, blocks = (key_count(o) + KEYS - 1) / KEYS, per_run = run_blocks(o, threads);
  for (int64_t run; (run = gk_next(c)) < heads * runs_per_head(o, threads);) {
    const int64_t seq = run % heads / o->kv_heads, kv_head = run % o->kv_heads, first = run / heads * per_run;
    const int64_t end = first + per_run < blocks ? first + per_run : blocks;
    const head h = new_head(o, GK_F32, seq, kv_head);
    for (int64_t b = first; b < end; b++) m->packed[b % m->slots] = -1;
    for (int64_t t = first_viewer(&h, first * KEYS) / ROWS; t * ROWS < h.rows; t++) {
      const int64_t begin = t * ROWS;
      const int many = (int)(h.rows - begin < ROWS ? h.rows - begin : ROWS);
      int64_t lo, hi;
      span(&h, begin, begin + many, &lo, &hi);
      if (lo < end * KEYS) {
        const int continued = lo < first * KEYS;
        while (continued && atomic_load_explicit(&finished[run - heads], memory_order_acquire) <= t) sched_yield();
        load_tile(&h, m, begin, many);
        if (continued) move_partial_dq(&h, m, begin, many, 0);
        for (int64_t b = first; b < end; b++) backward_block(&h, m, begin, many, b, 1, 1);
        if (hi > end * KEYS) move_partial_dq(&h, m, begin, many, 1);
        else store_dq(&h, m, begin, many);
      }
      atomic_store_explicit(&finished[run], t + 1, memory_order_release);
    }
    for (int64_t b = first; b < end; b++) store_block(&h, m, b);
  }
}
