package fsdp

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/device"
)

// Sharding is the configuration section that controls how training is sharded over ranks. Except
// for ReduceDType and Compress, it affects results only through summation order.
type Sharding struct {
	Mesh                string `yaml:"mesh" default:"" help:"Device mesh as AxB: A groups across nodes, each of B ranks within a node, such as 2x4. Empty uses nodes x ranks per node, or 1 x ranks with strategy: pipeline, where B is the number of stages."`
	Strategy            string `yaml:"strategy" default:"auto" enum:"auto,no_shard,shard_optimizer,shard_grad_op,full_shard,hybrid_shard,hybrid_full_shard,pipeline" help:"Sharding strategy: no_shard is DDP, shard_optimizer ZeRO-1, shard_grad_op ZeRO-2 and full_shard FSDP (ZeRO-3). hybrid_shard (HSDP) shards within a node and replicates across nodes; hybrid_full_shard also shards optimizer state across nodes. pipeline gives each rank whole blocks and sends activations instead of weights, which suits small steps on slow links; it excludes compress, keep_gathered, offloaded parameters and train.offload_activations. auto picks the fastest that fits, along with train.micro_batch, train.recompute (with recompute_blocks, keep_attention_blocks and offload_activations), reshard_after_forward, keep_gathered, reduce_each_micro_batch, prefetch and, on GPUs, offload and mesh, unless those keys are set."`
	BlockPlacement      string `yaml:"block_placement" default:"auto" enum:"auto,cyclic,spread" help:"Which of a pipeline's p stages stores block i. cyclic uses stage i mod p. spread skips a stage now and then, so that all stages share the KV caches of a hybrid model such as Qwen3.5; it needs a frozen base. auto is spread where GRPO or an inference job is predicted to be faster with it."`
	ReshardAfterForward bool   `yaml:"reshard_after_forward" default:"true" help:"Free unsharded weights after the forward pass and all-gather them again for the backward pass."`
	Prefetch            int    `yaml:"prefetch" default:"1" min:"0" help:"Number of FSDP units (a transformer block, the embedding or the head) to all-gather ahead of use. With overlap: full, the forward pass may gather more into idle memory."`
	Offload             string `yaml:"offload" default:"none" enum:"none,optimizer,parameters,all" help:"CPU offload: keep master weights and optimizer state (optimizer), compute weights (parameters) or both (all) in host memory. Only useful on GPUs."`
	ReduceEachMicro     bool   `yaml:"reduce_each_micro_batch" default:"true" help:"Reduce gradients after every micro-batch. false accumulates unsharded gradients and reduces once per step, like PyTorch's no_sync: fewer collectives, more memory."`
	KeepGathered        bool   `yaml:"keep_gathered" default:"false" help:"Keep unsharded weights for the whole step: one all-gather per step instead of up to two per micro-batch, and a full copy of the compute weights on every rank."`
	ReduceDType         string `yaml:"reduce_dtype" resume:"fixed" default:"auto" enum:"f32,bf16,auto" help:"Type in which ranks exchange gradients. bf16 halves that traffic; gradients still accumulate over micro-batches in fp32. auto is train.precision on GPUs and f32 on CPUs; a resumed run keeps what it had."`
	Overlap             string `yaml:"overlap" default:"auto" enum:"auto,full,basic" help:"Communication schedule. full also overlaps the last reductions and the all-gathers after the update with computation, and pipelines the mesh axes, for a few percent more memory. In a pipeline, it sends a micro-batch in two halves. basic only prefetches and reduces per unit. auto is full unless memory is short or basic is predicted to be faster."`
	GenerationGather    string `yaml:"generation_gather" default:"auto" enum:"auto,once,per_token" help:"When generation during training all-gathers sharded or offloaded weights: once per evaluation, into a full copy that shares memory with the activations, or per_token. auto is once if that fits."`

	Compress Compression `yaml:"compress" resume:"fixed" help:"Quantization of what ranks exchange. It changes results slightly, and helps when a step waits for the links."`
}

// AutoStrategy is the Sharding.Strategy that package runner replaces with the fastest
// one. If it is not replaced, Over treats it as the one that needs the least memory:
// full_shard, unless weights are compressed.
const AutoStrategy = "auto"

// ParseMesh parses the format of Mesh.String, such as "2x4".
func ParseMesh(text string) (Mesh, error) {
	across, within, ok := strings.Cut(text, "x")
	a, err1 := strconv.Atoi(across)
	w, err2 := strconv.Atoi(within)
	if !ok || err1 != nil || err2 != nil || a < 1 || w < 1 {
		return Mesh{}, fmt.Errorf("mesh: invalid mesh %q; use the form 2x4", text)
	}
	return Mesh{a, w}, nil
}

// Over sets o's mesh and sharding options from s, for a run with the given number of ranks.
func (s Sharding) Over(ranks int, o *Options) error {
	o.Mesh = Mesh{Within: ranks}
	if s.Mesh != "" {
		m, err := ParseMesh(s.Mesh)
		if err != nil {
			return err
		}
		if m.Size() != ranks {
			return fmt.Errorf("mesh: %s has %d ranks, the run has %d", s.Mesh, m.Size(), ranks)
		}
		o.Mesh = m
	}
	o.Strategy = Strategy(s.Strategy)
	o.SpreadBlocks = s.BlockPlacement == "spread"
	o.KeepWeights = !s.ReshardAfterForward
	o.Prefetch = s.Prefetch
	o.LateReduce = !s.ReduceEachMicro
	o.Offload = Offload(s.Offload)
	o.KeepStepWeights = s.KeepGathered
	o.ReduceType = device.None
	o.Compress = s.Compress
	if s.Strategy == AutoStrategy {
		o.Strategy = o.leanestStrategy()
	}
	if o.Decoding.Seqs > 0 {
		o.Decoding.GatherOnce = s.GenerationGather == "once"
	}
	if s.ReduceDType == "bf16" {
		o.ReduceType = device.BF16
	}
	return cmp.Or(o.CheckPipeline(), o.CheckCompression())
}

// leanestStrategy returns the strategy that needs the least memory and supports o.Compress.
func (o *Options) leanestStrategy() Strategy {
	switch {
	case formatBits[o.Compress.Weights] == 0:
		return FullShard
	case o.Mesh.Along(Across) > 1 && o.Mesh.Along(Within) > 1:
		return HybridFullShard
	}
	return ShardGradOp
}
