// Bidirectional attention within small windows, such as Qwen2.5-VL's, forward and backward. It has the summation
// order of attention.h and attention_backward.h, and so their bits.
//
// One head of such a window is two or five GEMMs whose B fits the L1 cache, with no online softmax. Reading the head
// takes as long as its arithmetic, and its rows are too far apart for the hardware prefetcher. So the GEMMs' inner
// loops prefetch the next head.

enum {
  WINDOW = GK_WINDOW_MAX_ROWS,
  WINDOW_HEAD = GK_WINDOW_MAX_HEAD,       // leading dimension of packed rows
  WINDOW_SCORES = WINDOW + LANES,         // leading dimension of scores: a column spreads over all cache sets
  WINDOW_ROWS = 4,                        // of a register tile
  WINDOW_VECTORS = GK_LEVEL == 2 ? 5 : 1, // the most in a row of a register tile
  WINDOW_UNROLL = 8,                      // steps along k for each prefetched row
  WINDOW_LINES = 5,                       // prefetched of a row: 80 floats. Shorter rows run into the next head.
  WINDOW_RUN = 4,                         // adjacent heads that a thread claims at a time
};

// window_worker is a thread's position in the list of heads, and its scratch.
typedef struct {
  head head;
  window_cursor next; // its head has no rows after the last item
  int64_t item;       // of next

  const void *const *tensors; // those still to prefetch, up to a NULL
  const char *ahead;          // the current tensor's next row to prefetch
  int64_t ahead_rows, stride_bytes;

  float *p, *s; // [WINDOW][WINDOW_SCORES]
  float *b;     // of the current GEMM: [WINDOW][WINDOW_HEAD], or transposed
  float *rows;  // [LANES][WINDOW_HEAD]
} window_worker;

INLINED void claim_window_head(const gk_call *c, int type, window_worker *w) {
  w->item++;
  if (w->item % WINDOW_RUN == 0) w->item = gk_next(c) * WINDOW_RUN;
  if (!seek_window(c->args, type, &w->next, w->item)) w->next.head.rows = 0;
}

enum { WINDOW_SCRATCH = (2 * WINDOW * WINDOW_SCORES + (WINDOW + LANES) * WINDOW_HEAD) * sizeof(float) };

static window_worker new_window_worker(const gk_call *c, int thread, int type) {
  const gk_attention_args *o = c->args;
  window_worker w = {.item = -1, .stride_bytes = o->heads * o->head_size * (type == GK_BF16 ? 2 : 4)};
  w.p = gk_pool_scratch(c->ctx->pool, thread);
  w.s = w.p + WINDOW * WINDOW_SCORES;
  w.b = w.s + WINDOW * WINDOW_SCORES;
  w.rows = w.b + WINDOW * WINDOW_HEAD;
  claim_window_head(c, type, &w);
  return w;
}

// advance_window moves to the next head, and starts to prefetch the one after it. It returns 0 if none is left.
static int advance_window(const gk_call *c, int type, window_worker *w, const void *const *tensors) {
  w->head = w->next.head;
  if (w->head.rows == 0) return 0;
  claim_window_head(c, type, w);
  w->tensors = tensors;
  w->ahead_rows = 0;
  return 1;
}

// next_prefetch_rows returns the first of `count` rows to prefetch, and their stride. The last few may lie beyond the
// window. If no row is left, they are memory that is already in the cache.
INLINED const char *next_prefetch_rows(window_worker *w, int64_t count, int64_t *stride) {
  if (__builtin_expect(w->ahead_rows <= 0, 0)) {
    *stride = 0;
    if (*w->tensors == NULL) return (const char *)w->rows;
    w->ahead = at(*w->tensors, w->head.type, w->next.head.kv_offset);
    w->ahead_rows = w->next.head.rows;
    w->tensors++;
  }
  const char *first = w->ahead;
  *stride = w->stride_bytes;
  w->ahead += count * w->stride_bytes;
  w->ahead_rows -= count;
  return first;
}

