// The register tile: ROWS × (VECS·LANES) elements of C, held in registers over one block of k.
// This file is a template: gemm_avx2.c, gemm_avx512.c and gemm_neon.c include it with the macros below
// defined, and it undefines them.
//   TILE_TABLE      name of the table of functions to define
//   TILE_(x)        makes a name unique to this instance
//   TILE_TARGET     target attribute
//   ROWS, VECS      size of the tile; ROWS is 6 or 8
//   UNROLL_K        optional pragma for the loop over k
//   WIDE            optional; 1 spreads all prefetches over the loop over k
//   PREFETCH_B(p)   optional; prefetches ahead of the vector of B at p
//   VEC, LANES      fp32 vector
//   FACTOR          vector of units: floats, or pairs of bf16
//   LOAD_UNITS, BROADCAST_UNIT, MULADD(c, a, b)
//   LOAD, STORE, LOAD_BF16, STORE_BF16
//
// A is read a unit at a time and broadcast, either in place (row stride a_row) or from packed
// panels [k][ROWS]; B comes from packed panels [k][VECS·LANES], which stream from the second-level
// cache while the tile's rows of A stay in the first. Streamed tiles, for skinny products, take both
// operands with any strides and prefetch the large one.

#ifndef UNROLL_K
#define UNROLL_K
#endif
#ifndef PREFETCH_B
#define PREFETCH_B(p) (void)(p)
#endif
#ifndef WIDE
#define WIDE 0
#endif

// step adds the outer product of one k.
GK_INLINE TILE_TARGET void TILE_(step)(VEC c[ROWS][VECS], const char *a, ptrdiff_t a_row, const char *b, int rows) {
  FACTOR bv[VECS];
  GK_UNROLL for (int j = 0; j < VECS; j++) bv[j] = LOAD_UNITS(b + j * LANES * 4);
  GK_UNROLL for (int i = 0; i < rows; i++) {
    if (i < VECS) PREFETCH_B(b + i * LANES * 4);
    FACTOR av = BROADCAST_UNIT(a + i * a_row);
    GK_UNROLL for (int j = 0; j < VECS; j++) c[i][j] = MULADD(c[i][j], av, bv[j]);
  }
}

GK_INLINE TILE_TARGET void TILE_(run)(const gk_tile *t, int rows, int layout) {
  const int packed = layout == GK_TILE_PACKED, streamed = layout == GK_TILE_STREAMED;
  const ptrdiff_t a_row = packed ? 4 : t->a_row, a_step = streamed ? t->a_step : packed ? 4 * ROWS : 4;
  const ptrdiff_t b_step = streamed ? t->b_step : VECS * LANES * 4, ahead_step = t->ahead_step;
  const char *ahead = t->ahead;
  const char *a = t->a;
  const char *b = t->b;
  VEC c[ROWS][VECS];
  GK_UNROLL for (int i = 0; i < rows; i++) {
    const char *from = t->init + i * t->init_row;
    GK_UNROLL for (int j = 0; j < VECS; j++)
      c[i][j] = t->init_bf16 ? LOAD_BF16(from + j * LANES * 2) : LOAD(from + j * LANES * 4);
    if (WIDE) continue;
    // Prefetch the next tile.
    GK_UNROLL for (int j = 0; j < VECS * LANES * 4; j += 64)
      __builtin_prefetch(t->next + i * t->next_row + j, 1);
  }
  // A burst of prefetches would stall on the core's miss buffers. So a wide tile cuts k into ROWS parts,
  // each of which prefetches one row of the next A, B and C into L2.
  const int64_t iterations = WIDE ? t->units / (GK_WIDE_UNROLL * ROWS) : 0;
  for (int row = 0; WIDE && row < ROWS; row++) {
    GK_UNROLL for (int j = 0; j < VECS * LANES * 4; j += 64) {
      __builtin_prefetch(t->next + row * t->next_row + j, 0, 2);
      __builtin_prefetch(t->next_b + row * t->next_b_row + j, 0, 2);
    }
    ahead = t->ahead + row * t->a_row;
    for (int64_t i = iterations; i > 0; i--, ahead += ahead_step) {
      __builtin_prefetch(ahead, 0, 2);
      GK_UNROLL for (int k = 0; k < GK_WIDE_UNROLL; k++, a += a_step, b += b_step) TILE_(step)(c, a, a_row, b, rows);
    }
  }
  UNROLL_K for (int64_t k = t->units - iterations * GK_WIDE_UNROLL * ROWS; k > 0; k--) {
    TILE_(step)(c, a, a_row, b, rows);
    a += a_step;
    b += b_step;
    if (streamed) {
      __builtin_prefetch(ahead, 0, 2);
      ahead += ahead_step;
    }
  }
  GK_UNROLL for (int i = 0; i < rows; i++) {
    char *to = t->out + i * t->out_row;
    GK_UNROLL for (int j = 0; j < VECS; j++) {
      if (t->out_bf16) STORE_BF16(to + j * LANES * 2, c[i][j]);
      else STORE(to + j * LANES * 4, c[i][j]);
    }
  }
}

#define TILE_ROWS(R)                                                                                  \
  TILE_TARGET static void TILE_(strided_##R)(const gk_tile *t) { TILE_(run)(t, R, GK_TILE_STRIDED); } \
  TILE_TARGET static void TILE_(packed_##R)(const gk_tile *t) { TILE_(run)(t, R, GK_TILE_PACKED); }   \
  TILE_TARGET static void TILE_(streamed_##R)(const gk_tile *t) { TILE_(run)(t, R, GK_TILE_STREAMED); }
TILE_ROWS(1)
TILE_ROWS(2)
TILE_ROWS(3)
TILE_ROWS(4)
TILE_ROWS(5)
TILE_ROWS(6)
#if ROWS == 8
TILE_ROWS(7)
TILE_ROWS(8)
#endif
#undef TILE_ROWS

#define UP_TO_6(x) 0, TILE_(x##_1), TILE_(x##_2), TILE_(x##_3), TILE_(x##_4), TILE_(x##_5), TILE_(x##_6)
#if ROWS == 8
#define BY_ROWS(x) {UP_TO_6(x), TILE_(x##_7), TILE_(x##_8)}
#else
#define BY_ROWS(x) {UP_TO_6(x)}
#endif
const gk_tile_table TILE_TABLE = {
    .rows = ROWS,
    .cols = VECS * LANES,
    .wide = WIDE,
    .strided = BY_ROWS(strided),
    .packed = BY_ROWS(packed),
    .streamed = BY_ROWS(streamed),
};

#undef UP_TO_6
#undef BY_ROWS
#undef TILE_TABLE
#undef TILE_
#undef TILE_TARGET
#undef UNROLL_K
#undef PREFETCH_B
#undef WIDE
#undef ROWS
#undef VECS
#undef VEC
#undef LANES
#undef FACTOR
#undef LOAD_UNITS
#undef BROADCAST_UNIT
#undef MULADD
#undef LOAD
#undef STORE
#undef LOAD_BF16
#undef STORE_BF16
