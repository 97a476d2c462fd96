// The operations of an int8 base. device/int8.go defines the arithmetic, and gemm_int8.h has the integer kernels.
// Include it after quantize.h.
#include "gemm_int8.h"
#include "ops.h"

typedef struct {
  const void *x;
  const float *column_scales; // may be NULL
  int8_t *codes;
  float *scales;
  int64_t rows, dim, scale_stride;
} gk_quantize_int8_args;

typedef struct {
  const int8_t *a, *b;
  const float *a_scales, *b_scales;
  const void *bias; // may be NULL
  void *c;
  int64_t m, n, k, scale_stride;
  int trans_b, accumulate;
} gk_matmul_int8_args;

#ifdef GK_LEVEL
enum {
  HADAMARD = 64, // the largest block of the transform
  INT8_GROUP = GK_INT8_GROUP,
  INT8_CHUNK = GK_INT8_CHUNK,
  INT8_BLOCK_CHUNKS = 24,  // along k: the packed group takes at most 96 KiB of L2, and a tile's rows stay in L1
  INT8_MAX_ROWS = 512,     // of A that are prepared at a time
  INT8_PREPARED = 4 << 20, // bytes for those rows; it holds several tiles' rows of the largest k
  INT8_ROW_GRANULE = 8,    // whole tiles of all kernels
  INT8_COL_GRANULE = 32,   // likewise
  INT8_TEAM_ROWS = 64,     // with this many rows, packing B takes under a tenth of the time
};

INLINED int64_t round_up_to(int64_t n, int64_t to) { return (n + to - 1) / to * to; }
INLINED int64_t smaller(int64_t a, int64_t b) { return a < b ? a : b; }

// The compiler's vectors, for shuffles and conversions that need no code for each level.
#if GK_LEVEL > 0
#define NARROW 8
#define NARROW_LANES(f, step) f(0, step), f(1, step), f(2, step), f(3, step), f(4, step), f(5, step), f(6, step), f(7, step)
#else
#define NARROW 4
#define NARROW_LANES(f, step) f(0, step), f(1, step), f(2, step), f(3, step)
#endif
typedef float narrow_floats __attribute__((vector_size(4 * NARROW), aligned(4), may_alias));
typedef int32_t narrow_ints __attribute__((vector_size(4 * NARROW), aligned(4), may_alias));
typedef uint32_t narrow_words __attribute__((vector_size(4 * NARROW), aligned(4), may_alias));

#define PARTNER(lane, step) (lane ^ step)
#define SIGN(lane, step) (lane & step ? INT32_MIN : 0)
#ifdef __clang__
#define PARTNERS(x, step) __builtin_shufflevector(x, x, NARROW_LANES(PARTNER, step))
#else
#define PARTNERS(x, step) __builtin_shuffle(x, (narrow_ints){NARROW_LANES(PARTNER, step)})
#endif
// BUTTERFLIES replaces the lanes i and i+step by their sum and difference.
#define BUTTERFLIES(x, step) (PARTNERS(x, step) + (narrow_floats)((narrow_ints)x ^ (narrow_ints){NARROW_LANES(SIGN, step)}))

// hadamard transforms n elements of a row of the given width, in place. They are whole blocks.
INLINED void hadamard(float *row, int64_t n, int64_t width) {
  if (width % HADAMARD != 0) { // no pretrained model has such a width
    for (int64_t step = 1; width % (2 * step) == 0; step *= 2)
      for (int64_t i = 0; i < n; i++) {
        if (i & step) continue;
        const float a = row[i], b = row[i + step];
        row[i] = a + b, row[i + step] = a - b;
      }
    return;
  }
  for (narrow_floats *p = (narrow_floats *)row; n > 0; n -= HADAMARD, p += HADAMARD / NARROW) {
    narrow_floats x[HADAMARD / NARROW];
    EACH_OF(HADAMARD / NARROW) {
      x[k] = p[k];
      x[k] = BUTTERFLIES(x[k], 1);
      x[k] = BUTTERFLIES(x[k], 2);
#if NARROW == 8
      x[k] = BUTTERFLIES(x[k], 4);
#endif
    }
    GK_UNROLL for (int stage = 0; stage < (NARROW == 8 ? 3 : 4); stage++) EACH_OF(HADAMARD / NARROW) {
      const int partner = k ^ 1 << stage;
      if (partner < k) continue;
      const narrow_floats a = x[k], b = x[partner];
      x[k] = a + b, x[partner] = a - b;
    }
    EACH_OF(HADAMARD / NARROW) p[k] = x[k];
  }
}

