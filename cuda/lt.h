// Integer GEMMs and GEMMs with a bias epilogue, through cuBLASLt. The enum values come from
// cublasLt.h of cuBLAS 13.1, and are the same in CUDA 12.
#ifndef GOFSDP_CUDA_LT_H
#define GOFSDP_CUDA_LT_H

#include "blas.h"

// The cuBLASLt descriptors and the algorithm of a GEMM. The matrix addresses are passed separately.
typedef struct {
  cublasLtMatmulDesc_t operation;
  cublasLtMatrixLayout_t a, b, c;
  cublasLtMatmulAlgo_t algorithm;
} gofsdp_lt_plan;

// Values of cudaDataType. alpha and beta are int32 if C is, and otherwise fp32.
enum { GOFSDP_R_32F = 0, GOFSDP_R_32I = 10 };

// Calls a cuBLASLt function unless an earlier call failed, and stores its name in *call if it
// fails.
#define LT(function, ...)                                                                                              \
  if (s == 0 && (s = blas->function(__VA_ARGS__)) != 0) *call = #function

// Creates a GEMM's descriptors. Release them with gofsdp_destroy_descriptors, even after a failure.
static inline cublasStatus_t gofsdp_create_descriptors(const gofsdp_blas *blas, const gofsdp_gemm_args *p,
                                                       gofsdp_lt_plan *d, const char **call) {
  enum { TRANSA = 3, TRANSB = 4, EPILOGUE = 7, BIAS_POINTER = 8 }; // cublasLtMatmulDescAttributes_t
  const int32_t transa = p->transa, transb = p->transb;
  const uint32_t bias = 4; // CUBLASLT_EPILOGUE_BIAS; the bias has C's type
  const void *at = (const void *)(size_t)p->bias;
  cublasStatus_t s = 0;
  LT(cublasLtMatmulDescCreate, &d->operation, p->compute, p->ctype == GOFSDP_R_32I ? GOFSDP_R_32I : GOFSDP_R_32F);
  LT(cublasLtMatmulDescSetAttribute, d->operation, TRANSA, &transa, sizeof transa);
  LT(cublasLtMatmulDescSetAttribute, d->operation, TRANSB, &transb, sizeof transb);
  if (at != NULL) {
    LT(cublasLtMatmulDescSetAttribute, d->operation, EPILOGUE, &bias, sizeof bias);
    LT(cublasLtMatmulDescSetAttribute, d->operation, BIAS_POINTER, &at, sizeof at);
  }
  LT(cublasLtMatrixLayoutCreate, &d->a, p->type, p->transa ? p->k : p->m, p->transa ? p->m : p->k, p->lda);
  LT(cublasLtMatrixLayoutCreate, &d->b, p->type, p->transb ? p->n : p->k, p->transb ? p->k : p->n, p->ldb);
  LT(cublasLtMatrixLayoutCreate, &d->c, p->ctype, p->m, p->n, p->ldc);
  return s;
}

// Returns an address's alignment, capped at 16 bytes, the widest access that a kernel makes. The
// cap keeps cuBLASLt's choice of algorithm, and thus the results, independent of where a plan
// places its buffers.
static inline uint32_t gofsdp_alignment(CUdeviceptr at) {
  return at % 16 == 0 ? 16 : (uint32_t)(at & -at);
}

// Runs cuBLASLt's heuristic for a GEMM whose descriptors exist. *found is 0 if there is no
// algorithm.
//
// Split-K is allowed only with a separate fp32 reduction, which has a fixed order and rounds once,
// at the end. The other reduction schemes round partial sums to C's type.
static inline cublasStatus_t gofsdp_select_algorithm(const gofsdp_blas *blas, cublasHandle_t handle,
                                                     const gofsdp_gemm_args *p, gofsdp_lt_plan *d, size_t workspace,
                                                     int *found, const char **call) {
  enum { MAX_WORKSPACE_BYTES = 1, REDUCTION_SCHEME_MASK = 3, MIN_ALIGNMENT_A_BYTES = 5 }; // ..MatmulPreferenceAttributes_t
  enum { NOT_SUPPORTED = 15 };                                                            // cublasStatus_t
  const uint64_t limit = workspace;
  const uint32_t computeType = 2; // cublasLtReductionScheme_t; no reduction (0) is always allowed
  const uint32_t alignments[] = {gofsdp_alignment(p->a), gofsdp_alignment(p->b), gofsdp_alignment(p->c),
                                 gofsdp_alignment(p->c)}; // of A, B, C and D
  cublasLtMatmulPreference_t preference = NULL;
  cublasLtMatmulHeuristicResult_t best = {0};
  cublasStatus_t s = 0;
  *found = 0;
  LT(cublasLtMatmulPreferenceCreate, &preference);
  LT(cublasLtMatmulPreferenceSetAttribute, preference, MAX_WORKSPACE_BYTES, &limit, sizeof limit);
  LT(cublasLtMatmulPreferenceSetAttribute, preference, REDUCTION_SCHEME_MASK, &computeType, sizeof computeType);
  for (int i = 0; i < 4; i++)
    LT(cublasLtMatmulPreferenceSetAttribute, preference, MIN_ALIGNMENT_A_BYTES + i, &alignments[i], sizeof(uint32_t));
  if (s == 0) {
    LT(cublasLtMatmulAlgoGetHeuristic, handle, d->operation, d->a, d->b, d->c, d->c, preference, 1, &best, found);
    if (s == NOT_SUPPORTED) s = *found = 0;
    if (best.state != 0) *found = 0;
  }
  if (preference != NULL) {
    cublasStatus_t destroyed = blas->cublasLtMatmulPreferenceDestroy(preference);
    if (s == 0 && (s = destroyed) != 0) *call = "cublasLtMatmulPreferenceDestroy";
  }
  d->algorithm = best.algo;
  return s;
}

static inline cublasStatus_t gofsdp_lt_matmul(const gofsdp_blas *blas, cublasHandle_t handle, const gofsdp_gemm_args *p,
                                              const gofsdp_lt_plan *d, CUdeviceptr workspace, size_t bytes,
                                              CUstream stream) {
  const float one = 1, zero = 0; // zero has the same bits in int32
  const int32_t integerOne = 1;
  const void *alpha = p->ctype == GOFSDP_R_32I ? (const void *)&integerOne : &one;
  void *c = (void *)(size_t)p->c;
  return blas->cublasLtMatmul(handle, d->operation, alpha, (const void *)(size_t)p->a, d->a,
                              (const void *)(size_t)p->b, d->b, &zero, c, d->c, c, d->c, &d->algorithm,
                              (void *)(size_t)workspace, bytes, stream);
}

// Destroys a GEMM's descriptors. They are host memory, so this does not wait for the GPU and has no
// reason to fail.
static inline void gofsdp_destroy_descriptors(const gofsdp_blas *blas, gofsdp_lt_plan *d) {
  if (d->operation != NULL) blas->cublasLtMatmulDescDestroy(d->operation);
  if (d->a != NULL) blas->cublasLtMatrixLayoutDestroy(d->a);
  if (d->b != NULL) blas->cublasLtMatrixLayoutDestroy(d->b);
  if (d->c != NULL) blas->cublasLtMatrixLayoutDestroy(d->c);
}

#undef LT

#endif
