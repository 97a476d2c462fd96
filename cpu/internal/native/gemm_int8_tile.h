// The kernels of gemm_int8.h. This file is a template: gemm_int8_x86.c and gemm_int8_neon.c include it with
// the macros below defined, and it undefines them.
//   INT8_(x)          makes a name unique to this instance; INT8_(kernels) is its table
//   INT8_TARGET       target attribute
//   ROWS, VECS        size of the tile, in rows and vectors
//   FEW_ROWS, PARTS   see gk_int8_kernels
//   IN_PLACE_COLS     columns of B whose sums with 4 rows fit the registers: 2 or 4
//   DOT(c, a, b)      c plus the dot product in each lane
//   PART(x, part)     a part of a vector of codes
//   OFFSET_B(x)       what DOT takes for a vector of B's units
//   PACK8(x, part)    OFFSET_B(PART(x, part)) for a units8
// The includer also defines VEC, LOAD, STORE, BROADCAST and STORE_SUMS4(p, c), which stores the sums across the
// lanes of four vectors. These stay defined.

#define LANES ((int)sizeof(VEC) / 4)
#define COLS (VECS * LANES)
#define CHUNK_UNITS (GK_INT8_CHUNK / 4 * PARTS)

INT8_TARGET static uint32_t INT8_(prepare_row)(char *dst, const int8_t *codes, int64_t k) {
  const VEC zero = BROADCAST(0);
  VEC excess[4] = {zero, zero, zero, zero};
  int8_t last[GK_INT8_CHUNK] = {0};
  for (; k > 0; k -= GK_INT8_CHUNK, codes += GK_INT8_CHUNK, dst += 4 * CHUNK_UNITS) {
    if (k < GK_INT8_CHUNK) codes = memcpy(last, codes, (size_t)k);
    GK_UNROLL for (int i = 0; i < GK_INT8_CHUNK; i += 4 * LANES)
      GK_UNROLL for (int part = 0; part < PARTS; part++) {
        const VEC x = PART(LOAD(codes + i), part);
        STORE(dst + part * GK_INT8_CHUNK + i, x);
        excess[0] = DOT(excess[0], x, OFFSET_B(zero));
      }
  }
  uint32_t sums[4];
  STORE_SUMS4(sums, excess);
  return sums[0];
}

// store_quad stores the codes 4·quad to 4·quad+3 of a chunk, for the eight columns from col on.
GK_INLINE INT8_TARGET void INT8_(store_quad)(char *panels, int64_t chunks, int64_t chunk, int quad, unsigned col, units8 x) {
  char *to = panels + 4 * (((col / COLS * chunks + chunk) * CHUNK_UNITS + quad) * COLS + col % COLS);
  GK_UNROLL for (int part = 0; part < PARTS; part++) store_units(to + part * GK_INT8_CHUNK * COLS, PACK8(x, part), 8);
}

INT8_TARGET static void INT8_(pack)(char *panels, const int8_t *b, ptrdiff_t stride, int64_t chunks, int trans_b) {
  units8 x[4];
  for (unsigned col = 0; trans_b && col < GK_INT8_GROUP; col += 8)
    for (int64_t chunk = 0; chunk < chunks; chunk++)
      GK_UNROLL for (int quad = 0; quad < GK_INT8_CHUNK / 4; quad += 4) {
        load_transposed((const char *)b + col * stride + chunk * GK_INT8_CHUNK + 4 * quad, stride, x);
        GK_UNROLL for (int i = 0; i < 4; i++) INT8_(store_quad)(panels, chunks, chunk, quad + i, col, x[i]);
      }
  for (int64_t chunk = 0; !trans_b && chunk < chunks; chunk++)
    for (int quad = 0; quad < GK_INT8_CHUNK / 4; quad++, b += 4 * stride)
      GK_UNROLL for (unsigned col = 0; col < GK_INT8_GROUP; col += 16) {
        load_interleaved(b + col, stride, x);
        GK_UNROLL for (unsigned i = 0; i < 2; i++) INT8_(store_quad)(panels, chunks, chunk, quad, col + 8 * i, x[i]);
      }
}

