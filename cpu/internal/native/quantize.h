// Block quantization. device/quantize.go defines the layout and the arithmetic.
#include "ops.h"

typedef struct {
  const float *src;
  void *base; // may be NULL if the call's type is GK_F32
  uint8_t *dst;
  int64_t n;
  int bits;
} gk_quantize_args;

typedef struct {
  const uint8_t *src;
  void *dst;
  int64_t n, parts;
  int bits, accumulate;
} gk_dequantize_args;

#ifdef GK_LEVEL
enum {
  QUANT_BLOCK = 128,
  QUANT_GROUP = 1024,
  QUANT_BLOCKS = QUANT_GROUP / QUANT_BLOCK, // in a group
  QUANT_SCALE_BYTES = 2 * QUANT_BLOCKS,
  QUANT_NAN_SCALE = 0x7fc0,
  // Codes are packed and decoded in chunks of four vectors, which fit the registers of every level.
  QUANT_VECTORS = 4,
  QUANT_CHUNK = QUANT_VECTORS * LANES,
  QUANT_AHEAD = 1024, // the prefetch distance, in values
};

// Each level has three primitives:
//   - largest_magnitude returns the largest of a block's bit patterns without their signs. As integers
//     they order like magnitudes, with NaNs above infinity.
//   - store_codes rounds a chunk to nearest even and packs it. The values must be in the codes' range.
//   - load_codes unpacks one vector.
#if GK_LEVEL == 2

INLINED uint32_t largest_magnitude(const vf *x) {
  __m512i most = _mm512_setzero_si512();
  EACH_OF(QUANT_BLOCK / LANES) most = _mm512_max_epi32(most, _mm512_castps_si512(_mm512_abs_ps(x[k])));
  return (uint32_t)_mm512_reduce_max_epi32(most);
}

INLINED void store_codes(uint8_t *p, int bits, const vf *x) {
  const __m512i low = _mm512_packs_epi32(_mm512_cvtps_epi32(x[0]), _mm512_cvtps_epi32(x[1]));
  const __m512i high = _mm512_packs_epi32(_mm512_cvtps_epi32(x[2]), _mm512_cvtps_epi32(x[3]));
  // Packing interleaves the 128-bit lanes.
  const __m512i order = _mm512_setr_epi32(0, 4, 8, 12, 1, 5, 9, 13, 2, 6, 10, 14, 3, 7, 11, 15);
  const __m512i bytes = _mm512_permutexvar_epi32(order, _mm512_packs_epi16(low, high));
  if (bits == 8) {
    _mm512_storeu_si512(p, bytes);
    return;
  }
  const __m512i pairs = _mm512_maddubs_epi16(_mm512_and_si512(bytes, _mm512_set1_epi8(15)), _mm512_set1_epi16(0x1001));
  _mm256_storeu_si256((__m256i *)p, _mm512_cvtepi16_epi8(pairs));
}

INLINED vf load_codes(const uint8_t *p, int bits) {
  if (bits == 8) return _mm512_cvtepi32_ps(_mm512_cvtepi8_epi32(_mm_loadu_si128((const __m128i *)p)));
  const __m512i words = _mm512_mask_set1_epi32(_mm512_set1_epi32(gk_load_i32(p)), 0xff00, gk_load_i32(p + 4));
  const __m512i to_top = _mm512_setr_epi32(28, 24, 20, 16, 12, 8, 4, 0, 28, 24, 20, 16, 12, 8, 4, 0);
  return _mm512_cvtepi32_ps(_mm512_srai_epi32(_mm512_sllv_epi32(words, to_top), 28));
}

#elif GK_LEVEL == 1

INLINED __m256i magnitude8(__m256 x) { return _mm256_and_si256(_mm256_castps_si256(x), _mm256_set1_epi32(INT32_MAX)); }
INLINED uint32_t largest_magnitude(const vf *x) {
  __m256i most = _mm256_setzero_si256();
  EACH_OF(QUANT_BLOCK / LANES) most = _mm256_max_epi32(most, _mm256_max_epi32(magnitude8(x[k].a), magnitude8(x[k].b)));
  __m128i m = _mm_max_epi32(_mm256_castsi256_si128(most), _mm256_extracti128_si256(most, 1));
  m = _mm_max_epi32(m, _mm_shuffle_epi32(m, 0x4e));
  return (uint32_t)_mm_cvtsi128_si32(_mm_max_epi32(m, _mm_shuffle_epi32(m, 0xb1)));
}

