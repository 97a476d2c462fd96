// AddLayerNorm and GELU, with their backward passes.
#include "sigmoid.cuh"

struct AddLayerNormArgs {
  const float *residual;
  const void *x; // null if there is nothing to add
  const void *weight;
  const void *bias; // null for RMSNorm
  float *sum; // receives residual + x; unused without x
  void *out;
  i64 rows;
  int dim;
  float eps;
  u32 vector; // all addresses are aligned to 16 bytes, and dim is a multiple of 4
};

struct AddLayerNormBackwardArgs {
  const void *dout, *weight;
  const float *sum;
  const float *dsum; // may be null
  float *dresidual;
  void *dx;               // may be null
  float *dweight, *dbias; // may be null
  float *parts;           // [part][2][dim]: partial sums of dweight and dbias; null without dweight
  float *stats;           // [rows][2]: mean and rstd; null without dweight
  i64 rows;
  int dim;
  float eps;
  u32 vector; // as in AddLayerNormArgs
  u32 rms, accumulate;
};

struct GELUArgs {
  const void *x;
  const void *dout; // unused in the forward pass
  void *out;        // Out or DX
  i64 n;
  u32 vector;          // all addresses are aligned to 16 bytes
  float linear, cubic; // Φ(x) is approximated by σ(linear·x + cubic·x³), unless linear is 0
};

// layer_norm is memory-bound: it reads Residual and X, and writes Sum and Out. A warp passes over its row three times,
// for the mean, the variance and the output. The later passes find the row, of at most 18 KB, in the caches.
template <typename T, int N> __device__ __forceinline__ void layer_norm(const AddLayerNormArgs &a) {
  const i64 row = i64(blockIdx.x) * 8 + threadIdx.x / 32;
  if (row >= a.rows) return;
  const int lane = threadIdx.x % 32, packs = a.dim / N;
  const i64 first = row * packs;
  float s[N], y[N], total = 0, squares = 0;
#pragma unroll 1
  for (int i = lane; i < packs; i += 32) {
    load(s, a.residual, first + i);
    if (a.x != nullptr) {
      load(y, static_cast<const T *>(a.x), first + i);
#pragma unroll
      for (int k = 0; k < N; k++) s[k] += y[k];
      store(a.sum, first + i, s);
    }
#pragma unroll
    for (int k = 0; k < N; k++) total += s[k];
  }
  const float *sum = a.x != nullptr ? a.sum : a.residual;
  const float mean = a.bias != nullptr ? warp_sum(total) / a.dim : 0.0f;
#pragma unroll 1
  for (int i = lane; i < packs; i += 32) {
    load(s, sum, first + i);
#pragma unroll
    for (int k = 0; k < N; k++) squares += (s[k] - mean) * (s[k] - mean);
  }
  const float rstd = 1.0f / sqrtf(warp_sum(squares) / a.dim + a.eps);
#pragma unroll 1
  for (int i = lane; i < packs; i += 32) {
    float bias[N] = {};
    load(s, sum, first + i);
    load(y, static_cast<const T *>(a.weight), i);
    if (a.bias != nullptr) load(bias, static_cast<const T *>(a.bias), i);
#pragma unroll
    for (int k = 0; k < N; k++) y[k] = (s[k] - mean) * rstd * y[k] + bias[k];
    store(static_cast<T *>(a.out), first + i, y);
  }
}

// layer_norm_backward is memory-bound: it reads DOut, Sum and DSum, and writes DResidual and DX. Its three passes are
// those of layer_norm.
template <typename T, int N> __device__ __forceinline__ void layer_norm_backward(const AddLayerNormBackwardArgs &a) {
  const i64 row = i64(blockIdx.x) * 8 + threadIdx.x / 32;
  if (row >= a.rows) return;
  const int lane = threadIdx.x % 32, packs = a.dim / N;
  const i64 first = row * packs;
  float s[N], g[N], mean = 0, squares = 0, g_total = 0, products = 0;
  if (!a.rms) {
#pragma unroll 1
    for (int i = lane; i < packs; i += 32) {
      load(s, a.sum, first + i);
#pragma unroll
      for (int k = 0; k < N; k++) mean += s[k];
    }
    mean = warp_sum(mean) / a.dim;
  }
  auto load_terms = [&](int i) { // s = Sum − mean, and g = DOut·Weight
    float weight[N];
    load(s, a.sum, first + i);
    load(g, static_cast<const T *>(a.dout), first + i);
    load(weight, static_cast<const T *>(a.weight), i);
#pragma unroll
    for (int k = 0; k < N; k++) {
      s[k] -= mean;
      g[k] *= weight[k];
    }
  };
#pragma unroll 1
  for (int i = lane; i < packs; i += 32) {
    load_terms(i);
#pragma unroll
    for (int k = 0; k < N; k++) {
      squares += s[k] * s[k];
      products += g[k] * s[k];
      g_total += g[k];
    }
  }
  const float rstd = 1.0f / sqrtf(warp_sum(squares) / a.dim + a.eps);
  const float g_mean = a.rms ? 0.0f : warp_sum(g_total) / a.dim, projection = warp_sum(products) / a.dim * rstd * rstd;
  if (a.stats != nullptr && lane < 2) a.stats[2 * row + lane] = lane == 0 ? mean : rstd;
#pragma unroll 1
  for (int i = lane; i < packs; i += 32) {
    float dx[N] = {};
    load_terms(i);
    if (a.dsum != nullptr) load(dx, a.dsum, first + i);
#pragma unroll
    for (int k = 0; k < N; k++) dx[k] += rstd * (g[k] - g_mean - s[k] * projection);
    store(a.dresidual, first + i, dx);
    if (a.dx != nullptr) store(static_cast<T *>(a.dx), first + i, dx);
  }
}

