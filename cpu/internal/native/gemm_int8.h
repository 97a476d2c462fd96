// The integer kernels of device.MatMulInt8, for each instruction set. int8.h has the loops around them.
//
// A unit is the 4 bytes that one lane takes in one step along k: four codes where the CPU has a dot product
// of bytes, and otherwise two codes widened to 16 bits. Four adjacent codes thus become one or two parts: the
// second has the odd codes. Operands are laid out in chunks of 64 codes, part by part. Integer sums are exact,
// so neither this order nor the instruction set changes the result.
#ifndef GK_GEMM_INT8_H
#define GK_GEMM_INT8_H

#include "kernels.h"

enum {
  GK_INT8_CHUNK = 64, // codes along k
  GK_INT8_GROUP = 64, // columns that are packed together, and of a row of sums
};

typedef struct {
  int parts;      // 1 or 2
  int rows, cols; // of a tile
  int few_rows;   // up to this many, reading B in place is faster than packing it

  // prepare_row lays out a row of k codes, padded with zeros to whole chunks. It returns the excess of
  // each sum with this row, which is not 0 if B's codes are made unsigned.
  uint32_t (*prepare_row)(char *dst, const int8_t *codes, int64_t k);
  // pack lays out whole chunks of a group of B's columns as panels [GROUP/cols][units][cols]. With trans_b,
  // stride is the bytes between columns, and otherwise between terms.
  void (*pack)(char *panels, const int8_t *b, ptrdiff_t stride, int64_t chunks, int trans_b);
  // tile sets sums [rows][GROUP] to the products of prepared rows with one panel, or adds them.
  void (*tile)(uint32_t *sums, const char *a, ptrdiff_t a_row, const char *panel, int64_t chunks, int add);
  // in_place sets the first cols columns of sums to the products of prepared rows with B, [cols][chunks·CHUNK].
  // cols is a multiple of 4. It may read and write rows up to the next multiple of 4.
  void (*in_place)(uint32_t *sums, const char *a, ptrdiff_t a_row, const int8_t *b, int64_t rows, int64_t cols, int64_t chunks);
} gk_int8_kernels;

// gk_select_int8 returns the best kernels of a context, or NULL on x86-64 without AVX2.
const gk_int8_kernels *gk_select_int8(const gk_ctx *ctx);

#endif
