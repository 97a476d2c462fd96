package fsdp

// Compression selects the formats in which ranks exchange weights and gradients. An empty format
// is "none".
type Compression struct {
	Weights   string `yaml:"weights" default:"none" enum:"none,int8,int4" help:"All-gather each step's change of the weights in this format, instead of the weights. Needs weights that stay gathered: shard_optimizer, shard_grad_op, keep_gathered or, across nodes only, hybrid_full_shard."`
	Gradients string `yaml:"gradients" default:"none" enum:"none,int8" help:"Reduce gradients in this format instead of reduce_dtype."`
}
