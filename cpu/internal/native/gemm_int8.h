// The integer kernels of device.MatMulInt8, for each instruction set. int8.h has the loops around them.
//
// A unit is the four codes that one lane takes in one step along k, and a chunk is a cache line of them. Integer
// sums are exact, so neither their order nor the instruction set changes the result.
#ifndef GK_GEMM_INT8_H
#define GK_GEMM_INT8_H

#include "kernels.h"

enum {
  GK_INT8_CHUNK = 64, // codes along k
  GK_INT8_CHUNK_UNITS = GK_INT8_CHUNK / 4,
  GK_INT8_GROUP = 64, // columns that are packed together, and of a row of sums
};

// gk_int8_residual is the part of a unit of A that the tiles must not see, because their arithmetic could saturate.
typedef struct {
  int32_t unit, codes;
} gk_int8_residual;

// gk_int8_lookahead tells a tile to prefetch, with each chunk, `lines` lines that are `stride` bytes apart.
typedef struct {
  const int8_t *first;
  ptrdiff_t lines, stride, chunk_step;
} gk_int8_lookahead;

typedef struct {
  int rows, cols; // of a tile
  int few_rows;   // up to this many, reading B in place is faster than packing it

  // prepare_row adapts a row of whole chunks to the tiles, and appends its residuals at *end, in the order of their
  // units. It returns the excess of each sum with this row. It is NULL if the tiles take rows as they are.
  uint32_t (*prepare_row)(int8_t *row, int64_t chunks, gk_int8_residual **end);
  // pack lays out whole chunks of B's columns as panels [panel][units][cols]. With trans_b, stride is the bytes
  // between columns. Otherwise it is those between terms, and the columns are a whole group.
  void (*pack)(char *panels, const int8_t *b, ptrdiff_t stride, int64_t chunks, int64_t cols, int trans_b);
  // tile sets sums [rows][GROUP] to the products of prepared rows with one panel, or adds them.
  void (*tile)(uint32_t *sums, const int8_t *a, ptrdiff_t a_row, const char *panel, int64_t chunks, int add, const gk_int8_lookahead *ahead);
  // add_residuals adds to a row's sums its residuals within panels that begin at first_chunk. It returns the next one.
  const gk_int8_residual *(*add_residuals)(uint32_t *sums, const gk_int8_residual *r, const char *panels, int64_t first_chunk, int64_t chunks);
  // in_place sets sums [rows][GROUP] to A·Bᵀ. Both are unprepared, with rows of whole chunks. cols is a multiple of 4.
  void (*in_place)(uint32_t *sums, const int8_t *a, const int8_t *b, int64_t rows, int64_t cols, int64_t chunks);
} gk_int8_kernels;

// gk_select_int8 returns the best kernels of a context, or NULL on x86-64 without AVX2.
const gk_int8_kernels *gk_select_int8(const gk_ctx *ctx);

#endif
