// The building blocks of gemm.c: register tiles and packing routines for each instruction-set level.
#ifndef GK_GEMM_PARTS_H
#define GK_GEMM_PARTS_H

#include "kernels.h"

// The threads of a GEMM: the pool's, or only the caller.
static inline int gk_gemm_threads(const gk_ctx *ctx) { return ctx->own != NULL ? 1 : gk_pool_threads(ctx->pool); }
static inline void *gk_gemm_scratch(const gk_ctx *ctx, int thread) {
  return ctx->own != NULL ? ctx->own : gk_pool_scratch(ctx->pool, thread);
}
static inline void gk_gemm_share(const gk_ctx *ctx, gk_task task, void *arg) {
  if (ctx->own != NULL) task(arg, 0, 1);
  else gk_pool_share(ctx->pool, task, arg);
}

// A unit is what one lane takes in one step along k, 4 bytes: a float, or two bf16 of adjacent k.
enum gk_unit {
  GK_UNIT_F32,   // a float
  GK_UNIT_WIDEN, // a bf16, widened to a float by packing
  GK_UNIT_PAIR,  // two bf16
};

// One call of a register tile. Strides are in bytes.
typedef struct gk_tile {
  const char *a;   // packed: the panel; else the first unit of the first row
  ptrdiff_t a_row; // packed: the size of a panel, over its rows
  const char *b;   // the panel; streamed: or B in place
  int64_t units;   // steps along k
  const char *init; // what the chains start from; init_row 0 repeats one row
  ptrdiff_t init_row;
  char *out;
  ptrdiff_t out_row;
  const char *next; // fetched into the cache meanwhile: the next tile's output
  ptrdiff_t next_row;
  int init_bf16, out_bf16;
  ptrdiff_t a_step, b_step; // streamed only: the strides along k
  // A streamed tile prefetches this address at each k. For a wide tile it is in the next rows of A.
  const char *ahead;
  ptrdiff_t ahead_step;
  const char *next_b; // wide only: a patch of unpacked B to prefetch, of the size of an fp32 tile
  ptrdiff_t next_b_row;
} gk_tile;

enum { GK_WIDE_UNROLL = 4 }; // steps along k for each prefetch of A

enum gk_tile_layout { GK_TILE_STRIDED, GK_TILE_PACKED, GK_TILE_STREAMED };

typedef void (*gk_tile_func)(const gk_tile *);

typedef struct gk_tile_table {
  int rows, cols, wide;
  gk_tile_func strided[9], packed[9], streamed[9]; // by layout and number of rows
} gk_tile_table;

extern const gk_tile_table gk_tile_avx2, gk_tile_avx2_narrow, gk_tile_avx512, gk_tile_avx512_wide, gk_tile_avx512bf16, gk_tile_neon;

// gk_matmul_skinny computes an fp32 product with one short dimension by the tiles of a table. For any other
// product it does nothing and returns 0.
struct gk_matmul_args;
int gk_matmul_skinny(gk_ctx *ctx, const struct gk_matmul_args *args, const gk_tile_table *tile);

// gk_matmul_few_rows does the same for a forward GEMM whose few rows nearly fill the columns of the table's tiles.
int gk_matmul_few_rows(gk_ctx *ctx, const struct gk_matmul_args *args, const gk_tile_table *tile);

// These do the same under AVX2 for up to 6 rows, and under AVX-512 for up to 24.
int gk_matmul_few_rows_avx2(gk_ctx *ctx, const struct gk_matmul_args *args);
int gk_matmul_few_rows_avx512(gk_ctx *ctx, const struct gk_matmul_args *args);

// gk_pack packs `count` vectors of k units each (rows of op(A), columns of op(B)) into panels
// [count/width][units][width], the last one padded with zero vectors.
typedef struct gk_pack {
  const char *src;    // first element
  ptrdiff_t stride;   // bytes from one vector to the next, or from one k to the next
  int k_contiguous;   // elements of one vector are adjacent; else those of one k
  int unit;           // enum gk_unit
  int64_t count, k;   // k in elements; GK_UNIT_PAIR pads an odd one with zero
  int width;          // 6, 8, 16, 32 or 64
  char *dst;
} gk_pack;

void gk_pack_simd(const gk_pack *p);

// gk_vector is a row vector times a matrix, without packing: sum[v] continues its chain over
// a[u] and unit u of vector v of b, for all of them. Of b, width and dst are not used. GK_UNIT_PAIR
// needs level avx512bf16, the others AVX2 or NEON.
void gk_vector(const gk_pack *b, const int32_t *a, float *sum);

#endif