// fma_in_place is v_fma that keeps the sum in its register. In an unrolled loop, GCC otherwise adds a move to every
// third FMA, and issues the prefetches in bursts.
INLINED vf fma_in_place(vf a, vf b, vf sum) {
#if GK_LEVEL == 2
  __asm__ volatile("vfmadd231ps %2, %1, %0" : "+v"(sum) : "v"(a), "v"(b));
#elif GK_LEVEL == 1
  __asm__ volatile("vfmadd231ps %2, %1, %0" : "+x"(sum.a) : "x"(a.a), "x"(b.a));
  __asm__ volatile("vfmadd231ps %2, %1, %0" : "+x"(sum.b) : "x"(a.b), "x"(b.b));
#else
  sum = v_fma(a, b, sum);
#endif
  return sum;
}

// window_gemm is c = a·b for WINDOW_ROWS rows. Strides are in floats.
typedef struct {
  float *c;
  const float *a, *b;
  int64_t ldc, row_step, k_step, ldb, depth;
} window_gemm;

INLINED void window_step(vf acc[WINDOW_ROWS][WINDOW_VECTORS], window_gemm *g, int vectors) {
  vf b[WINDOW_VECTORS];
  EACH_OF(vectors) b[k] = v_load(g->b + k * LANES);
  GK_UNROLL
  for (int r = 0; r < WINDOW_ROWS; r++) {
    const vf a = v_set(g->a[r * g->row_step]);
    EACH_OF(vectors) acc[r][k] = fma_in_place(a, b[k], acc[r][k]);
  }
  g->a += g->k_step;
  g->b += g->ldb;
}

// window_tile prefetches rows from `ahead` on, `stride` bytes apart. Keep its loop free of branches and its
// matrix strides constant: together, that gains a tenth on Skylake.
INLINED void window_tile(window_gemm g, const char *ahead, int64_t stride, int vectors) {
  vf acc[WINDOW_ROWS][WINDOW_VECTORS];
  GK_UNROLL
  for (int r = 0; r < WINDOW_ROWS; r++) EACH_OF(vectors) acc[r][k] = v_set(0);
  for (; GK_SIMD && g.depth >= WINDOW_UNROLL; g.depth -= WINDOW_UNROLL, ahead += stride) {
    EACH_OF(WINDOW_UNROLL) {
      const int line = k * WINDOW_LINES / WINDOW_UNROLL;
      if ((k + 1) * WINDOW_LINES / WINDOW_UNROLL > line) __builtin_prefetch(ahead + 64 * line, 0, 2);
      window_step(acc, &g, vectors);
    }
  }
  for (; g.depth > 0; g.depth--) window_step(acc, &g, vectors);
  GK_UNROLL
  for (int r = 0; r < WINDOW_ROWS; r++) EACH_OF(vectors) v_store(g.c + r * g.ldc + k * LANES, acc[r][k]);
}

// window_product computes `cols` columns, rounded up to whole vectors.
INLINED void window_product(window_worker *w, window_gemm g, int64_t cols) {
  int64_t stride;
  const char *ahead = next_prefetch_rows(w, g.depth / WINDOW_UNROLL, &stride);
#if GK_LEVEL == 2
  if (cols > 4 * LANES) window_tile(g, ahead, stride, 5);
  else if (cols > 3 * LANES) window_tile(g, ahead, stride, 4);
  else if (cols > 2 * LANES) window_tile(g, ahead, stride, 3);
  else if (cols > LANES) window_tile(g, ahead, stride, 2);
  else window_tile(g, ahead, stride, 1);
#else
  for (; cols > 0; cols -= LANES, g.b += LANES, g.c += LANES) window_tile(g, ahead, stride, 1);
#endif
}

// window_scores multiplies WINDOW_ROWS packed rows by w->b.
static __attribute__((noinline)) void window_scores(window_worker *w, float *scores, const float *rows) {
  const head *h = &w->head;
  window_product(w, (window_gemm){scores, rows, w->b, WINDOW_SCORES, WINDOW_HEAD, 1, WINDOW, h->size}, h->keys);
}

