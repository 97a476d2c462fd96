//go:build cgo && (amd64 || arm64)

// Packing copies GEMM operands into the panels that the micro-kernels read sequentially. It is
// memory-bound, so the AVX-512 levels use the AVX2 code.
#include "gemm_units.h"

enum {
  // How far ahead of its use a line is asked for, in bytes and in units. Up to 32 rows are read
  // side by side, or short pieces of many rows: the hardware's prefetcher follows neither.
  AHEAD = 256,
  ROWS_AHEAD = 16,
  STRIP = 64, // vectors that are packed together where k is not contiguous
};

GK_INLINE char *place(const gk_pack *p, int64_t units, int64_t v, int64_t u) {
  int64_t panel = v / p->width;
  return p->dst + 4 * ((panel * units + u) * p->width + (v - panel * p->width));
}

// batch is the number of vectors that are packed with one store. It divides the panel width.
GK_INLINE int batch(const gk_pack *p) { return p->width == 6 ? 6 : 8; }

// Vectors whose units are adjacent: blocks of 8×8 units are transposed. A panel's blocks at one u
// are done together, so that whole lines of it are written.
GK_INLINE TARGET8 void pack_rows(const gk_pack *p, int64_t units, int64_t vectors, int64_t u8, int unit) {
  const int64_t step = unit == GK_UNIT_WIDEN ? 2 : 4;
  const int64_t wide = p->width < 32 ? p->width : crowded(p) ? 16 : 32;
  for (int64_t panel = 0; panel < vectors; panel += wide) {
    int64_t end = panel + wide < vectors ? panel + wide : vectors;
    for (int64_t u = 0; u < u8; u += 8) {
      for (int64_t v = panel; v < end; v += 8) {
        const char *from = p->src + v * p->stride + u * step;
        units8 r[8] = {0};
        GK_UNROLL for (int i = 0; i < batch(p); i++) {
          r[i] = load8(from + i * p->stride, unit);
          __builtin_prefetch(from + i * p->stride + AHEAD);
        }
        transpose8(r);
        GK_UNROLL for (int i = 0; i < 8; i++) store_units(place(p, units, v, u + i), r[i], batch(p));
      }
    }
  }
}

// pack_last_rows continues pack_rows with the vectors that do not fill a batch, and the zero vectors up to `padded`.
GK_INLINE TARGET8 void pack_last_rows(const gk_pack *p, int64_t units, int64_t vectors, int64_t padded, int64_t u8, int unit) {
  const int64_t step = unit == GK_UNIT_WIDEN ? 2 : 4;
  for (int64_t v = vectors; v < padded; v += batch(p)) {
    char *to = place(p, units, v, 0);
    for (int64_t u = 0; u < u8; u += 8) {
      units8 r[8] = {0};
      GK_UNROLL for (int i = 0; i < batch(p); i++)
        if (v + i < p->count) r[i] = load8(p->src + (v + i) * p->stride + u * step, unit);
      transpose8(r);
      GK_UNROLL for (int i = 0; i < 8; i++) store_units(to + 4 * (u + i) * p->width, r[i], batch(p));
    }
  }
}

// Vectors whose units lie a row apart: rows are cut into the panels' widths, a few lines of a row at
// a time. Panels are often a power of two apart, so writing many of them at once would crowd one
// set of the first-level cache. The two rows of a pair are interleaved.
GK_INLINE TARGET8 void pack_columns(const gk_pack *p, int64_t units, int64_t vectors, int64_t whole, int unit) {
  const int64_t rows = unit == GK_UNIT_PAIR ? 2 : 1, size = unit == GK_UNIT_F32 ? 4 : 2;
  for (int64_t strip = 0; strip < vectors; strip += STRIP) {
    int64_t end = strip + STRIP < vectors ? strip + STRIP : vectors;
    for (int64_t u = 0; u < whole; u++) {
      const char *from = p->src + u * rows * p->stride;
      for (int64_t v = strip; v < end; v += 8) {
        for (int64_t r = 0; r < rows && (v - strip) % 16 == 0; r++)
          __builtin_prefetch(from + (ROWS_AHEAD * rows + r) * p->stride + v * size);
        store_units(place(p, units, v, u), join8(from + v * size, p->stride, unit), 8);
      }
    }
  }
}

