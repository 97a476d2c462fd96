// Stub libraries that only report a version. Compile with -DNCCL=22907, or with -DPROPERTY=name and
// -DMAJOR=13. With -DCOMPLETE they also export every NCCL or cuBLAS function that gofsdp calls, and
// those fail. -DTOOLKIT='"13.0"' is the CUDA version of an NCCL build, and -DMINOR=8 gives cuBLAS 12.8.
#ifdef NCCL
#ifdef TOOLKIT
const char banner[] = "NCCL version 2.x+cuda" TOOLKIT;
#endif
int ncclGetVersion(int *version) {
  *version = NCCL;
  return 0;
}
#ifdef COMPLETE
#undef NCCL
#define ncclGetVersion another_version
#include "../nccl/table.h"
#define FAILS(result, name, parameters, arguments)                                                                     \
  result name parameters { return (result)3; }
NCCL(FAILS)
#endif
#else
#ifndef MINOR
#define MINOR 1
#endif
int PROPERTY(int part, int *number) {
  if (part < 0 || part > 2) return 7;
  *number = part == 0 ? MAJOR : part == 1 ? MINOR : 2;
  return 0;
}
#ifdef COMPLETE
#include "blas.h"
#define FAILS(name, symbol, parameters, arguments)                                                                     \
  cublasStatus_t name parameters __asm__(symbol);                                                                      \
  cublasStatus_t name parameters { return 14; }
BLAS(FAILS)
#endif
#endif
