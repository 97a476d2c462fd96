package gpucheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/model"
)

// This file times single blocks of large models, on sequences as long as those of real jobs.

// timeBlock times the operations of the model's first block.
func (s Shape) timeBlock(ctx context.Context, c *check) error {
	plan, err := s.blockPlan(c)
	if err != nil {
		return err
	}
	return c.withRoofline(cuda.Options{}, func(g *gpu, l roofline) error {
		_, err := timeOperations(ctx, c, g, l, plan, s.describeBlocks(plan))
		return err
	})
}

// describeBlocks names the work of blockPlan's result.
func (s Shape) describeBlocks(plan *fsdp.Plan) string {
	return fmt.Sprintf("%s of %s on %d tokens", text.Count(plan.Model.Layers, "block"), s.Model, plan.Seqs*plan.SeqLen)
}

// fillRows is the rows of a pass that fills the caches before decoding is timed.
const fillRows = 4096

// decodingOptions returns the options of one block whose caches hold the context and all timed passes.
func (s passShape) decodingOptions(sizes Sizes) (fsdp.Options, error) {
	o, err := s.frozenModel()
	o.Model.Vocab = min(o.Model.Vocab, passVocab)
	o.Decoding = fsdp.Decoding{
		Seqs: s.slots, CacheLen: s.context + sizes.Warm + sizes.Timed, Prefill: min(max(fillRows/s.slots, 1), prefillRows, s.context),
	}
	return o, err
}

// timeDecoding times a decoding pass on full caches, and its attention alone.
func (s passShape) timeDecoding(ctx context.Context, c *check) error {
	o, err := s.decodingOptions(c.Sizes)
	if err != nil {
		return err
	}
	plan, err := fsdp.NewPlan(o)
	if err != nil {
		return err
	}
	workload := fmt.Sprintf("decoding %s of %d tokens", s.describe(o), s.context)
	if err := c.checkFits(plan, workload); err != nil {
		return err
	}
	return c.withRoofline(cuda.Options{Graphs: true}, func(g *gpu, l roofline) error {
		pass := math.Inf(1)
		err := withTrainer(o, g.Device, fsdp.Comms{}, func(t *trainer) error {
			_, err := t.engine.Extend(slices.Repeat([][]int32{make([]int32, s.context)}, s.slots))
			next := slices.Repeat([][]int32{{0}}, s.slots)
			for i := 0; i < c.Warm+c.Timed && err == nil; i++ {
				began := time.Now()
				_, err = t.engine.Extend(next)
				pass = min(pass, time.Since(began).Seconds())
			}
			return cmp.Or(err, ctx.Err())
		})
		if err != nil {
			return err
		}
		contiguous, err := g.timeFullCaches(c, plan, false)
		if err != nil {
			return err
		}
		attention, err := g.timeFullCaches(c, plan, true)
		if err != nil {
			return err
		}
		bound, _ := l.bound(attention.op)
		t := c.table("A pass of "+workload, Column{"pass, with the host's work", Second}, Column{"its attention alone", Second},
			Column{"with contiguous pages", Second}, Column{"attention's bandwidth", Rate}, Column{"fraction of roofline", Share})
		t.Note = "The pages are in random order, except where they are contiguous. Attention is repeated alone on the same caches, so small ones stay in the L2 cache. It does not split a long cache among thread blocks."
		t.add(pass, attention.seconds, contiguous.seconds, float64(attention.op.Cost().Bytes)/attention.seconds, bound/attention.seconds)
		c.addKernelShares(l, workload, []*recordedOp{attention}, max(pass, attention.seconds))
		return nil
	})
}

// timeFullCaches times the attention of a plan's decoding pass, for the last place of each cache.
// The pages are in the order of their caches, unless they are scattered.
func (g *gpu) timeFullCaches(c *check, plan *fsdp.Plan, scattered bool) (_ *recordedOp, err error) {
	defer func() { err = errors.Join(err, g.Release()) }()
	m, d := plan.Model, plan.Decoding
	random := g.randomTensors(&err)
	q, kv := d.Seqs*m.Heads*m.HeadSize, d.Seqs*m.KVHeads*m.HeadSize
	perCache := device.PageCount(d.CacheLen)
	pages, pool := d.Seqs*perCache, kv*perCache*device.PageLen
	op := &device.AttentionDecode{
		Q: random(device.BF16, q), K: random(device.BF16, kv), V: random(device.BF16, kv), Out: random(device.BF16, q),
		KCache: random(device.BF16, pool), VCache: random(device.BF16, pool), Cached: random(device.I32, d.Seqs),
		Pages: random(device.I32, pages), PoolRows: pages * device.PageLen,
		Seqs: d.Seqs, SeqLen: 1, CacheLen: d.CacheLen, Heads: m.Heads, KVHeads: m.KVHeads, HeadSize: m.HeadSize,
		Scale: float32(1 / math.Sqrt(float64(m.HeadSize))),
	}
	if err != nil {
		return nil, err
	}
	g.Stream.Launch(&device.Fill{Dst: op.Cached, N: d.Seqs, Value: float32(d.CacheLen - 1)})
	for entry, page := range rand.New(rand.NewPCG(1, 1)).Perm(pages) {
		if !scattered {
			page = entry
		}
		g.Stream.Launch(&device.Fill{Dst: op.Pages.Slice(int64(entry), 1), N: 1, Value: float32(page * device.PageLen)})
	}
	seconds, err := g.Seconds(op, c.Reading)
	return &recordedOp{op: op, count: 1, seconds: seconds}, err
}

