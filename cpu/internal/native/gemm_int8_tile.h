// The kernels of gemm_int8.h. This file is a template: gemm_int8_x86.c and gemm_int8_neon.c include it with
// the macros below defined, and it undefines them.
//   INT8_(x)                makes a name unique to this instance; INT8_(kernels) is its table
//   INT8_TARGET             target attribute
//   ROWS, VECS              size of the tile, in rows and vectors
//   FEW_ROWS, PREPARE_ROW   see gk_int8_kernels
//   IN_PLACE_ROWS           rows of A whose sums with 4 columns fit the registers: 2 or 4
//   DOT(c, a, b)            c plus the dot product of codes in each lane
//   PACKED_DOT(c, a, b)     the same for prepared A and packed B
// The includer also defines VEC, LOAD, STORE, BROADCAST, PACK8(x), which converts a units8 of B for PACKED_DOT, and
// STORE_SUMS4(p, c), which stores the sums across the lanes of four vectors. These stay defined.

#define LANES ((int)sizeof(VEC) / 4)
#define COLS (VECS * LANES)
#define CHUNK_UNITS GK_INT8_CHUNK_UNITS

// packed_offset returns the bytes from the start of the panels to a column's unit.
GK_INLINE int64_t INT8_(packed_offset)(int64_t chunks, int64_t unit, unsigned col) {
  return 4 * ((col / COLS * chunks * CHUNK_UNITS + unit) * COLS + col % COLS);
}

INT8_TARGET static void INT8_(pack)(char *panels, const int8_t *b, ptrdiff_t stride, int64_t chunks, int64_t cols, int trans_b) {
  units8 x[4];
  for (unsigned col = 0; trans_b && col < cols; col += 8)
    for (int64_t unit = 0; unit < chunks * CHUNK_UNITS; unit += 4) {
      load_transposed((const char *)b + col * stride + 4 * unit, stride, x);
      GK_UNROLL for (int i = 0; i < 4; i++) store_units(panels + INT8_(packed_offset)(chunks, unit + i, col), PACK8(x[i]), 8);
    }
  for (int64_t unit = 0; !trans_b && unit < chunks * CHUNK_UNITS; unit++, b += 4 * stride)
    GK_UNROLL for (unsigned col = 0; col < GK_INT8_GROUP; col += 16) {
      load_interleaved(b + col, stride, x);
      GK_UNROLL for (unsigned i = 0; i < 2; i++) store_units(panels + INT8_(packed_offset)(chunks, unit, col + 8 * i), PACK8(x[i]), 8);
    }
}

INT8_TARGET static void INT8_(tile)(uint32_t *sums, const int8_t *a, ptrdiff_t a_row, const char *panel, int64_t chunks, int add,
                                    const gk_int8_lookahead *ahead) {
  VEC c[ROWS][VECS], b[VECS];
  GK_UNROLL for (int i = 0; i < ROWS; i++)
    GK_UNROLL for (int j = 0; j < VECS; j++) c[i][j] = add ? LOAD(sums + i * GK_INT8_GROUP + j * LANES) : BROADCAST(0);
  for (const int8_t *next = ahead->first; chunks > 0; chunks--, next += ahead->chunk_step) {
    for (ptrdiff_t line = 0; line < ahead->lines; line++) __builtin_prefetch(next + line * ahead->stride, 0, 2);
    _Pragma("GCC unroll 4") for (int unit = 0; unit < CHUNK_UNITS; unit++, a += 4, panel += 4 * COLS) {
      GK_UNROLL for (int j = 0; j < VECS; j++) b[j] = LOAD(panel + 4 * j * LANES);
      GK_UNROLL for (int i = 0; i < ROWS; i++) {
        const VEC x = BROADCAST(gk_load_i32(a + i * a_row));
        GK_UNROLL for (int j = 0; j < VECS; j++) c[i][j] = PACKED_DOT(c[i][j], x, b[j]);
      }
    }
  }
  GK_UNROLL for (int i = 0; i < ROWS; i++)
    GK_UNROLL for (int j = 0; j < VECS; j++) STORE(sums + i * GK_INT8_GROUP + j * LANES, c[i][j]);
}

