// The instruction-set levels that kernels are written for, lowest first.
#ifndef GK_ISA_H
#define GK_ISA_H

enum gk_isa {
  GK_GENERIC = 0,    // the baseline: portable C on x86-64, NEON on arm64
  GK_AVX2 = 1,       // AVX2 and FMA
  GK_AVX512 = 2,     // AVX-512 F, BW, DQ, VL
  GK_AVX512BF16 = 3, // and the bf16 dot product
};

#endif
