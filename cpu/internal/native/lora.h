// The elementwise operations of LoRA and QLoRA.
#include "ops.h"

typedef struct {
  void *x;
  int64_t n;
  float factor;
} gk_scale_args;

enum { NF4_BLOCK = 64 }; // weights that share an absmax

typedef struct {
  const int32_t *codes;
  const void *absmax;
  void *dst;
  int64_t n;
  int dtype_absmax; // enum gk_dtype
} gk_dequantize_nf4_args;

#ifdef GK_LEVEL
INLINED void scale(const gk_call *c, int thread, int threads, int type) {
  const gk_scale_args args = *(const gk_scale_args *)c->args; // a copy: no store can change it
  int64_t begin, end;
  gk_split(args.n, GRANULE, thread, threads, &begin, &end);
  for (int64_t i = begin; i < end; i += LANES) v_st(args.x, type, i, end, v_mul(v_ld(args.x, type, i, end), v_set(args.factor)));
}

static const float NF4_VALUES[LANES] = {-1.0f,        -0.6961928f,   -0.52507305f, -0.3949175f, -0.28444138f, -0.18477343f,
                                        -0.091050036f, 0.0f,         0.0795803f,   0.1609302f,  0.2461123f,   0.33791524f,
                                        0.44070983f,  0.562617f,     0.72295684f,  1.0f};

// nf4_absmax returns the absmax of weight i in every lane.
INLINED vf nf4_absmax(const gk_dequantize_nf4_args *args, int64_t i) {
  const uint64_t block = (uint64_t)i / NF4_BLOCK;
  if (args->dtype_absmax == GK_BF16) return v_set(gk_bf16_to_f32(((const gk_bf16 *)args->absmax)[block]));
  return v_set(((const float *)args->absmax)[block]);
}

INLINED void dequantize_nf4(const gk_call *c, int thread, int threads, int type) {
  const gk_dequantize_nf4_args args = *(const gk_dequantize_nf4_args *)c->args;
  int64_t i, end;
  gk_split(args.n, GRANULE, thread, threads, &i, &end);
  for (; i + NF4_BLOCK <= end; i += NF4_BLOCK) {
    const vf absmax = nf4_absmax(&args, i);
    const int32_t *codes = args.codes + i / 8;
    EACH_OF(NF4_BLOCK / LANES) {
      const vf x = v_mul(v_look_up(NF4_VALUES, v_nibbles(codes[2 * k], codes[2 * k + 1])), absmax);
      v_st(at_w(args.dst, type, i), type, k * LANES, NF4_BLOCK, x);
    }
  }
  for (; i < end; i += LANES) { // a short last block
    const vf codes = v_nibbles(args.codes[i / 8], end - i > 8 ? args.codes[i / 8 + 1] : 0);
    v_st(args.dst, type, i, end, v_mul(v_look_up(NF4_VALUES, codes), nf4_absmax(&args, i)));
  }
}

GK_PLAN(scale, gk_scale_args, .work = o->n / 4)
GK_PLAN(dequantize_nf4, gk_dequantize_nf4_args, .work = o->n / 4)
#endif