// window_weighted_sums multiplies WINDOW_ROWS rows or columns of scores by w->b, into w->rows.
static __attribute__((noinline)) void window_weighted_sums(window_worker *w, const float *scores, int columns) {
  const head *h = &w->head;
  if (columns) window_product(w, (window_gemm){w->rows, scores, w->b, WINDOW_HEAD, 1, WINDOW_SCORES, WINDOW_HEAD, h->rows}, h->size);
  else window_product(w, (window_gemm){w->rows, scores, w->b, WINDOW_HEAD, WINDOW_SCORES, 1, WINDOW_HEAD, h->rows}, h->size);
}

// window_row is the offset of a head's row in a tensor. Rows beyond the window are its last row.
INLINED int64_t window_row(const head *h, int row) { return h->kv_offset + (row < h->rows ? row : h->rows - 1) * h->stride; }

// pack_window_rows packs `count` rows of a tensor's head, rounded up to whole tiles, times scale.
INLINED void pack_window_rows(const head *h, int type, float *dst, const void *tensor, int first, int count, float scale) {
  const int64_t size = h->size;
  for (int row = first; row < first + count; row += WINDOW_ROWS, dst += WINDOW_ROWS * WINDOW_HEAD) {
    const void *src[WINDOW_ROWS];
    EACH_OF(WINDOW_ROWS) src[k] = at(tensor, type, window_row(h, row + k));
    int64_t d = 0;
    for (; d + LANES <= size; d += LANES)
      EACH_OF(WINDOW_ROWS) v_store(dst + k * WINDOW_HEAD + d, v_mul(v_ld(src[k], type, d, d + LANES), v_set(scale)));
    if (d < size) EACH_OF(WINDOW_ROWS) v_store(dst + k * WINDOW_HEAD + d, v_mul(v_ld(src[k], type, d, size), v_set(scale)));
  }
}

// store_window_rows writes a tile's rows from w->rows to a tensor's head, each times its scale. Rows beyond the window
// are computed from its last row, and so write that row's values again.
INLINED void store_window_rows(const window_worker *w, int type, void *tensor, int first, const vf *scales) {
  const int64_t size = w->head.size;
  const float *src = w->rows;
  void *dst[WINDOW_ROWS];
  EACH_OF(WINDOW_ROWS) dst[k] = at_w(tensor, type, window_row(&w->head, first + k));
  int64_t d = 0;
  for (; d + LANES <= size; d += LANES)
    EACH_OF(WINDOW_ROWS) v_st(dst[k], type, d, d + LANES, v_mul(v_load(src + k * WINDOW_HEAD + d), scales[k]));
  if (d < size) EACH_OF(WINDOW_ROWS) v_st(dst[k], type, d, size, v_mul(v_load(src + k * WINDOW_HEAD + d), scales[k]));
}

// float_rows is LANES rows of a head in fp32, each readable up to a multiple of 8 elements.
typedef struct {
  const float *first;
  int64_t stride;
} float_rows;

// window_float_rows returns the rows from `row` on: in place if possible, else packed into the buffer.
INLINED float_rows window_float_rows(const head *h, int type, float *buffer, const void *tensor, int row) {
  if (type == GK_F32 && h->size % 8 == 0 && row + LANES <= h->rows) return (float_rows){at(tensor, type, window_row(h, row)), h->stride};
  pack_window_rows(h, type, buffer, tensor, row, LANES, 1);
  return (float_rows){buffer, WINDOW_HEAD};
}

// load_columns loads columns d to d+7.
INLINED void load_columns(vf x[8], float_rows rows, int64_t d) {
#if GK_LEVEL == 2
  __m512i units[8];
  load_transposed16((const char *)(rows.first + d), 4 * rows.stride, units);
  EACH_OF(8) x[k] = _mm512_castsi512_ps(units[k]);
#else
  float columns[8][LANES];
#if GK_SIMD
  for (int r = 0; r < LANES; r += 8)
    for (int j = 0; j < 8; j += 4) {
      units8 units[4];
      load_transposed((const char *)(rows.first + r * rows.stride + d + j), 4 * rows.stride, units);
      EACH_OF(4) store_units((char *)&columns[j + k][r], units[k], 8);
    }
#else
  for (int r = 0; r < LANES; r++) EACH_OF(8) columns[k][r] = rows.first[r * rows.stride + d + k];
#endif
  EACH_OF(8) x[k] = v_load(columns[k]);
#endif
}

