#ifndef GOFSDP_SIM_CALLS_NCCL_H
#define GOFSDP_SIM_CALLS_NCCL_H

#include "../../../nccl/table.h"

// call_NAME calls the function NAME of calls_nccl_table and counts the result.
#define DECLARE(result, name, parameters, arguments) result call_##name parameters;
NCCL(DECLARE)
#undef DECLARE

extern const gofsdp_nccl *calls_nccl_table;

// The number of successful and of failed calls of a function.
typedef struct {
  const char *name;
  long succeeded, refused;
} calls_nccl_count;

extern calls_nccl_count *const calls_nccl_counts; // one per function
extern const int calls_nccl_functions;

#endif
