// Access to the units of a matrix, one or eight at a time, for packing and GEMV.
#ifndef GK_GEMM_UNITS_H
#define GK_GEMM_UNITS_H

#include "gemm_parts.h"

#ifdef __aarch64__
#include "gemm_units_neon.h"
#else
#include "gemm_units_avx2.h"
#endif

GK_INLINE float read_float(const char *from, int bf16) {
  float f;
  gk_bf16 b;
  if (bf16) return memcpy(&b, from, 2), gk_bf16_to_f32(b);
  return memcpy(&f, from, 4), f;
}

GK_INLINE void write_float(char *to, int bf16, float f) {
  gk_bf16 b = gk_bf16_from_f32(f);
  if (bf16) memcpy(to, &b, 2);
  else memcpy(to, &f, 4);
}

// element reads one 16-bit or 32-bit element.
GK_INLINE const char *element(const gk_pack *p, int64_t v, int64_t k) {
  const int64_t size = p->unit == GK_UNIT_F32 ? 4 : 2;
  return p->k_contiguous ? p->src + v * p->stride + k * size : p->src + k * p->stride + v * size;
}

// unit_at is unit u of vector v: the plain definition that the vector code below follows.
GK_INLINE uint32_t unit_at(const gk_pack *p, int64_t v, int64_t u) {
  uint32_t whole;
  uint16_t first, second = 0;
  if (p->unit == GK_UNIT_F32) {
    memcpy(&whole, element(p, v, u), 4);
    return whole;
  }
  if (p->unit == GK_UNIT_WIDEN) {
    memcpy(&first, element(p, v, u), 2);
    return (uint32_t)first << 16;
  }
  memcpy(&first, element(p, v, 2 * u), 2);
  if (2 * u + 1 < p->k) memcpy(&second, element(p, v, 2 * u + 1), 2);
  return first | (uint32_t)second << 16;
}

// crowded reports whether vectors are a multiple of 4 KiB apart. They then map to one set of the L1 cache, which
// has 8 to 12 ways, so fewer rows should be read at a time.
GK_INLINE int crowded(const gk_pack *p) { return p->stride % 4096 == 0; }

#endif