// transpose_rows writes the rows as columns of a matrix [size][WINDOW].
static void transpose_rows(float *dst, float_rows rows, int64_t size) {
  for (int64_t d = 0; d < size; d += 8) {
    vf x[8];
    load_columns(x, rows, d);
    EACH_OF(8) v_store(dst + (d + k) * WINDOW, x[k]);
  }
}

// row_dots computes the dot product of each row of a with that of b, in sum_d's order.
static void row_dots(float *dots, float_rows a, float_rows b, int64_t size) {
  vf sum = v_set(0);
  for (int64_t d = 0; d < size; d += 8) {
    vf x[8], y[8];
    load_columns(x, a, d);
    load_columns(y, b, d);
    EACH_OF(8) sum = v_fma(x[k], y[k], sum);
  }
  v_store(dots, sum);
}

// transpose_window packs a tensor's head into w->b, transposed.
INLINED void transpose_window(const window_worker *w, int type, const void *tensor) {
  const head *h = &w->head;
  for (int row = 0; row < h->rows; row += LANES) transpose_rows(w->b + row, window_float_rows(h, type, w->rows, tensor, row), h->size);
}

// window_softmax turns STEP rows of scores into unnormalized weights, and returns each row's maximum and sum.
INLINED void window_softmax(float *scores, int keys, float *max, float *sum) {
  vf top[STEP], total[STEP], p[STEP];
  if (keys % LANES != 0) EACH_STEP v_store(scores + k * WINDOW_SCORES + keys, v_set(-INFINITY));
  EACH_STEP top[k] = v_set(-3.4e38f);
  for (int j = 0; j < keys; j += LANES) EACH_STEP top[k] = v_max(top[k], v_load(scores + k * WINDOW_SCORES + j));
  EACH_STEP max[k] = v_max_across(top[k]);
  EACH_STEP top[k] = v_set(max[k]);
  EACH_STEP total[k] = v_set(0);
  for (int j = 0; j < keys; j += LANES) {
    EACH_STEP p[k] = v_sub(v_load(scores + k * WINDOW_SCORES + j), top[k]);
    v_weights(p, STEP);
    EACH_STEP v_store(scores + k * WINDOW_SCORES + j, p[k]);
    EACH_STEP total[k] = v_add(total[k], p[k]);
  }
  EACH_STEP sum[k] = v_sum(total[k]);
}

INLINED void window_attention(const gk_call *c, int thread, int threads, int type) {
  (void)threads;
  const gk_attention_args *o = c->args;
  const void *const tensors[] = {o->k, o->q, o->v, o->out, NULL};
  for (window_worker w = new_window_worker(c, thread, type); advance_window(c, type, &w, tensors);) {
    const head *h = &w.head;
    const int n = (int)h->rows;
    float max[WINDOW], sum[WINDOW];
    transpose_window(&w, type, o->k);
    for (int row = 0; row < n; row += WINDOW_ROWS) {
      pack_window_rows(h, type, w.rows, o->q, row, WINDOW_ROWS, scale2(o));
      window_scores(&w, w.p + row * WINDOW_SCORES, w.rows);
      for (int r = row; r < row + WINDOW_ROWS; r += STEP) window_softmax(w.p + r * WINDOW_SCORES, n, max + r, sum + r);
    }
    pack_window_rows(h, type, w.b, o->v, 0, n, 1);
    for (int row = 0; row < n; row += WINDOW_ROWS) {
      window_weighted_sums(&w, w.p + row * WINDOW_SCORES, 0);
      vf shares[WINDOW_ROWS];
      EACH_OF(WINDOW_ROWS) shares[k] = v_set(1 / sum[row + k]);
      store_window_rows(&w, type, o->out, row, shares);
    }
    for (int r = 0; o->lse != NULL && r < n; r++) o->lse[h->first + r * o->heads] = (float)(log((double)sum[r]) + LN_2 * max[r]);
  }
}

GK_PLAN(window_attention, gk_attention_args, .work = attention_work(o, WINDOW), .scratch = WINDOW_SCRATCH)