INT8_TARGET static void INT8_(tile)(uint32_t *sums, const char *a, ptrdiff_t a_row, const char *panel, int64_t chunks, int add) {
  VEC c[ROWS][VECS], b[VECS];
  GK_UNROLL for (int i = 0; i < ROWS; i++)
    GK_UNROLL for (int j = 0; j < VECS; j++) c[i][j] = add ? LOAD(sums + i * GK_INT8_GROUP + j * LANES) : BROADCAST(0);
  _Pragma("GCC unroll 4") for (int64_t units = CHUNK_UNITS * chunks; units > 0; units--, a += 4, panel += 4 * COLS) {
    GK_UNROLL for (int j = 0; j < VECS; j++) b[j] = LOAD(panel + 4 * j * LANES);
    GK_UNROLL for (int i = 0; i < ROWS; i++) {
      const VEC x = BROADCAST(gk_load_i32(a + i * a_row));
      GK_UNROLL for (int j = 0; j < VECS; j++) c[i][j] = DOT(c[i][j], x, b[j]);
    }
  }
  GK_UNROLL for (int i = 0; i < ROWS; i++)
    GK_UNROLL for (int j = 0; j < VECS; j++) STORE(sums + i * GK_INT8_GROUP + j * LANES, c[i][j]);
}

// dots computes rows × cols sums, a multiple of 4, with all lanes along k. The columns are adjacent in
// memory, so it prefetches the following ones in address order.
GK_INLINE INT8_TARGET void INT8_(dots)(uint32_t *sums, const char *a, ptrdiff_t a_row, const int8_t *b, int64_t chunks, int rows, int cols) {
  enum { AHEAD = 2048 }; // bytes
  const ptrdiff_t b_row = chunks * GK_INT8_CHUNK;
  const int8_t *ahead = b + cols * b_row + AHEAD;
  VEC c[16];
  GK_UNROLL for (int i = 0; i < rows * cols; i++) c[i] = BROADCAST(0);
  for (; chunks > 0; chunks--, a += 4 * CHUNK_UNITS, b += GK_INT8_CHUNK) {
    GK_UNROLL for (int j = 0; j < cols; j++, ahead += GK_INT8_CHUNK) __builtin_prefetch(ahead);
    GK_UNROLL for (int at = 0; at < GK_INT8_CHUNK; at += 4 * LANES)
      GK_UNROLL for (int part = 0; part < PARTS; part++) {
        VEC y[4];
        GK_UNROLL for (int j = 0; j < cols; j++) y[j] = OFFSET_B(PART(LOAD(b + j * b_row + at), part));
        GK_UNROLL for (int i = 0; i < rows; i++) {
          const VEC x = LOAD(a + i * a_row + part * GK_INT8_CHUNK + at);
          GK_UNROLL for (int j = 0; j < cols; j++) c[i * cols + j] = DOT(c[i * cols + j], x, y[j]);
        }
      }
  }
  uint32_t all[16];
  GK_UNROLL for (int i = 0; i < rows * cols; i += 4) STORE_SUMS4(all + i, c + i);
  GK_UNROLL for (int i = 0; i < rows; i++) memcpy(sums + i * GK_INT8_GROUP, all + i * cols, (size_t)cols * sizeof *all);
}

INT8_TARGET static void INT8_(in_place)(uint32_t *sums, const char *a, ptrdiff_t a_row, const int8_t *b, int64_t rows, int64_t cols,
                                        int64_t chunks) {
  const ptrdiff_t b_row = chunks * GK_INT8_CHUNK;
  for (int64_t col = 0; col < cols; col += 4, b += 4 * b_row)
    for (int64_t row = 0; row < rows; row += 4) {
      uint32_t *to = sums + row * GK_INT8_GROUP + col;
      if (rows - row == 1) INT8_(dots)(to, a + row * a_row, a_row, b, chunks, 1, 4);
      else if (rows - row == 2) INT8_(dots)(to, a + row * a_row, a_row, b, chunks, 2, 4);
      else
        for (int j = 0; j < 4; j += IN_PLACE_COLS) INT8_(dots)(to + j, a + row * a_row, a_row, b + j * b_row, chunks, 4, IN_PLACE_COLS);
    }
}

static const gk_int8_kernels INT8_(kernels) = {
    .parts = PARTS, .rows = ROWS, .cols = COLS, .few_rows = FEW_ROWS,
    .prepare_row = INT8_(prepare_row), .pack = INT8_(pack), .tile = INT8_(tile), .in_place = INT8_(in_place),
};

#undef LANES
#undef COLS
#undef CHUNK_UNITS
#undef INT8_
#undef INT8_TARGET
#undef ROWS
#undef VECS
#undef FEW_ROWS
#undef PARTS
#undef IN_PLACE_COLS
#undef DOT
#undef PART
#undef OFFSET_B
#undef PACK8
