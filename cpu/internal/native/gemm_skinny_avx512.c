//go:build cgo && amd64

// The GEMMs of gemm_skinny.c under AVX-512. A rank of 16 is one vector, which is half of the general tile, and a
// tile with only 16 steps spends much of its time in setup. So each of the three shapes has its own loop.
// All prefetch the large matrix's next rows in address order. The summation order is gemm.h's.
#include "gemm_skinny.h"

#include <immintrin.h>

enum {
  LANES = 16,
  DOWN_ROWS = 8, // enough sums to cover the latency of two FMA units
  UP_ROWS = 6,
  UP_VECS = 4,
  UP_COLS = UP_VECS * LANES,
  BLOCK_K = 32, // rows of the large matrix that a weight gradient reads side by side
};

static int64_t least(int64_t a, int64_t b) { return a < b ? a : b; }

static __mmask16 first_lanes(int64_t n) { return (__mmask16)((1u << least(n, LANES)) - 1); }

// muladd_scalar returns c + *a·b in one instruction, where compilers may broadcast separately.
GK_INLINE GK_TARGET_AVX512 __m512 muladd_scalar(__m512 c, const float *a, __m512 b) {
  __asm__("vfmadd231ps %2%{1to16%}, %1, %0" : "+v"(c) : "v"(b), "m"(*a));
  return c;
}

// down_tile computes DOWN_ROWS rows of C from row i on. Rows beyond C repeat its last row.
GK_INLINE GK_TARGET_AVX512 void down_tile(const gk_matmul_args *x, const float *b, int64_t i) {
  const __mmask16 columns = first_lanes(x->n);
  const float *ahead = (const float *)x->a + (i + DOWN_ROWS) * x->k;
  const float *a[DOWN_ROWS];
  float *out[DOWN_ROWS];
  __m512 c[DOWN_ROWS];
  GK_UNROLL for (int r = 0; r < DOWN_ROWS; r++) {
    const int64_t row = least(i + r, x->m - 1);
    a[r] = (const float *)x->a + row * x->k;
    out[r] = (float *)x->c + row * x->n;
    c[r] = x->accumulate ? _mm512_maskz_loadu_ps(columns, out[r]) : _mm512_setzero_ps();
  }
  for (int64_t k = 0; k + LANES <= x->k; k += LANES) {
    GK_UNROLL for (int s = 0; s < LANES; s++) {
      const __m512 bv = _mm512_loadu_ps(b + s * LANES);
      if (s * DOWN_ROWS % LANES == 0) __asm__ volatile("prefetcht1 %0" : : "m"(ahead[s * DOWN_ROWS]));
      GK_UNROLL for (int r = 0; r < DOWN_ROWS; r++) c[r] = muladd_scalar(c[r], a[r] + s, bv);
    }
    b += LANES * LANES;
    ahead += LANES * DOWN_ROWS;
    GK_UNROLL for (int r = 0; r < DOWN_ROWS; r++) {
      a[r] += LANES;
      __asm__("" : "+r"(a[r])); // keeps a pointer per row: an indexed FMA takes two issue slots on Intel cores
    }
  }
  for (int64_t s = 0; s < x->k % LANES; s++) {
    const __m512 bv = _mm512_loadu_ps(b + s * LANES);
    GK_UNROLL for (int r = 0; r < DOWN_ROWS; r++) c[r] = muladd_scalar(c[r], a[r] + s, bv);
  }
  GK_UNROLL for (int r = 0; r < DOWN_ROWS; r++) _mm512_mask_storeu_ps(out[r], columns, c[r]);
}

// project_down is one thread's rows of a GEMM whose n is the rank, at most LANES.
GK_TARGET_AVX512 static void project_down(void *arg, int thread, int threads) {
  const gk_skinny_plan *p = arg;
  const gk_matmul_args x = *p->args; // a copy: no store can change it
  int64_t begin, end;
  gk_split(x.m, DOWN_ROWS, thread, threads, &begin, &end);
  if (begin == end) return;
  const float *packed = gk_skinny_pack_b(p, thread, LANES);
  for (int64_t i = begin; i < end; i += DOWN_ROWS) down_tile(&x, packed, i);
}