// code_bytes rounds two vectors to bytes.
INLINED __m256i code_bytes(const vf *x) {
  const __m256i low = _mm256_packs_epi32(_mm256_cvtps_epi32(x[0].a), _mm256_cvtps_epi32(x[0].b));
  const __m256i high = _mm256_packs_epi32(_mm256_cvtps_epi32(x[1].a), _mm256_cvtps_epi32(x[1].b));
  // Packing interleaves the 128-bit lanes.
  return _mm256_permutevar8x32_epi32(_mm256_packs_epi16(low, high), _mm256_setr_epi32(0, 4, 1, 5, 2, 6, 3, 7));
}
INLINED __m256i nibble_pairs(__m256i bytes) {
  return _mm256_maddubs_epi16(_mm256_and_si256(bytes, _mm256_set1_epi8(15)), _mm256_set1_epi16(0x1001));
}
INLINED void store_codes(uint8_t *p, int bits, const vf *x) {
  const __m256i low = code_bytes(x), high = code_bytes(x + 2);
  if (bits == 8) {
    _mm256_storeu_si256((__m256i *)p, low);
    _mm256_storeu_si256((__m256i *)p + 1, high);
    return;
  }
  _mm256_storeu_si256((__m256i *)p, _mm256_permute4x64_epi64(_mm256_packus_epi16(nibble_pairs(low), nibble_pairs(high)), 0xd8));
}

INLINED __m256 load_codes8(const uint8_t *p, int bits) {
  if (bits == 8) return _mm256_cvtepi32_ps(_mm256_cvtepi8_epi32(_mm_loadl_epi64((const __m128i *)p)));
  const __m256i to_top = _mm256_setr_epi32(28, 24, 20, 16, 12, 8, 4, 0);
  return _mm256_cvtepi32_ps(_mm256_srai_epi32(_mm256_sllv_epi32(_mm256_set1_epi32(gk_load_i32(p)), to_top), 28));
}
INLINED vf load_codes(const uint8_t *p, int bits) { return BOTH(load_codes8(p, bits), load_codes8(p + bits, bits)); }

#elif defined(__aarch64__)

INLINED uint32_t largest_magnitude(const vf *x) {
  uint32x4_t most[4] = {0};
  EACH_OF(QUANT_BLOCK / 4) most[k % 4] = vmaxq_u32(most[k % 4], vreinterpretq_u32_f32(vabsq_f32(x[k / 4].q[k % 4])));
  return vmaxvq_u32(vmaxq_u32(vmaxq_u32(most[0], most[1]), vmaxq_u32(most[2], most[3])));
}

INLINED int16x8_t code_halves(float32x4_t low, float32x4_t high) {
  return vmovn_high_s32(vmovn_s32(vcvtnq_s32_f32(low)), vcvtnq_s32_f32(high));
}
INLINED void store_codes(uint8_t *p, int bits, const vf *x) {
  uint8x16_t bytes[QUANT_VECTORS];
  EACH_OF(QUANT_VECTORS)
  bytes[k] = vreinterpretq_u8_s8(vmovn_high_s16(vmovn_s16(code_halves(x[k].q[0], x[k].q[1])), code_halves(x[k].q[2], x[k].q[3])));
  if (bits == 8) EACH_OF(QUANT_VECTORS) vst1q_u8(p + 16 * k, bytes[k]);
  else EACH_OF(2) vst1q_u8(p + 16 * k, vsliq_n_u8(vuzp1q_u8(bytes[2 * k], bytes[2 * k + 1]), vuzp2q_u8(bytes[2 * k], bytes[2 * k + 1]), 4));
}

INLINED int8x16_t load_nibbles(const uint8_t *p) {
  const int8x8_t both = vreinterpret_s8_u8(vld1_u8(p)), first = vshl_n_s8(both, 4);
  return vshrq_n_s8(vcombine_s8(vzip1_s8(first, both), vzip2_s8(first, both)), 4);
}
INLINED vf load_codes(const uint8_t *p, int bits) {
  const int8x16_t bytes = bits == 8 ? vreinterpretq_s8_u8(vld1q_u8(p)) : load_nibbles(p);
  const int16x8_t halves[2] = {vmovl_s8(vget_low_s8(bytes)), vmovl_high_s8(bytes)};
  EACH(vcvtq_f32_s32(i % 2 ? vmovl_high_s16(halves[i / 2]) : vmovl_s16(vget_low_s16(halves[i / 2]))));
}