// round_row returns the scale of a transformed row, and writes its codes. The row is padded with zeros to QUANT_BLOCK.
INLINED float round_row(int8_t *codes, const float *row, int64_t dim) {
  const int64_t bytes = round_up_to(dim, 4);
  vf x[QUANT_BLOCK / LANES];
  uint32_t bits = 0;
  for (int64_t i = 0; i < dim; i += QUANT_BLOCK) {
    EACH_OF(QUANT_BLOCK / LANES) x[k] = v_load(row + i + k * LANES);
    const uint32_t of_block = largest_magnitude(x);
    if (of_block > bits) bits = of_block;
  }
  const float largest = gk_load_f32(&bits);
  if (!isfinite(largest) || largest < 0x1p-100f) {
    memset(codes, 0, (size_t)bytes);
    return isfinite(largest) ? 0 : NAN;
  }
  const vf inverse = v_set(127 / largest);
  for (int64_t i = 0; i < bytes; i += QUANT_CHUNK) {
    uint8_t last[QUANT_CHUNK];
    EACH_OF(QUANT_VECTORS) x[k] = v_mul(v_load(row + i + k * LANES), inverse);
    store_codes(bytes - i >= QUANT_CHUNK ? (uint8_t *)codes + i : last, 8, x);
    if (bytes - i < QUANT_CHUNK) memcpy(codes + i, last, (size_t)(bytes - i));
  }
  return largest / 127;
}

INLINED void quantize_int8(const gk_call *c, int thread, int threads, int type) {
  const gk_quantize_int8_args o = *(const gk_quantize_int8_args *)c->args;
  const int64_t padded = round_up_to(o.dim, QUANT_BLOCK);
  int64_t begin, end;
  gk_split(o.rows, 1, thread, threads, &begin, &end);
  if (begin == end) return;
  float *row = gk_pool_scratch(c->ctx->pool, thread), *factors = row + padded;
  memset(row + o.dim, 0, (size_t)(padded - o.dim) * sizeof *row);
  for (int64_t i = 0; o.column_scales != NULL && i < padded; i++) factors[i] = i < o.dim ? o.column_scales[i * o.scale_stride] : 0;
  for (int64_t r = begin; r < end; r++) {
    const void *x = at(o.x, type, r * o.dim);
    if (o.column_scales != NULL) {
      for (int64_t i = 0; i < o.dim; i += LANES) v_store(row + i, v_mul(v_ld(x, type, i, o.dim), v_load(factors + i)));
    } else {
      for (int64_t i = 0; i < o.dim; i += LANES) v_store(row + i, v_ld(x, type, i, o.dim));
      hadamard(row, o.dim, o.dim);
    }
    o.scales[r] = round_row(o.codes + r * round_up_to(o.dim, 4), row, o.dim);
  }
}

// int8_scratch is the memory of one thread of a GEMM.
typedef struct {
  uint32_t sums[INT8_MAX_ROWS][INT8_GROUP], excess[INT8_MAX_ROWS];
  float b_scales[INT8_GROUP];
  char panels[INT8_BLOCK_CHUNKS * INT8_CHUNK * INT8_GROUP];
  int8_t edge[INT8_BLOCK_CHUNKS * INT8_CHUNK * INT8_GROUP]; // a block of B that needs padding
  const gk_int8_residual *first_residual[INT8_MAX_ROWS], *next_residual[INT8_MAX_ROWS];
  int8_t a[INT8_PREPARED];
  gk_int8_residual residuals[INT8_PREPARED / 4 + INT8_MAX_ROWS]; // each row's end with a unit beyond k
} int8_scratch;