// window_probabilities computes P from LSE.
INLINED void window_probabilities(window_worker *w, int type) {
  const head *h = &w->head;
  const gk_attention_args *o = h->args;
  const int n = (int)h->rows;
  float lse[WINDOW];
  for (int r = 0; r < n; r++) lse[r] = (float)(LOG2_E * o->lse[h->first + r * o->heads]);
  for (int r = n; r % WINDOW_ROWS != 0; r++) lse[r] = lse[n - 1];
  transpose_window(w, type, o->k);
  for (int row = 0; row < n; row += WINDOW_ROWS) {
    pack_window_rows(h, type, w->rows, o->q, row, WINDOW_ROWS, scale2(o));
    window_scores(w, w->p + row * WINDOW_SCORES, w->rows);
    for (int r = row; r < row + WINDOW_ROWS; r += STEP)
      for (int j = 0; j < n; j += LANES) {
        float *scores = w->p + r * WINDOW_SCORES + j;
        vf p[STEP];
        EACH_STEP p[k] = v_sub(v_load(scores + k * WINDOW_SCORES), v_set(lse[r + k]));
        v_weights(p, STEP);
        EACH_STEP v_store(scores + k * WINDOW_SCORES, p[k]);
      }
  }
}

// window_score_gradients computes S from P.
INLINED void window_score_gradients(window_worker *w, int type) {
  const head *h = &w->head;
  const gk_attention_args *o = h->args;
  const int n = (int)h->rows;
  float d[WINDOW];
  for (int row = 0; row < n; row += LANES) {
    const float_rows dout = window_float_rows(h, type, w->b, o->dout, row);
    row_dots(d + row, dout, window_float_rows(h, type, w->rows, o->out_in, row), h->size);
  }
  transpose_window(w, type, o->v);
  for (int row = 0; row < n; row += WINDOW_ROWS) {
    pack_window_rows(h, type, w->rows, o->dout, row, WINDOW_ROWS, 1);
    window_scores(w, w->s + row * WINDOW_SCORES, w->rows);
    float *p = w->p + row * WINDOW_SCORES, *s = w->s + row * WINDOW_SCORES;
    for (int j = 0; j < n; j += LANES)
      EACH_OF(WINDOW_ROWS) {
        const int i = k * WINDOW_SCORES + j;
        v_store(s + i, v_mul(v_load(p + i), v_sub(v_load(s + i), v_set(d[row + k]))));
      }
  }
}

// window_gradient writes scale·scores·b, or scale·scoresᵀ·b, to a gradient's head.
INLINED void window_gradient(window_worker *w, int type, void *gradient, const float *scores, int transposed, float scale) {
  const head *h = &w->head;
  for (int row = 0; row < h->rows; row += WINDOW_ROWS) {
    window_weighted_sums(w, scores + row * (transposed ? 1 : WINDOW_SCORES), transposed);
    vf scales[WINDOW_ROWS];
    EACH_OF(WINDOW_ROWS) scales[k] = v_set(scale);
    store_window_rows(w, type, gradient, row, scales);
  }
}

INLINED void window_attention_backward(const gk_call *c, int thread, int threads, int type) {
  (void)threads;
  const gk_attention_args *o = c->args;
  const void *const tensors[] = {o->k, o->q, o->dout, o->out_in, o->v, o->dv, o->dk, o->dq, NULL};
  for (window_worker w = new_window_worker(c, thread, type); advance_window(c, type, &w, tensors);) {
    window_probabilities(&w, type);
    window_score_gradients(&w, type);
    const int n = (int)w.head.rows;
    pack_window_rows(&w.head, type, w.b, o->dout, 0, n, 1);
    window_gradient(&w, type, o->dv, w.p, 1, 1);
    pack_window_rows(&w.head, type, w.b, o->q, 0, n, scale2(o));
    window_gradient(&w, type, o->dk, w.s, 1, (float)LN_2); // cancels scale2's log₂ e
    pack_window_rows(&w.head, type, w.b, o->k, 0, n, 1);
    window_gradient(&w, type, o->dq, w.s, 0, o->scale);
  }
}

GK_PLAN(window_attention_backward, gk_attention_args, .work = attention_work(o, WINDOW), .scratch = WINDOW_SCRATCH)