constexpr int PART_ROWS = 32; // rows per partial sum, as in device.LayerNormScratch

// layer_norm_parts is memory-bound: it reads DOut and Sum again. A thread sums one column of one part.
template <typename T> __device__ __forceinline__ void layer_norm_parts(const AddLayerNormBackwardArgs &a) {
  const int column = blockIdx.y * 256 + threadIdx.x;
  if (column >= a.dim) return;
  const i64 part = blockIdx.x;
  const int rows = int(min(a.rows - part * PART_ROWS, i64(PART_ROWS)));
  float dweight = 0, dbias = 0;
#pragma unroll 4
  for (int r = 0; r < rows; r++) {
    const i64 row = part * PART_ROWS + r, at = row * a.dim + column;
    const float dout = to_float(static_cast<const T *>(a.dout)[at]);
    dweight += dout * ((a.sum[at] - a.stats[2 * row]) * a.stats[2 * row + 1]);
    dbias += dout;
  }
  a.parts[2 * part * a.dim + column] = dweight;
  a.parts[(2 * part + 1) * a.dim + column] = dbias;
}

// add_layer_norm_sum adds the parts in order, from L2. Row 0 of the grid computes DWeight, and row 1 DBias.
extern "C" __global__ void __launch_bounds__(256, 6) add_layer_norm_sum_f32(const AddLayerNormBackwardArgs a) {
  const int column = blockIdx.x * 256 + threadIdx.x, parts = int(u64(a.rows + PART_ROWS - 1) / PART_ROWS);
  if (column >= a.dim) return;
  float total = 0;
#pragma unroll 4
  for (int part = 0; part < parts; part++) total += a.parts[(2 * i64(part) + blockIdx.y) * a.dim + column];
  store_or_add<float>(blockIdx.y == 0 ? a.dweight : a.dbias, column, total, a.accumulate);
}

// GELU is memory-bound, with 2 accesses per element, or 3 in the backward pass.
template <typename T, bool BACKWARD> struct GELU {
  const GELUArgs &a;

  template <int N> __device__ __forceinline__ void at(i64 i) const {
    float x[N], y[N];
    load(x, static_cast<const T *>(a.x), i);
    if (BACKWARD) load(y, static_cast<const T *>(a.dout), i);
#pragma unroll
    for (int k = 0; k < N; k++) {
      float phi, slope; // Φ(x) and its derivative
      if (a.linear != 0) {
        phi = sigmoid<T>(x[k] * fmaf(x[k] * x[k], a.cubic, a.linear));
        slope = fmaf(-phi, phi, phi) * fmaf(x[k] * x[k], 3 * a.cubic, a.linear);
      } else {
        phi = fmaf(erff(x[k] * 0.7071067812f), 0.5f, 0.5f);
        slope = 0.3989422804f * expf(-0.5f * x[k] * x[k]);
      }
      y[k] = BACKWARD ? y[k] * fmaf(x[k], slope, phi) : x[k] * phi;
    }
    store(static_cast<T *>(a.out), i, y);
  }
};

#define KERNELS(T, type)                                                                                                  \
  extern "C" __global__ void __launch_bounds__(256, 6) add_layer_norm_##type(const AddLayerNormArgs a) {                  \
    DISPATCH(layer_norm, 4, T)                                                                                            \
  }                                                                                                                       \
  extern "C" __global__ void __launch_bounds__(256, 5) add_layer_norm_backward_##type(const AddLayerNormBackwardArgs a) { \
    DISPATCH(layer_norm_backward, 4, T)                                                                                   \
  }                                                                                                                       \
  extern "C" __global__ void __launch_bounds__(256, 6) add_layer_norm_parts_##type(const AddLayerNormBackwardArgs a) {    \
    layer_norm_parts<T>(a);                                                                                               \
  }                                                                                                                       \
  extern "C" __global__ void __launch_bounds__(256, 6) gelu_##type(const GELUArgs a) {                                    \
    for_each_pack<vec_len<T>>(a.n, a.vector, GELU<T, false>{a});                                                          \
  }                                                                                                                       \
  extern "C" __global__ void __launch_bounds__(256, 6) gelu_backward_##type(const GELUArgs a) {                           \
    for_each_pack<vec_len<T>>(a.n, a.vector, GELU<T, true>{a});                                                           \
  }

KERNELS(float, f32)
KERNELS(bf16, bf16)
