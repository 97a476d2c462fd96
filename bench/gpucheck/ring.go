package gpucheck

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/model"
)

// ringModel is a small Qwen3.5 with experts and untied tables. It has the published head sizes, which select the kernels.
const ringModel = `{
	"model_type": "qwen3_5_moe_text", "tie_word_embeddings": false, "vocab_size": 512, "hidden_size": 64, "max_position_embeddings": 512,
	"num_hidden_layers": 4, "layer_types": ["linear_attention", "linear_attention", "linear_attention", "full_attention"],
	"num_attention_heads": 2, "num_key_value_heads": 1, "head_dim": 256, "attn_output_gate": true,
	"linear_conv_kernel_dim": 4, "linear_num_key_heads": 1, "linear_num_value_heads": 2, "linear_key_head_dim": 128, "linear_value_head_dim": 128,
	"num_experts": 4, "num_experts_per_tok": 2, "moe_intermediate_size": 32, "shared_expert_intermediate_size": 32,
	"rope_parameters": {"rope_type": "default", "rope_theta": 10000000, "partial_rotary_factor": 0.25}
}`

// ringMesh has four GPUs, so that a rank's two neighbors differ.
var ringMesh = fsdp.Mesh{Across: 1, Within: 4}

const ringReplyTokens = 4

// ringOptions returns the options of one rank that has the whole ring's batch.
func ringOptions(s Shape) (fsdp.Options, error) {
	m, err := model.ParseConfig([]byte(ringModel), "the ring's model")
	if err != nil {
		return fsdp.Options{}, err
	}
	o := s.options(m, ringMesh.Size())
	o.GPU = true
	o.Eval = true
	o.SkipPadding = true
	o.SharePrefixes = true
	o.Adapter = peft.NewSpec(m, 8, 16, nil)
	o.Images = imagesWithin(checkVision, s.Length/3)
	o.Images.Vision.Deepstack, o.Images.Vision.RopeSections = 0, [3]int{11, 11, 10}
	o.Decoding = fsdp.Decoding{Seqs: 1, CacheLen: s.Length, Prefill: s.Length / 3}
	return o, nil
}

// ringRun is what one rank, or all together, computed.
type ringRun struct {
	steps           []stepResult
	heldOut, logits []float64
	reply           []int32
}

// ring trains, evaluates and generates on a pipeline of four GPUs, and compares that with the CPU.
func ring(ctx context.Context, c *check) (err error) {
	ranks := ringMesh.Size()
	if n, _ := c.multipleGPUs(); n < ranks {
		return notRun("needs %d GPUs; this machine has %s available", ranks, text.Count(n, "GPU"))
	}
	library, libraryErr := c.NCCL()
	whole, err := ringOptions(c.Engine)
	if err = errors.Join(err, libraryErr); err != nil {
		return err
	}
	runs, barrier := make([]ringRun, ranks), newRendezvous(ranks)
	err = c.withRanks(ctx, library, ranks, ringMesh.Groups(), func(ctx context.Context, rank int, g *gpu, comms []collective.Comm) error {
		o := whole
		o.Mesh = ringMesh
		o.Strategy = fsdp.Pipeline
		o.Rank = rank
		o.Seqs = 1
		o.Prefetch = 1
		o.Overlap = true
		return withTrainer(o, g.Device, ringMesh.Comms(comms), func(t *trainer) error {
			if err := runs[rank].run(t, nil); err != nil {
				return err
			}
			_, err := barrier.exchange(rank)(ctx, nil) // freeing memory can block a peer's collective
			return err
		})
	})
	if err != nil {
		return err
	}
	got, want := runs[0], ringRun{}
	for _, r := range runs[1:] {
		got.heldOut = append(got.heldOut, r.heldOut...)
		got.logits = append(got.logits, r.logits...)
		got.reply = append(got.reply, r.reply...)
	}
	cpu, err := c.CPU()
	if err != nil {
		return err
	}
	if err = withTrainer(whole, cpu, fsdp.Comms{}, func(t *trainer) error { return want.run(t, got.reply) }); err == nil {
		c.compareRing(got, want)
	}
	return errors.Join(err, cpu.Close())
}

func withTrainer(o fsdp.Options, d device.Device, comms fsdp.Comms, use func(*trainer) error) error {
	plan, err := fsdp.NewPlan(o)
	if err != nil {
		return err
	}
	t, err := newTrainer(plan, d, comms)
	if err != nil {
		return err
	}
	return errors.Join(use(t), t.engine.Close())
}

// run trains, evaluates a new batch, and replies greedily to its prefixes. The reference follows the GPUs'
// tokens, since rounding may decide between two that nearly tie.
func (r *ringRun) run(t *trainer, follow []int32) error {
	for range caseSteps {
		s, err := t.step()
		r.steps = append(r.steps, s)
		if err != nil {
			return err
		}
	}
	batch := t.nextBatch(0, 0)
	if err := t.engine.Evaluate(batch); err != nil {
		return err
	}
	r.heldOut = t.tokenLosses()
	next := func(_ int, logits []float32) (token int32, more bool) {
		for _, x := range logits {
			r.logits = append(r.logits, float64(x))
		}
		token = int32(max(slices.Index(logits, slices.Max(logits)), 0))
		if follow != nil {
			token = follow[len(r.reply)]
		}
		r.reply = append(r.reply, token)
		return token, len(r.reply)%ringReplyTokens != 0
	}
	for sequence := range slices.Chunk(batch.IDs, t.engine.Plan.SeqLen) {
		if err := t.engine.Generate([][]int32{sequence[:len(sequence)/3+1]}, next, func() bool { return true }); err != nil {
			return err
		}
	}
	return nil
}

func (c *check) compareRing(got, want ringRun) {
	var loss, norm float64
	for i, s := range want.steps {
		loss, norm = max(loss, relative(got.steps[i].loss, s.loss)), max(norm, relative(got.steps[i].norm, s.norm))
	}
	t := c.table(fmt.Sprintf("Qwen3.5 with experts, LoRA and an image on a ring of %d GPUs: difference from the CPU", ringMesh.Size()),
		Column{"quantity", Text}, Column{"difference", Error}, Column{"tolerance", Error})
	compare := func(name string, difference, tolerance float64) {
		t.add(name, difference, tolerance)
		if !(difference <= tolerance) {
			c.fail("%s: the difference from the CPU is %.2g", name, difference)
		}
	}
	compare("mean loss", loss, lossTolerance)
	compare("gradient norm", norm, normTolerance)
	compare("held-out per-token losses", normalizedRMS(got.heldOut, want.heldOut), tokenTolerance)
	compare("logits of greedy replies", normalizedRMS(got.logits, want.logits), tokenTolerance)
}
