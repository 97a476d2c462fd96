// The list of C operations. With GK_OP defined it expands to GK_OP(name) for each operation, which
// generates the enum, the tasks and the tables. Otherwise it includes each family's kernels.
// The name ends in .h because Go's build cache ignores files with unknown extensions.
#ifdef GK_OP
GK_OP(add_rms_norm)
GK_OP(add_rms_norm_backward)
GK_OP(qk_norm_rope)
GK_OP(qk_norm_rope_backward)
GK_OP(attention)
GK_OP(attention_backward)
GK_OP(attention_decode)
GK_OP(window_attention)
GK_OP(window_attention_backward)
GK_OP(embed)
GK_OP(embed_backward)
GK_OP(swiglu)
GK_OP(swiglu_backward)
GK_OP(head_loss)
GK_OP(shard_softmax)
GK_OP(shard_loss)
GK_OP(bias_backward)
GK_OP(reduce_sum)
GK_OP(sum_squares)
GK_OP(check_finite)
GK_OP(adamw)
GK_OP(cast)
GK_OP(copy)
GK_OP(fill)
GK_OP(scale)
GK_OP(dequantize_nf4)
GK_OP(quantize)
GK_OP(dequantize)
GK_OP(quantize_int8)
GK_OP(matmul_int8)
GK_OP(copy_rows)
GK_OP(scale_rows)
GK_OP(dropout)
GK_OP(copy_columns)
GK_OP(resize_rows)
GK_OP(causal_conv)
GK_OP(causal_conv_backward)
GK_OP(causal_conv_decode)
GK_OP(delta_rule)
GK_OP(delta_rule_backward)
GK_OP(delta_rule_decode)
GK_OP(route)
GK_OP(route_backward)
GK_OP(combine_rows)
GK_OP(expert_swiglu)
GK_OP(expert_swiglu_backward)
GK_OP(sample)
GK_OP(add_layer_norm)
GK_OP(add_layer_norm_backward)
GK_OP(gelu)
GK_OP(gelu_backward)
#undef GK_OP
#else
#include "norm.h"
#include "rope.h"
#include "pointwise.h"
#include "lora.h"
#include "quantize.h"
#include "int8.h"
#include "reduce.h"
#include "headshard.h"
#include "adamw.h"
#include "attention.h"
#include "attention_decode.h"
#include "attention_backward.h"
#include "attention_window.h"
#include "rows.h"
#include "dropout.h"
#include "columns.h"
#include "conv.h"
#include "deltarule.h"
#include "deltarule_backward.h"
#include "experts.h"
#include "sample.h"
#include "vision.h"
#endif
