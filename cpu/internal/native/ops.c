//go:build cgo && (amd64 || arm64)

#include "ops.h"

// An operation of less work than this is done by the calling thread alone: it takes about 3 µs, and
// to have the others help takes as long.
enum { ALONE = 16384 };

// select_kernel returns an operation's kernel at a level.
static gk_kernel select_kernel(int isa, int op) {
  switch (isa) {
#ifdef __x86_64__
    case GK_AVX512BF16: {
      gk_kernel k = gk_tasks_avx512bf16[op];
      if (op == gk_op_attention) k.task[GK_BF16] = gk_attention_pairs;
      if (op == gk_op_attention_backward) k.task[GK_BF16] = gk_attention_backward_pairs;
      return k;
    }
    case GK_AVX512: return gk_tasks_avx512[op];
    case GK_AVX2: return gk_tasks_avx2[op];
#endif
    default: return gk_tasks_generic[op];
  }
}

int gk_run(gk_ctx *ctx, int op, int type, const void *args) {
  atomic_llong taken = 0;
  gk_call call = {.ctx = ctx, .args = args, .taken = &taken};
  const gk_kernel kernel = select_kernel(ctx->isa, op);
  const gk_plan plan = kernel.plan(&call);
  if (plan.scratch > gk_pool_scratch_bytes(ctx->pool)) return 1;
  do {
    if (plan.work < ALONE) kernel.task[type](&call, 0, 1);
    else gk_pool_share(ctx->pool, kernel.task[type], &call);
  } while (++call.phase < plan.phases);
  return 0;
}
