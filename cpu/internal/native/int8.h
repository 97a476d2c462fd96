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
  INT8_BLOCK_CHUNKS = 12,   // along k: the packed group takes at most 96 KiB of L2, and a tile's rows stay in L1
  INT8_MAX_ROWS = 512,      // of A that are prepared at a time
  INT8_PREPARED = 13 << 20, // bytes for those rows; it holds few_rows of the largest k
  INT8_ROW_GRANULE = 8,     // whole tiles of all kernels
  INT8_MAX_LOOKAHEAD = 24,  // lines prefetched at once; more would wait for the core's miss buffers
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
  char panels[2 * INT8_BLOCK_CHUNKS * INT8_CHUNK * INT8_GROUP];
  int8_t edge[INT8_BLOCK_CHUNKS * INT8_CHUNK * INT8_GROUP]; // a block of B that needs padding
  char a[INT8_PREPARED];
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
  for (int64_t i = 0; i < rows; i++)
    p->memory->excess[i] = p->kernels->prepare_row(p->memory->a + i * p->a_row, o->a + (row + i) * round_up_to(o->k, 4), o->k);
}

static void select_columns(int8_part *p, int64_t col, int64_t end) {
  const gk_matmul_int8_args *o = p->args;
  p->col = col, p->cols = smaller(INT8_GROUP, end - col);
  for (int64_t j = 0; o->trans_b && j < p->cols; j++) {
    p->memory->b_scales[j] = o->b_scales[(col + j) * o->scale_stride];
    __builtin_prefetch(o->b_scales + (col + j + INT8_GROUP) * o->scale_stride);
  }
}