// int8_part is the rectangle of C that a thread is working on: prepared rows, and at most a group of columns.
typedef struct {
  const gk_matmul_int8_args *args;
  const gk_int8_kernels *kernels;
  int8_scratch *memory;
  int64_t chunks, a_row; // of a prepared row: its chunks, and the bytes to the next
  int64_t row, rows, col, cols;
} int8_part;

static void prepare_rows(int8_part *p, int64_t row, int64_t rows) {
  const gk_matmul_int8_args *o = p->args;
  p->row = row, p->rows = rows;
  int8_scratch *m = p->memory;
  gk_int8_residual *end = m->residuals;
  for (int64_t i = 0; i < rows; i++) {
    int8_t *codes = m->a + i * p->a_row;
    memset(codes + (p->chunks - 1) * INT8_CHUNK, 0, INT8_CHUNK);
    memcpy(codes, o->a + (row + i) * round_up_to(o->k, 4), (size_t)o->k);
    m->first_residual[i] = end;
    m->excess[i] = p->kernels->prepare_row != NULL ? p->kernels->prepare_row(codes, p->chunks, &end) : 0;
    *end++ = (gk_int8_residual){.unit = INT32_MAX};
  }
}

static void select_columns(int8_part *p, int64_t col, int64_t end) {
  const gk_matmul_int8_args *o = p->args;
  p->col = col, p->cols = smaller(INT8_GROUP, end - col);
  for (int64_t j = 0; o->trans_b && j < p->cols; j++) {
    p->memory->b_scales[j] = o->b_scales[(col + j) * o->scale_stride];
    __builtin_prefetch(o->b_scales + (col + j + INT8_GROUP) * o->scale_stride);
  }
}

INLINED void rescale_columns(const int8_part *p, int64_t from, int64_t to, int64_t cols, int type) {
  const gk_matmul_int8_args o = *p->args;
  const int8_scratch *m = p->memory;
  for (int64_t i = from; i < to; i++) {
    _Alignas(64) float y[INT8_GROUP];
    const float scale = o.a_scales[p->row + i];
    void *out = at_w(o.c, type, (p->row + i) * o.n + p->col);
    const void *term = o.accumulate ? out : o.bias != NULL ? at(o.bias, type, p->col) : NULL;
    EACH_OF(INT8_GROUP / NARROW) {
      const narrow_ints sum = (narrow_ints)(((const narrow_words *)m->sums[i])[k] - m->excess[i]);
      ((narrow_floats *)y)[k] = __builtin_convertvector(sum, narrow_floats) * scale;
    }
    if (o.trans_b) EACH_OF(INT8_GROUP / NARROW) ((narrow_floats *)y)[k] *= ((const narrow_floats *)m->b_scales)[k];
    else hadamard(y, cols, o.n);
    for (int64_t j = 0; j < cols; j += LANES)
      v_st(out, type, j, cols, term != NULL ? v_add(v_load(y + j), v_ld(term, type, j, cols)) : v_load(y + j));
  }
}

// rescale_rows turns the sums of the part's rows [from, to) into C. Whole groups get code without bounds checks.
static void rescale_rows(const int8_part *p, int64_t from, int64_t to, int type) {
  if (p->cols < INT8_GROUP) rescale_columns(p, from, to, p->cols, type);
  else if (type == GK_BF16) rescale_columns(p, from, to, INT8_GROUP, GK_BF16);
  else rescale_columns(p, from, to, INT8_GROUP, GK_F32);
}

static const int8_t *b_at(const gk_matmul_int8_args *o, int64_t col, int64_t chunk) {
  return o->b + (o->trans_b ? col * o->k + chunk * INT8_CHUNK : chunk * INT8_CHUNK * o->n + col);
}

