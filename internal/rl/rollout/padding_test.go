package rollout

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/model"
)

// rowCounter is a device that computes nothing, and sums the rows of the attention operations that are launched.
type rowCounter struct {
	device.Device
	forward, backward int
}

func (c *rowCounter) NewStream(name string) device.Stream {
	return countingStream{c.Device.NewStream(name), c}
}

type countingStream struct {
	device.Stream
	counter *rowCounter
}

func (s countingStream) Launch(op device.Op) {
	switch op := op.(type) {
	case *device.Attention:
		s.counter.forward += op.Seqs * op.SeqLen
	case *device.AttentionBackward:
		s.counter.backward += op.Seqs * op.SeqLen
	}
}

// tinyHybrid has one attention block. It has the value heads of Qwen3.5-4B, on which the engine's choice of rows depends.
var tinyHybrid = model.Config{
	Family: "qwen3_5_text", Vocab: 256, Hidden: 8, Layers: 2, Heads: 1, KVHeads: 1, HeadSize: 8, RotarySize: 4, MLP: 8,
	MaxPositions: 4096, NormEps: 1e-6, RopeTheta: 10000, QKNorm: true, Tied: true, InitStd: 0.02,
	DeltaNet: model.DeltaNet{Pattern: "AD", KeyHeads: 1, ValueHeads: 32, KeySize: 2, ValueSize: 2},
}

// newCountingEngine returns an engine with a GPU's plan for GRPO, and its device.
func newCountingEngine(t testing.TB, s Shape, microBatches int) (*fsdp.Engine, *rowCounter) {
	plan, err := fsdp.NewPlan(fsdp.Options{
		Model: tinyHybrid, Type: device.F32, GPU: true, Train: true, Seqs: s.Seqs, SeqLen: s.SeqLen, MicroBatches: microBatches,
		SharePrefixes: true, VariableBatch: true, Optimizer: fsdp.Optimizer{Beta1: 0.9, Beta2: 0.95, Eps: 1e-8},
	})
	if err != nil {
		t.Fatal(err)
	}
	dev, err := cpu.New(cpu.Options{Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dev.Close() }) // also frees the engine's memory
	counter := &rowCounter{Device: dev}
	e, err := fsdp.NewEngine(plan, counter, fsdp.Comms{})
	if err != nil {
		t.Fatal(err)
	}
	return e, counter
}

// groupLengths describes a sampled group in tokens.
type groupLengths struct {
	Prompt      int
	Completions []int
	Tied        bool
}

// group returns random tokens of these lengths, and the number that are trained, with the prompt counted once.
func (l groupLengths) group(r *rand.Rand) (g Group, tokens int) {
	randomIDs := func(n int) []int32 {
		ids := make([]int32, n)
		for i := range ids {
			ids[i] = r.Int32N(int32(tinyHybrid.Vocab))
		}
		tokens += n
		return ids
	}
	g.Prompt = randomIDs(l.Prompt)
	if l.Tied {
		return g, 0
	}
	for _, n := range l.Completions {
		g.Completions = append(g.Completions, weighted(1, randomIDs(n)...))
	}
	return g, tokens
}

// rowsPerToken returns the busiest rank's rows over the mean rank's tokens, for steps of 32 groups that are drawn
// from pool. The sizes are those of init's job for Qwen3.5-4B on eight GPUs. Data-parallel ranks choose their rows
// independently, so one engine runs the micro-batches of all.
func rowsPerToken(t testing.TB, pool []groupLengths, seqs, steps int) float64 {
	const ranks, prompts, seqLen, maxSequences = 8, 32, 2240, 8
	shape, r := Shape{seqs, seqLen}, rand.New(rand.NewPCG(1, 2))
	e, counter := newCountingEngine(t, shape, maxSequences/seqs)
	rows, tokens := 0, 0
	for range steps {
		var groups []Group
		for range prompts {
			g, n := pool[r.IntN(len(pool))].group(r)
			groups = append(groups, g)
			tokens += n
		}
		busiest := 0
		for _, batches := range dealToRanks(t, shape, ranks, groups) {
			before := counter.forward
			for i, m := range batches {
				if err := e.MicroBatch(m.Batch, 1, i == 0); err != nil {
					t.Fatal(err)
				}
			}
			busiest = max(busiest, counter.forward-before)
		}
		rows += busiest
	}
	if counter.backward != counter.forward {
		t.Errorf("the backward passes have %d rows, and the forward passes %d", counter.backward, counter.forward)
	}
	return float64(rows*ranks) / float64(tokens)
}

func TestBusiestRankComputesLittlePadding(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	pool := make([]groupLengths, 100)
	for i := range pool {
		pool[i] = groupLengths{Prompt: 30 + r.IntN(160), Tied: i%2 == 0}
		for range 8 {
			pool[i].Completions = append(pool[i].Completions, 1+r.IntN(512))
		}
	}
	for _, seqs := range []int{8, 4, 2, 1} {
		if ratio := rowsPerToken(t, pool, seqs, 10); ratio < 1 || ratio > 1.2 {
			t.Errorf("micro_batch=%d: the busiest rank computes %.3f rows per token of the mean rank, want 1 to 1.2", seqs, ratio)
		}
	}
}

var lengthsFile = flag.String("lengths", "", "the file for BenchmarkDealtRows, from bench/finetune/reply_lengths.py")

// BenchmarkDealtRows counts the rows per token for the lengths and ties of real replies.
func BenchmarkDealtRows(b *testing.B) {
	file, err := os.ReadFile(*lengthsFile)
	if err != nil {
		b.Skip("needs -lengths; see bench/measurements.md")
	}
	var pool []groupLengths
	if err := json.Unmarshal(file, &pool); err != nil {
		b.Fatal(err)
	}
	for _, seqs := range []int{1, 2, 4, 8} {
		b.ReportMetric(rowsPerToken(b, pool, seqs, 50), fmt.Sprint("rows/token/micro_batch=", seqs))
	}
}