#else

INLINED uint32_t largest_magnitude(const vf *x) {
  int32_t most = 0;
  for (int k = 0; k < QUANT_BLOCK / LANES; k++) {
    for (int i = 0; i < LANES; i++) {
      const int32_t magnitude = (int32_t)(v_word(x[k].x[i]) & INT32_MAX);
      most = magnitude > most ? magnitude : most;
    }
  }
  return (uint32_t)most;
}

INLINED void store_codes(uint8_t *p, int bits, const vf *x) {
  uint8_t bytes[QUANT_CHUNK];
  // Adding 1.5·2^23 rounds to an integer, which is left in the low bits.
  for (int k = 0; k < QUANT_VECTORS; k++)
    for (int i = 0; i < LANES; i++) bytes[k * LANES + i] = (uint8_t)v_word(x[k].x[i] + 0x1.8p23f);
  if (bits == 8) memcpy(p, bytes, sizeof bytes);
  else for (int i = 0; i < QUANT_CHUNK / 2; i++) p[i] = (uint8_t)((bytes[2 * i] & 15) | bytes[2 * i + 1] << 4);
}

INLINED vf load_codes(const uint8_t *p, int bits) {
  int8_t codes[LANES];
  if (bits == 8) memcpy(codes, p, sizeof codes);
  else for (int i = 0; i < LANES / 2; i++) codes[2 * i] = (int8_t)(p[i] << 4) >> 4, codes[2 * i + 1] = (int8_t)p[i] >> 4;
  EACH(codes[i]);
}

#endif

INLINED int64_t group_bytes(int bits) { return QUANT_SCALE_BYTES + QUANT_GROUP * bits / 8; }

// block_scale returns the scale of a block, given its largest_magnitude.
INLINED gk_bf16 block_scale(uint32_t largest, int bits) {
  if (largest < (127u - 100) << 23) return 0;                 // below 2^-100
  if (largest >= (127u + 127) << 23) return QUANT_NAN_SCALE; // 2^127 or more, or NaN
  const float scale = gk_load_f32(&largest) * (1.0f / (float)((1 << (bits - 1)) - 1));
  return (gk_bf16)((gk_load_i32(&scale) + 0xffff) >> 16);
}

// add_decoded adds a chunk of codes times their scale to sum.
INLINED void add_decoded(vf *sum, const uint8_t *codes, int bits, gk_bf16 scale) {
  if ((scale & 0x7fff) == 0) return;
  const vf factor = v_set(gk_bf16_to_f32(scale));
  EACH_OF(QUANT_VECTORS) sum[k] = v_add(sum[k], v_mul(load_codes(codes + k * LANES * bits / 8, bits), factor));
}

// quantize_block encodes one block and returns its scale. With `delta` it also updates base.
INLINED gk_bf16 quantize_block(uint8_t *codes, int bits, const float *src, int delta, void *base, int type) {
  enum { VECTORS = QUANT_BLOCK / LANES };
  vf x[VECTORS], old[VECTORS];
  v_lds(x, VECTORS, src, GK_F32, 0, QUANT_BLOCK);
  if (delta) {
    if (type == GK_BF16) {
      gk_bf16 rounded[QUANT_BLOCK];
      v_sts(rounded, VECTORS, GK_BF16, 0, QUANT_BLOCK, x);
      v_lds(x, VECTORS, rounded, GK_BF16, 0, QUANT_BLOCK);
    }
    v_lds(old, VECTORS, base, type, 0, QUANT_BLOCK);
    EACH_OF(VECTORS) x[k] = v_sub(x[k], old[k]);
  }
  const gk_bf16 scale = block_scale(largest_magnitude(x), bits);
  if (scale == 0 || scale == QUANT_NAN_SCALE) {
    memset(codes, 0, (size_t)(QUANT_BLOCK * bits / 8));
  } else {
    const vf inverse = v_set(1 / gk_bf16_to_f32(scale));
    EACH_OF(VECTORS) x[k] = v_mul(x[k], inverse);
    EACH_OF(QUANT_BLOCK / QUANT_CHUNK) store_codes(codes + k * QUANT_CHUNK * bits / 8, bits, x + k * QUANT_VECTORS);
  }
  if (delta) {
    EACH_OF(QUANT_BLOCK / QUANT_CHUNK) {
      add_decoded(old + k * QUANT_VECTORS, codes + k * QUANT_CHUNK * bits / 8, bits, scale);
      v_sts(base, QUANT_VECTORS, type, k * QUANT_CHUNK, QUANT_BLOCK, old + k * QUANT_VECTORS);
    }
  }
  return scale;
}