// encoderShape describes a vision encoder that trains with LoRA, in front of one block of its decoder.
type encoderShape struct {
	model               string
	vision              model.Vision // if the model has none
	layers, imageTokens int
}

// options returns the options of a step on one image. keep is the memory for the encoder's activations.
func (s encoderShape) options(keep int64) (fsdp.Options, error) {
	o, err := Shape{Model: s.model, Length: 2 * s.imageTokens}.oneBlock(1)
	if err != nil {
		return o, err
	}
	if s.vision.Layers == 0 {
		src, _ := model.Resolve(s.model) // oneBlock has resolved it
		if s.vision, err = src.Vision(); err != nil {
			return o, err
		}
	}
	s.vision.Layers = s.layers
	s.vision.FullAttention &= 1<<s.layers - 1
	o.GPU = true
	o.Images = fsdp.Images{Vision: s.vision, MaxTokens: s.imageTokens, Train: true, KeepBytes: keep}
	o.Adapter = peft.NewSpec(o.Model, loraRank, 2*loraRank, nil)
	o.Adapter.Modules = append(o.Adapter.Modules, towerAdapters(o)...)
	return o, nil
}

// encoderKeepLimit is more than the activations of any encoderShape need.
const encoderKeepLimit = 4 << 30

// keptBytes returns the memory in which a plan keeps the encoder's activations.
func keptBytes(plan *fsdp.Plan) (bytes int64) {
	for _, row := range plan.Memory() {
		if row.Kind == fsdp.VisionActivations {
			bytes += row.Bytes
		}
	}
	return bytes
}

// timeEncoder times a step that recomputes the encoder's forward pass, and one that keeps its activations.
func timeEncoder(ctx context.Context, c *check) (err error) {
	var plans []*fsdp.Plan
	for _, keep := range []int64{0, encoderKeepLimit} {
		o, err := c.encoder.options(keep)
		if err != nil {
			return err
		}
		plan, err := fsdp.NewPlan(o)
		if err == nil {
			err = c.checkFits(plan, "the vision encoder of "+c.encoder.model)
		}
		if err != nil {
			return err
		}
		plans = append(plans, plan)
	}
	d, err := c.open(cuda.Options{Graphs: true, Urgent: trainingOptions.Urgent})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	title := fmt.Sprintf("A step with LoRA on %s of the vision encoder of %s, for an image of %d tokens",
		text.Count(c.encoder.layers, "block"), c.encoder.model, c.encoder.imageTokens)
	table := c.table(title, Column{"activations", Text}, Column{"kept", Byte}, Column{"mean step", Second}, Column{"ratio", Times})
	table.Note = "Kept activations save a forward pass, but their programs run without CUDA graphs. The step includes one block of the decoder."
	var recomputing float64
	for i, name := range []string{"recomputed", "kept"} {
		seconds, err := c.timeImageSteps(ctx, d, plans[i].Options)
		if err != nil {
			return err
		}
		recomputing = cmp.Or(recomputing, seconds)
		table.add(name, float64(keptBytes(plans[i])), seconds, seconds/recomputing)
	}
	if keptBytes(plans[1]) <= keptBytes(plans[0]) {
		c.fail("the second plan keeps no activations, so both steps do the same work")
	}
	return nil
}

// timeImageSteps returns the mean seconds of a training step after the warm-up.
func (c *check) timeImageSteps(ctx context.Context, d device.Device, o fsdp.Options) (seconds float64, err error) {
	err = withTrainer(o, d, fsdp.Comms{}, func(t *trainer) error {
		t.useOneDocument()
		t.trained = slices.DeleteFunc(t.trained, func(row int) bool { return row < o.Images.MaxTokens }) // an image is no target
		t.engine.SetImages(repeatedImage{imagesOf(t.engine.Plan)})
		if err := t.repeatSteps(ctx, c.Warm); err != nil {
			return err
		}
		began := time.Now()
		err := t.repeatSteps(ctx, c.Timed)
		seconds = time.Since(began).Seconds() / float64(c.Timed)
		return err
	})
	return seconds, err
}

// repeatedImage has patches that take the host much less time than the encoder takes the GPU.
type repeatedImage struct{ randomImages }

func (repeatedImage) Patches(id int32, dst []float32) error {
	const period = 1021
	done := min(period, len(dst))
	fillNormal(dst[:done], uint64(id), 0, 0.5)
	for done < len(dst) {
		done += copy(dst[done:], dst[:done])
	}
	return nil
}