INT8_TARGET static const gk_int8_residual *INT8_(add_residuals)(uint32_t *sums, const gk_int8_residual *r, const char *panels,
                                                                int64_t first_chunk, int64_t chunks) {
  VEC c[GK_INT8_GROUP / LANES];
  GK_UNROLL for (int j = 0; j < GK_INT8_GROUP / LANES; j++) c[j] = LOAD(sums + j * LANES);
  for (int64_t unit; (unit = r->unit - first_chunk * CHUNK_UNITS) < chunks * CHUNK_UNITS; r++)
    GK_UNROLL for (unsigned j = 0; j < GK_INT8_GROUP / LANES; j++)
      c[j] = PACKED_DOT(c[j], BROADCAST(r->codes), LOAD(panels + INT8_(packed_offset)(chunks, unit, j * LANES)));
  GK_UNROLL for (int j = 0; j < GK_INT8_GROUP / LANES; j++) STORE(sums + j * LANES, c[j]);
  return r;
}

// dots computes the sums of some rows and 4 columns, with all lanes along k. The columns are adjacent in
// memory, so it prefetches the following ones in address order.
GK_INLINE INT8_TARGET void INT8_(dots)(uint32_t *sums, const int8_t *a, const int8_t *b, int64_t chunks, int rows) {
  enum { AHEAD = 2048 }; // bytes
  const ptrdiff_t k = chunks * GK_INT8_CHUNK;
  const int8_t *ahead = b + 4 * k + AHEAD;
  VEC c[4 * IN_PLACE_ROWS];
  GK_UNROLL for (int i = 0; i < 4 * rows; i++) c[i] = BROADCAST(0);
  for (; chunks > 0; chunks--, a += GK_INT8_CHUNK, b += GK_INT8_CHUNK) {
    GK_UNROLL for (int j = 0; j < 4; j++, ahead += GK_INT8_CHUNK) __builtin_prefetch(ahead);
    GK_UNROLL for (int at = 0; at < GK_INT8_CHUNK; at += 4 * LANES)
      GK_UNROLL for (int j = 0; j < 4; j++)
        GK_UNROLL for (int i = 0; i < rows; i++) c[4 * i + j] = DOT(c[4 * i + j], LOAD(a + i * k + at), LOAD(b + j * k + at));
  }
  GK_UNROLL for (int i = 0; i < rows; i++) STORE_SUMS4(sums + i * GK_INT8_GROUP, c + 4 * i);
}

INT8_TARGET static void INT8_(in_place)(uint32_t *sums, const int8_t *a, const int8_t *b, int64_t rows, int64_t cols, int64_t chunks) {
  const ptrdiff_t k = chunks * GK_INT8_CHUNK;
  for (int64_t col = 0; col < cols; col += 4, b += 4 * k, sums += 4) {
    int64_t row = 0;
    for (; row + IN_PLACE_ROWS <= rows; row += IN_PLACE_ROWS) INT8_(dots)(sums + row * GK_INT8_GROUP, a + row * k, b, chunks, IN_PLACE_ROWS);
    for (; row < rows; row++) INT8_(dots)(sums + row * GK_INT8_GROUP, a + row * k, b, chunks, 1);
  }
}

static const gk_int8_kernels INT8_(kernels) = {
    .rows = ROWS, .cols = COLS, .few_rows = FEW_ROWS, .prepare_row = PREPARE_ROW,
    .pack = INT8_(pack), .tile = INT8_(tile), .add_residuals = INT8_(add_residuals), .in_place = INT8_(in_place),
};

#undef LANES
#undef COLS
#undef CHUNK_UNITS
#undef INT8_
#undef INT8_TARGET
#undef ROWS
#undef VECS
#undef FEW_ROWS
#undef PREPARE_ROW
#undef IN_PLACE_ROWS
#undef DOT
#undef PACKED_DOT