// quantize_groups encodes groups [begin, end).
INLINED void quantize_groups(const gk_quantize_args o, int bits, int delta, int type, int64_t begin, int64_t end) {
  for (int64_t g = begin; g < end; g++) {
    uint8_t *group = o.dst + g * group_bytes(bits);
    for (int b = 0; b < QUANT_BLOCKS; b++) {
      const int64_t i = g * QUANT_GROUP + b * QUANT_BLOCK;
      uint8_t *codes = group + QUANT_SCALE_BYTES + b * QUANT_BLOCK * bits / 8;
      void *base = delta ? at_w(o.base, type, i) : NULL;
      prefetch(o.src + i + QUANT_AHEAD, QUANT_BLOCK * 4);
      prefetch(codes + QUANT_AHEAD * bits / 8, QUANT_BLOCK * bits / 8);
      if (delta) prefetch(at(base, type, QUANT_AHEAD), QUANT_BLOCK * (type == GK_BF16 ? 2 : 4));
      ((gk_bf16 *)group)[b] = quantize_block(codes, bits, o.src + i, delta, base, type);
    }
  }
}

// The type of quantize is that of Base, or fp32 if there is none.
INLINED void quantize(const gk_call *c, int thread, int threads, int type) {
  const gk_quantize_args *o = c->args;
  int64_t begin, end;
  gk_split(o->n / QUANT_GROUP, 1, thread, threads, &begin, &end);
  const int delta = type == GK_BF16 || o->base != NULL;
  if (delta && o->bits == 8) quantize_groups(*o, 8, 1, type, begin, end);
  else if (delta) quantize_groups(*o, 4, 1, type, begin, end);
  else if (o->bits == 8) quantize_groups(*o, 8, 0, type, begin, end);
  else quantize_groups(*o, 4, 0, type, begin, end);
}

// dequantize_groups sums groups [begin, end) of all parts. It reads and writes Dst once.
INLINED void dequantize_groups(const gk_dequantize_args o, int bits, int type, int64_t begin, int64_t end) {
  const int64_t part_bytes = o.n / QUANT_GROUP * group_bytes(bits);
  const int streaming = type == GK_F32 && !o.accumulate && past(o.dst, (end - begin) * QUANT_GROUP * 4);
  for (int64_t g = begin; g < end; g++) {
    for (int i = 0; i < QUANT_GROUP; i += QUANT_CHUNK) {
      void *dst = at_w(o.dst, type, g * QUANT_GROUP + i);
      vf sum[QUANT_VECTORS];
      if (o.accumulate) v_lds(sum, QUANT_VECTORS, dst, type, 0, QUANT_CHUNK);
      else EACH_OF(QUANT_VECTORS) sum[k] = v_set(0);
      if (!streaming) prefetch(at(dst, type, QUANT_AHEAD), QUANT_CHUNK * (type == GK_BF16 ? 2 : 4));
      for (int64_t p = 0; p < o.parts; p++) {
        const uint8_t *group = o.src + p * part_bytes + g * group_bytes(bits), *codes = group + QUANT_SCALE_BYTES + i * bits / 8;
        __builtin_prefetch(codes + QUANT_AHEAD * bits / 8);
        add_decoded(sum, codes, bits, ((const gk_bf16 *)group)[i / QUANT_BLOCK]);
      }
      if (streaming) EACH_OF(QUANT_VECTORS) v_store_past((float *)dst + k * LANES, sum[k]);
      else v_sts(dst, QUANT_VECTORS, type, 0, QUANT_CHUNK, sum);
    }
  }
  if (streaming) v_settle();
}

INLINED void dequantize(const gk_call *c, int thread, int threads, int type) {
  const gk_dequantize_args *o = c->args;
  int64_t begin, end;
  gk_split(o->n / QUANT_GROUP, 1, thread, threads, &begin, &end);
  if (o->bits == 8) dequantize_groups(*o, 8, type, begin, end);
  else dequantize_groups(*o, 4, type, begin, end);
}

GK_PLAN(quantize, gk_quantize_args, .work = o->n / 2)
GK_PLAN(dequantize, gk_dequantize_args, .work = o->n * o->parts / 4)
#endif