// pack_block packs the part's columns of B over a block of k.
static void pack_block(const int8_part *p, int64_t chunk, int64_t chunks) {
  const gk_matmul_int8_args *o = p->args;
  const int64_t terms = smaller(chunks * INT8_CHUNK, o->k - chunk * INT8_CHUNK);
  const int64_t cols = round_up_to(p->cols, o->trans_b ? INT8_COL_GRANULE : INT8_GROUP);
  const int8_t *b = b_at(o, p->col, chunk);
  int64_t stride = o->trans_b ? o->k : o->n;
  if (terms < chunks * INT8_CHUNK || p->cols < cols) {
    int8_t *edge = memset(p->memory->edge, 0, (size_t)(chunks * INT8_CHUNK * cols));
    const int64_t padded = o->trans_b ? chunks * INT8_CHUNK : cols, bytes = o->trans_b ? terms : p->cols;
    for (int64_t i = 0; i < (o->trans_b ? p->cols : terms); i++) memcpy(edge + i * padded, b + i * stride, (size_t)bytes);
    b = edge, stride = padded;
  }
  p->kernels->pack(p->memory->panels, b, stride, chunks, cols, o->trans_b);
}

// multiply_packed computes the part. B comes from main memory, so the tiles prefetch its next block. In either
// layout, a chunk of a group is one line from each of INT8_GROUP rows, which the tiles divide among them.
static void multiply_packed(const int8_part *p, int type) {
  const gk_matmul_int8_args *o = p->args;
  const gk_int8_kernels *kernels = p->kernels;
  int8_scratch *m = p->memory;
  const int64_t blocks = (p->chunks + INT8_BLOCK_CHUNKS - 1) / INT8_BLOCK_CHUNKS, per_block = (p->chunks + blocks - 1) / blocks;
  const int64_t tiles = (p->rows + kernels->rows - 1) / kernels->rows * (INT8_GROUP / kernels->cols), lines = (INT8_GROUP + tiles - 1) / tiles;
  for (int64_t chunk = 0; chunk < p->chunks; chunk += per_block) {
    const int64_t chunks = smaller(per_block, p->chunks - chunk);
    const int last = chunk + chunks == p->chunks;
    pack_block(p, chunk, chunks);
    gk_int8_lookahead ahead = {.first = last ? b_at(o, p->col + p->cols, 0) : b_at(o, p->col, chunk + chunks),
                               .stride = o->trans_b ? o->k : o->n, .chunk_step = b_at(o, 0, 1) - o->b};
    for (int64_t i = 0, unfetched = INT8_GROUP; i < p->rows; i += kernels->rows) {
      const int64_t end = smaller(i + kernels->rows, p->rows);
      for (int64_t r = i; last && r < end; r++) prefetch(at(o->c, type, (p->row + r) * o->n + p->col), p->cols * (type == GK_BF16 ? 2 : 4));
      for (int64_t j = 0; j < p->cols; j += kernels->cols, ahead.first += ahead.lines * ahead.stride, unfetched -= ahead.lines) {
        ahead.lines = smaller(lines, unfetched);
        kernels->tile(&m->sums[i][j], m->a + i * p->a_row + chunk * INT8_CHUNK, p->a_row, m->panels + j * chunks * INT8_CHUNK, chunks, chunk > 0, &ahead);
      }
      for (int64_t r = i; r < end; r++) {
        if (m->first_residual[r]->unit == INT32_MAX) continue;
        m->next_residual[r] = kernels->add_residuals(m->sums[r], chunk == 0 ? m->first_residual[r] : m->next_residual[r], m->panels, chunk, chunks);
      }
      if (last) rescale_rows(p, i, end, type);
    }
  }
}

