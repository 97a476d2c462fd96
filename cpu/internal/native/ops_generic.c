//go:build cgo && (amd64 || arm64)

// The operations for the baseline instruction set: portable C on x86-64, NEON on arm64.
#ifdef __clang__
#pragma clang fp contract(off)
#else
#pragma GCC optimize("O2,fp-contract=off")
#endif
#define GK_LEVEL 0
#define GK_TASKS gk_tasks_generic
#include "level.h"
