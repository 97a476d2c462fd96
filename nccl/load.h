// Resolves NCCL's functions in a library that was opened with dlopen.
#ifndef GOFSDP_NCCL_LOAD_H
#define GOFSDP_NCCL_LOAD_H

#include "table.h"

// Fills the function table with dlsym. It returns the number of missing symbols, and stores the
// first max_missing names in missing.
int gofsdp_nccl_fill(void *library, gofsdp_nccl *table, const char **missing, int max_missing);

#endif
