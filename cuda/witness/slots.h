// The function pointer slots of the stub libcuda.a (see libcuda.sh), and the functions that fill them.
#ifndef GOFSDP_WITNESS_SLOTS_H
#define GOFSDP_WITNESS_SLOTS_H

#include "../table.h"

extern void *cu_slots[];
extern const char *const cu_names[];
extern const int cu_count, cu_missed; // the number of slots; the last empty slot that was called

// Fills the slots from the simulator's table, and adds the functions that the binding needs and the table
// lacks. It returns the name of the first table function without a slot, or NULL.
const char *witness_simulate(const gofsdp_driver *table);

// Fills the slots from a library that was opened with dlopen, and returns how many were filled.
int witness_open(void *library);

#endif