// rescale_rows turns the sums of the part's rows [from, to) into C.
static void rescale_rows(const int8_part *p, int64_t from, int64_t to, int type) {
  const gk_matmul_int8_args o = *p->args;
  const int8_scratch *m = p->memory;
  const int64_t cols = p->cols;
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

// b_block is a group of B's columns over a block of k, as it is stored.
typedef struct {
  const int8_t *first;
  int64_t rows, bytes, stride;
} b_block;

static b_block block_of_b(const gk_matmul_int8_args *o, int64_t col, int64_t chunk, int64_t chunks) {
  const int64_t k = chunk * INT8_CHUNK, terms = smaller(chunks * INT8_CHUNK, o->k - k), cols = smaller(INT8_GROUP, o->n - col);
  if (o->trans_b) return (b_block){o->b + col * o->k + k, cols, terms, o->k};
  return (b_block){o->b + k * o->n + col, cols > 0 ? terms : 0, cols, o->n};
}

static void pack_block(const int8_part *p, b_block b, int64_t chunks) {
  const int trans_b = p->args->trans_b;
  const int64_t size = chunks * INT8_CHUNK * INT8_GROUP;
  if (b.rows * b.bytes < size) {
    int8_t *edge = memset(p->memory->edge, 0, (size_t)size);
    const int64_t stride = trans_b ? chunks * INT8_CHUNK : INT8_GROUP;
    for (int64_t i = 0; i < b.rows; i++) memcpy(edge + i * stride, b.first + i * b.stride, (size_t)b.bytes);
    b.first = edge, b.stride = stride;
  }
  p->kernels->pack(p->memory->panels, b.first, b.stride, chunks, trans_b);
}

// multiply_packed computes the part. B comes from main memory, so the tiles prefetch its next block.
static void multiply_packed(const int8_part *p, int type) {
  const gk_matmul_int8_args *o = p->args;
  const gk_int8_kernels *kernels = p->kernels;
  int8_scratch *m = p->memory;
  const int64_t blocks = (p->chunks + INT8_BLOCK_CHUNKS - 1) / INT8_BLOCK_CHUNKS, per_block = (p->chunks + blocks - 1) / blocks;
  const int64_t tiles = (p->rows + kernels->rows - 1) / kernels->rows * (INT8_GROUP / kernels->cols);
  const int64_t lines = smaller(INT8_MAX_LOOKAHEAD, (per_block * INT8_GROUP + tiles - 1) / tiles), chunk_bytes = INT8_CHUNK * kernels->parts;
  for (int64_t chunk = 0; chunk < p->chunks; chunk += per_block) {
    const int64_t chunks = smaller(per_block, p->chunks - chunk);
    const int last = chunk + chunks == p->chunks;
    pack_block(p, block_of_b(o, p->col, chunk, chunks), chunks);
    b_block next = last ? block_of_b(o, p->col + p->cols, 0, per_block) : block_of_b(o, p->col, chunk + chunks, per_block);
    for (int64_t i = 0, offset = 0; i < p->rows; i += kernels->rows) {
      const int64_t end = smaller(i + kernels->rows, p->rows);
      for (int64_t r = i; last && r < end; r++) prefetch(at(o->c, type, (p->row + r) * o->n + p->col), p->cols * (type == GK_BF16 ? 2 : 4));
      for (int64_t j = 0; j < p->cols; j += kernels->cols) {
        for (int64_t line = 0; line < lines && next.rows > 0; line++) {
          __builtin_prefetch(next.first + offset, 0, 2);
          if ((offset += 64) >= next.bytes) offset = 0, next.first += next.stride, next.rows--;
        }
        kernels->tile(&m->sums[i][j], m->a + i * p->a_row + chunk * chunk_bytes, p->a_row, m->panels + j * chunks * chunk_bytes, chunks, chunk > 0);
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
  if (col < end) prepare_rows(p, 0, o->m);
  for (; col < end; col += INT8_GROUP) {
    select_columns(p, col, end);
    p->kernels->in_place(p->memory->sums[0], p->memory->a, p->a_row, o->b + col * o->k, p->rows, p->cols, p->chunks);
    rescale_rows(p, 0, p->rows, type);
  }
}

// multiply_groups computes groups [first, end) of C's columns for the rows [row, row_end).
static void multiply_groups(int8_part *p, int64_t first, int64_t end, int64_t row, int64_t row_end, int type) {
  const int64_t max_rows = smaller(INT8_MAX_ROWS, INT8_PREPARED / p->a_row / INT8_ROW_GRANULE * INT8_ROW_GRANULE);
  for (; first < end && row < row_end; row += max_rows) {
    prepare_rows(p, row, smaller(max_rows, row_end - row));
    for (int64_t group = first; group < end; group++) {
      select_columns(p, group * INT8_GROUP, p->args->n);
      multiply_packed(p, type);
    }
  }
}

// matmul_int8 gives each thread equally many whole groups of columns, so that they are packed only once. The
// threads divide the remaining groups by rows.
static void matmul_int8(const gk_call *c, int thread, int threads, int type) {
  const gk_matmul_int8_args *o = c->args;
  int8_part p = {.args = o, .kernels = gk_select_int8(c->ctx), .memory = gk_pool_scratch(c->ctx->pool, thread)};
  p.chunks = (o->k + INT8_CHUNK - 1) / INT8_CHUNK;
  p.a_row = (p.chunks * p.kernels->parts | 1) * INT8_CHUNK; // an odd number of lines spreads the rows over the cache's sets
  if (o->trans_b && o->m <= p.kernels->few_rows && o->k % INT8_CHUNK == 0 && o->n % 4 == 0) {
    multiply_in_place(&p, thread, threads, type);
    return;
  }
  const int64_t groups = (o->n + INT8_GROUP - 1) / INT8_GROUP, each = groups / threads, rows = round_up_to(o->m, INT8_ROW_GRANULE);
  multiply_groups(&p, thread * each, (thread + 1) * each, 0, o->m, type);
  int64_t begin, end; // in the rows of all remaining groups
  gk_split(groups % threads * rows, INT8_ROW_GRANULE, thread, threads, &begin, &end);
  for (; begin < end; begin += rows - begin % rows) {
    const int64_t group = threads * each + begin / rows;
    multiply_groups(&p, group, group + 1, begin % rows, smaller(o->m, begin % rows + end - begin), type);
  }
}

GK_PLAN(quantize_int8, gk_quantize_int8_args, .work = o->rows * o->dim, .scratch = 2 * sizeof(float) * (size_t)round_up_to(o->dim, QUANT_BLOCK))
// Without integer kernels, no scratch suffices, and so the reference runs.
GK_PLAN(matmul_int8, gk_matmul_int8_args, .work = (o->m + 4) * o->n * o->k / 32,
        .scratch = gk_select_int8(c->ctx) != NULL ? sizeof(int8_scratch) : SIZE_MAX)
#endif
