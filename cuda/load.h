// Run-time loading of shared libraries. No NVIDIA library is linked at build time.
#ifndef GOFSDP_CUDA_LOAD_H
#define GOFSDP_CUDA_LOAD_H

#include "blas.h"
#include "table.h"

// Opens a library by path or soname. On failure it returns NULL and sets *why to a message that the
// caller must free.
void *gofsdp_open(const char *name, char **why);

// Closes a library. None of its symbols may still be in use.
void gofsdp_close(void *library);

// Returns the path that a library was loaded from, or NULL if it is unknown. The loader owns the
// string.
const char *gofsdp_path(void *library);

// These fill a function table with dlsym. They return the number of missing symbols, and store the
// first max_missing names in missing.
int gofsdp_fill(void *library, gofsdp_driver *table, const char **missing, int max_missing);
int gofsdp_fill_blas(void *library, gofsdp_blas *table, const char **missing, int max_missing);

// These return a library's version, or -1 if it reports none. NCCL encodes 2.29.7 as 22907. For
// cuBLAS, part selects the major (0), minor (1) or patch (2) number.
int gofsdp_nccl_version(void *library);
int gofsdp_cublas_version(void *library, const char *symbol, int part);

#endif