// up_rows computes up to UP_ROWS whole rows of C, from row i on.
GK_INLINE GK_TARGET_AVX512 void up_rows(const gk_matmul_args *x, const float *b, int64_t i, int rows) {
  const float *a = (const float *)x->a + i * x->k;
  const float *ahead = (const float *)x->c + (i + rows) * x->n;
  const int64_t ahead_step = rows * UP_COLS / x->k;
  for (int64_t j = 0; j < x->n; j += UP_COLS) {
    float *out = (float *)x->c + i * x->n + j;
    const uint64_t columns = UINT64_MAX >> (UP_COLS - least(x->n - j, UP_COLS));
    __mmask16 masks[UP_VECS];
    GK_UNROLL for (int v = 0; v < UP_VECS; v++) masks[v] = (__mmask16)(columns >> v * LANES);
    __m512 c[UP_ROWS][UP_VECS];
    GK_UNROLL for (int r = 0; r < rows; r++)
      GK_UNROLL for (int v = 0; v < UP_VECS; v++)
        c[r][v] = x->accumulate ? _mm512_maskz_loadu_ps(masks[v], out + r * x->n + v * LANES) : _mm512_setzero_ps();
    for (int64_t k = 0; k < x->k; k++) {
      __builtin_prefetch(ahead, 0, 2);
      __builtin_prefetch(ahead + LANES, 0, 2);
      __m512 bv[UP_VECS];
      GK_UNROLL for (int v = 0; v < UP_VECS; v++) bv[v] = _mm512_loadu_ps(b + v * LANES);
      GK_UNROLL for (int r = 0; r < rows; r++) {
        const __m512 av = _mm512_set1_ps(gk_load_f32(a + r * x->k + k));
        GK_UNROLL for (int v = 0; v < UP_VECS; v++) c[r][v] = _mm512_fmadd_ps(av, bv[v], c[r][v]);
      }
      b += UP_COLS;
      ahead += ahead_step;
    }
    GK_UNROLL for (int r = 0; r < rows; r++)
      GK_UNROLL for (int v = 0; v < UP_VECS; v++) _mm512_mask_storeu_ps(out + r * x->n + v * LANES, masks[v], c[r][v]);
  }
}

// project_up is one thread's rows of a GEMM whose k is the rank.
GK_TARGET_AVX512 static void project_up(void *arg, int thread, int threads) {
  const gk_skinny_plan *p = arg;
  const gk_matmul_args x = *p->args;
  int64_t i, end;
  gk_split(x.m, UP_ROWS, thread, threads, &i, &end);
  if (i == end) return;
  const float *packed = gk_skinny_pack_b(p, thread, UP_COLS);
  for (; i + UP_ROWS <= end; i += UP_ROWS) up_rows(&x, packed, i, UP_ROWS);
  for (; i < end; i++) up_rows(&x, packed, i, 1);
}

// lookahead walks in address order over one thread's columns of the large matrix.
typedef struct {
  const float *next, *row_end;
  int64_t columns, stride;
} lookahead;

GK_INLINE void prefetch_line(lookahead *l) {
  __builtin_prefetch(l->next, 0, 2);
  l->next += LANES;
  if (l->next < l->row_end) return;
  l->row_end += l->stride;
  l->next = l->row_end - l->columns;
}

// gradient_tile adds the block that starts at k to the rows × LANES elements from row i and column j on.
GK_INLINE GK_TARGET_AVX512 void gradient_tile(const gk_matmul_args *x, int64_t i, int64_t j, int64_t k, int rows, lookahead *ahead) {
  const __mmask16 columns = first_lanes(x->n - j);
  const __mmask16 started = k > 0 || x->accumulate ? columns : 0;
  const float *a = (const float *)x->a + k * x->m + i;
  const float *b = (const float *)x->b + k * x->n + j;
  const float *beside = (x->m >= x->n ? a : b) + LANES; // the next tile's part of the large matrix
  float *out = (float *)x->c + i * x->n + j;
  __m512 c[LANES];
  GK_UNROLL for (int r = 0; r < rows; r++) c[r] = _mm512_maskz_loadu_ps(started, out + r * x->n);
  for (int64_t left = least(BLOCK_K, x->k - k); left > 0; left--) {
    const __m512 bv = _mm512_maskz_loadu_ps(columns, b);
    __builtin_prefetch(beside);
    prefetch_line(ahead);
    GK_UNROLL for (int r = 0; r < rows; r++) c[r] = muladd_scalar(c[r], a + r, bv);
    a += x->m;
    b += x->n;
    beside += ahead->stride;
  }
  GK_UNROLL for (int r = 0; r < rows; r++) _mm512_mask_storeu_ps(out + r * x->n, columns, c[r]);
}

// weight_gradient is one thread's part of Aᵀ·B, whose m or n is the rank, at most LANES.
GK_TARGET_AVX512 static void weight_gradient(void *arg, int thread, int threads) {
  const gk_matmul_args x = *((const gk_skinny_plan *)arg)->args;
  const int tall = x.m >= x.n;
  const float *large = tall ? x.a : x.b;
  const int64_t width = tall ? x.m : x.n;
  int64_t begin, end;
  gk_split(width, LANES, thread, threads, &begin, &end);
  const int64_t whole = tall ? end - (end - begin) % LANES : end; // masks cover a partial tile's columns, but not its rows
  for (int64_t k = 0; k < x.k; k += BLOCK_K) {
    const float *next_block = large + (k + BLOCK_K) * width;
    lookahead ahead = {.next = next_block + begin, .row_end = next_block + end, .columns = end - begin, .stride = width};
    for (int64_t along = begin; along < whole; along += LANES) gradient_tile(&x, tall ? along : 0, tall ? 0 : along, k, LANES, &ahead);
    for (int64_t i = whole; i < end; i++) gradient_tile(&x, i, 0, k, 1, &ahead);
  }
}

gk_task gk_skinny_task_avx512(const gk_matmul_args *x) {
  if (x->trans_a) return x->m >= LANES && least(x->m, x->n) <= LANES ? weight_gradient : NULL;
  if (x->n <= LANES) return project_down;
  return x->n >= UP_COLS ? project_up : NULL;
}
