// What gemm_skinny.c shares with its kernels for AVX-512.
#ifndef GK_GEMM_SKINNY_H
#define GK_GEMM_SKINNY_H

#include "gemm.h"
#include "gemm_parts.h"

// gk_skinny_plan is the argument of a skinny GEMM's task.
typedef struct {
  const gk_matmul_args *args;
  gk_ctx *ctx;
  const gk_tile_table *tile;
} gk_skinny_plan;

// gk_skinny_pack_b packs all of B into a thread's scratch, in panels of `width` columns, and returns them.
const void *gk_skinny_pack_b(const gk_skinny_plan *p, int thread, int width);

// gk_skinny_task_avx512 returns the task for a skinny GEMM, or NULL if none suits its shape.
gk_task gk_skinny_task_avx512(const gk_matmul_args *args);

#endif
