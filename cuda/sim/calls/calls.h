#ifndef GOFSDP_SIM_CALLS_H
#define GOFSDP_SIM_CALLS_H

#include <stdint.h>
#include "../../table.h"

// call_NAME calls the function NAME of calls_table and counts the result.
#define DECLARE(name, symbol, parameters, arguments) CUresult call_##name parameters;
DRIVER(DECLARE)
#undef DECLARE

extern const gofsdp_driver *calls_table;

// The number of successful and of failed calls of a function.
typedef struct {
  const char *name;
  long succeeded, refused;
} calls_count;

extern calls_count *const calls_counts; // one per function
extern const int calls_functions;

#endif