// pack_columns6 is pack_columns for panels of width 6. Two overlapping copies of 4 units fill a panel's
// row without reading past the source.
GK_INLINE TARGET8 void pack_columns6(const gk_pack *p, int64_t units, int64_t vectors, int unit) {
  const int64_t size = unit == GK_UNIT_F32 ? 4 : 2;
  for (int64_t first = 0; first < units; first += 8) { // 8 units fill 3 cache lines of a panel
    const int64_t end = first + 8 < units ? first + 8 : units;
    char *panel = p->dst;
    for (int64_t v = 0; v < vectors; v += 6, panel += 24 * units) {
      for (int64_t u = first; u < end; u++) {
        const char *from = p->src + u * p->stride + v * size;
        __builtin_prefetch(from + 8 * p->stride);
        copy4(panel + 24 * u, from, unit);
        copy4(panel + 24 * u + 8, from + 2 * size, unit);
      }
    }
  }
}

// pack_edges packs all but the first u_done units of the first `vectors` vectors. Those are at most count, or
// include all the zero vectors that fill the last panel.
static void pack_edges(const gk_pack *p, int64_t units, int64_t vectors, int64_t u_done) {
  const int64_t step = 4 * p->width, padding = (p->width - p->count % p->width) % p->width;
  for (int64_t v = u_done < units ? 0 : vectors; v < p->count; v++) {
    char *to = place(p, units, v, 0);
    for (int64_t u = v < vectors ? u_done : 0; u < units; u++) {
      const uint32_t x = unit_at(p, v, u);
      memcpy(to + u * step, &x, 4);
    }
  }
  char *zeros = place(p, units, p->count, 0);
  for (int64_t u = vectors > p->count ? u_done : 0; padding > 0 && u < units; u++)
    memset(zeros + u * step, 0, (size_t)(4 * padding));
}

#define PACK(NAME, UNIT, WIDTH)                                                                 \
  TARGET8 static void NAME(const gk_pack *args) {                                               \
    gk_pack known = *args;                                                                      \
    known.unit = UNIT, known.width = WIDTH;                                                     \
    const gk_pack *p = &known;                                                                  \
    int64_t units = UNIT == GK_UNIT_PAIR ? (p->k + 1) / 2 : p->k;                               \
    int64_t vectors = p->count / batch(p) * batch(p);                                           \
    int64_t whole = UNIT == GK_UNIT_PAIR ? p->k / 2 : p->k, u8 = whole / 8 * 8;                 \
    if (p->k_contiguous) {                                                                      \
      const int64_t padded = (p->count + WIDTH - 1) / WIDTH * WIDTH;                            \
      pack_rows(p, units, vectors, u8, UNIT);                                                   \
      pack_last_rows(p, units, vectors, padded, u8, UNIT);                                      \
      pack_edges(p, units, padded, u8);                                                         \
      return;                                                                                   \
    }                                                                                           \
    if (WIDTH == 6) pack_columns6(p, units, vectors, UNIT);                                     \
    else pack_columns(p, units, vectors, whole, UNIT);                                          \
    pack_edges(p, units, vectors, whole);                                                       \
  }
PACK(pack_f32_6, GK_UNIT_F32, 6)
PACK(pack_f32_8, GK_UNIT_F32, 8)
PACK(pack_f32_16, GK_UNIT_F32, 16)
PACK(pack_f32_32, GK_UNIT_F32, 32)
PACK(pack_f32_64, GK_UNIT_F32, 64)
PACK(pack_widen_6, GK_UNIT_WIDEN, 6)
PACK(pack_widen_8, GK_UNIT_WIDEN, 8)
PACK(pack_widen_16, GK_UNIT_WIDEN, 16)
PACK(pack_widen_32, GK_UNIT_WIDEN, 32)
PACK(pack_widen_64, GK_UNIT_WIDEN, 64)
PACK(pack_pair_8, GK_UNIT_PAIR, 8)
PACK(pack_pair_32, GK_UNIT_PAIR, 32)

void gk_pack_simd(const gk_pack *p) {
  static void (*const table[3][5])(const gk_pack *) = {
      [GK_UNIT_F32] = {pack_f32_6, pack_f32_8, pack_f32_16, pack_f32_32, pack_f32_64},
      [GK_UNIT_WIDEN] = {pack_widen_6, pack_widen_8, pack_widen_16, pack_widen_32, pack_widen_64},
      [GK_UNIT_PAIR] = {NULL, pack_pair_8, NULL, pack_pair_32},
  };
  int column = p->width == 6 ? 0 : p->width == 8 ? 1 : p->width == 16 ? 2 : p->width == 32 ? 3 : 4;
  table[p->unit][column](p);
}
