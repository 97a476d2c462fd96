// How the C operations other than GEMM are run. Package device defines what they compute.
//
// A family's header declares its argument structs, for Go and C. Under GK_LEVEL it also defines each
// operation's kernel and GK_PLAN. Tensors have the call's type unless a comment says otherwise.
#ifndef GK_OPS_H
#define GK_OPS_H

#include <stdatomic.h>

#include "kernels.h"

enum gk_op {
#define GK_OP(op) gk_op_##op,
#include "oplist.h"
  GK_OPS
};

// gk_run runs one operation on tensors of the given type. args points to the operation's struct.
// Sizes and indices must be right already. It returns 0, or 1 where the scratch of the pool cannot
// hold what the operation needs, and nothing was done.
int gk_run(gk_ctx *ctx, int op, int type, const void *args);

// gk_call is what a task gets: the operation's arguments and the pool's memory.
typedef struct {
  gk_ctx *ctx;
  const void *args;
  atomic_llong *taken; // count of items taken, zero at the start
  int phase;           // counts from 0; a phase begins when all threads have finished the one before
} gk_call;

// gk_next takes the next item of a list that threads share.
static inline int64_t gk_next(const gk_call *c) { return atomic_fetch_add(c->taken, 1); }

// gk_plan tells gk_run how to schedule one call.
typedef struct {
  int64_t work;   // in elements; one that is only moved, rotated or added counts as a quarter
  size_t scratch; // minimum bytes of each thread's scratch
  int phases;     // 0 means 1. Phases replace barriers, at which a late thread would stall the others.
} gk_plan;

// GK_PLAN defines an operation's gk_plan. The initializers may use the call c and its arguments o.
#define GK_PLAN(op, args_type, ...) \
  static gk_plan op##_plan(const gk_call *c) { const args_type *o = c->args; return (gk_plan){__VA_ARGS__}; }

// gk_kernel is an operation at one level. The tables are indexed by enum gk_op.
typedef struct {
  gk_plan (*plan)(const gk_call *);
  gk_task task[2]; // by type
} gk_kernel;
extern const gk_kernel gk_tasks_generic[GK_OPS], gk_tasks_avx2[GK_OPS], gk_tasks_avx512[GK_OPS], gk_tasks_avx512bf16[GK_OPS];

// Attention in bf16 by the dot product, in place of the tasks of level avx512.
void gk_attention_pairs(void *call, int thread, int threads);
void gk_attention_backward_pairs(void *call, int thread, int threads);

#endif
