//go:build cgo && arm64

// The NEON micro-kernel. A 6×16 tile takes 24 accumulators, 4 vectors of B and one element of A, and
// uses the same panels as AVX2.
#ifndef __clang__
// GCC's first scheduling pass loads all six elements of A at once, which spills accumulators.
#pragma GCC optimize("no-schedule-insns")
#endif
#include "gemm_parts.h"
#include "neon.h"

#define TILE_TABLE gk_tile_neon
#define TILE_(x) neon_##x
#define TILE_TARGET
#define ROWS 6
#define VECS 4
#define VEC float32x4_t
#define LANES 4
#define FACTOR float32x4_t
#define LOAD_UNITS(p) neon_load(p)
#define BROADCAST_UNIT(p) vdupq_n_f32(gk_load_f32(p))
#define MULADD(c, a, b) vfmaq_f32(c, b, a)
#define LOAD(p) neon_load(p)
#define STORE(p, v) neon_store(p, v)
#define LOAD_BF16(p) neon_load_bf16(p)
#define STORE_BF16(p, v) neon_store_bf16(p, v)
#include "gemm_tile.h"