// multiply_in_place is a thread's share of a forward GEMM with few rows, which reads B once and in order.
static void multiply_in_place(int8_part *p, int thread, int threads, int type) {
  const gk_matmul_int8_args *o = p->args;
  int64_t col, end;
  gk_split(o->n, LANES, thread, threads, &col, &end);
  p->rows = o->m;
  memset(p->memory->excess, 0, (size_t)o->m * sizeof *p->memory->excess);
  for (; col < end; col += INT8_GROUP) {
    select_columns(p, col, end);
    p->kernels->in_place(p->memory->sums[0], o->a, o->b + col * o->k, p->rows, p->cols, p->chunks);
    rescale_rows(p, 0, p->rows, type);
  }
}

// multiply_groups computes C's columns [first, end) for the rows [row, row_end).
static void multiply_groups(int8_part *p, int64_t first, int64_t end, int64_t row, int64_t row_end, int type) {
  const int64_t max_rows = smaller(INT8_MAX_ROWS, INT8_PREPARED / p->a_row / INT8_ROW_GRANULE * INT8_ROW_GRANULE);
  for (; first < end && row < row_end; row += max_rows) {
    prepare_rows(p, row, smaller(max_rows, row_end - row));
    for (int64_t col = first; col < end; col += INT8_GROUP) {
      select_columns(p, col, smaller(end, p->args->n));
      multiply_packed(p, type);
    }
  }
}

// multiply_rows is a thread's share of the rows [row, row_end). Each thread gets equally many stripes of columns, so
// that they are packed only once, and the remaining stripes are divided by rows. In the backward pass, a stripe
// holds a whole Hadamard transform.
static void multiply_rows(int8_part *p, int64_t row, int64_t row_end, int thread, int threads, int type) {
  const int64_t width = p->args->trans_b ? INT8_COL_GRANULE : INT8_GROUP, stripes = (p->args->n + width - 1) / width;
  const int64_t each = stripes / threads * width, rows = round_up_to(row_end - row, INT8_ROW_GRANULE);
  multiply_groups(p, thread * each, (thread + 1) * each, row, row_end, type);
  int64_t begin, end; // in the rows of all remaining stripes
  gk_split(stripes % threads * rows, INT8_ROW_GRANULE, thread, threads, &begin, &end);
  for (; begin < end; begin += rows - begin % rows) {
    const int64_t col = threads * each + begin / rows * width, first = row + begin % rows;
    multiply_groups(p, col, col + width, first, smaller(row_end, first + end - begin), type);
  }
}

// matmul_int8 divides the rows among as many teams of threads as packing allows. The operations before and after it
// divide by rows too, so A and C then stay in the same cores' caches.
static void matmul_int8(const gk_call *c, int thread, int threads, int type) {
  const gk_matmul_int8_args *o = c->args;
  int8_part p = {.args = o, .kernels = gk_select_int8(c->ctx), .memory = gk_pool_scratch(c->ctx->pool, thread)};
  p.chunks = (o->k + INT8_CHUNK - 1) / INT8_CHUNK;
  p.a_row = (p.chunks | 1) * INT8_CHUNK; // an odd number of lines spreads the rows over the cache's sets
  if (o->trans_b && o->m <= p.kernels->few_rows && o->k % INT8_CHUNK == 0 && o->n % 4 == 0) {
    multiply_in_place(&p, thread, threads, type);
    return;
  }
  int team = 1; // its threads
  while (team < threads && (threads % team != 0 || o->m * team < INT8_TEAM_ROWS * threads)) team++;
  int64_t row, row_end;
  gk_split(o->m, p.kernels->rows, thread / team, threads / team, &row, &row_end);
  multiply_rows(&p, row, row_end, thread % team, team, type);
}

GK_PLAN(quantize_int8, gk_quantize_int8_args, .work = o->rows * o->dim, .scratch = 2 * sizeof(float) * (size_t)round_up_to(o->dim, QUANT_BLOCK))
// Without integer kernels, no scratch suffices, and so the reference runs.
GK_PLAN(matmul_int8, gk_matmul_int8_args, .work = (o->m + 4) * o->n * o->k / 32,
        .scratch = gk_select_int8(c->ctx) != NULL ? sizeof(int8_scratch) : SIZE_MAX)
#endif
