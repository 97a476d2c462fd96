// All operations at one level, and their table. Included once by each ops_*.c.
#include "vec.h"

#include "oplist.h"

// Each operation gets one task per type, so that the type is a compile-time constant in its kernel.
#define GK_OP(op)                                                                                  \
  static void op##_f32(void *call, int thread, int threads) { op(call, thread, threads, GK_F32); } \
  static void op##_bf16(void *call, int thread, int threads) { op(call, thread, threads, GK_BF16); }
#include "oplist.h"

const gk_kernel GK_TASKS[GK_OPS] = {
#define GK_OP(op) {op##_plan, {op##_f32, op##_bf16}},
#include "oplist.h"
};
