package inference

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
)

// These benchmarks compare an int8 base with fp32 on a pretrained model: SmolLM2-135M in the directory
// GOFSDP_MODELS, or the model GOFSDP_MODEL. -cpu sets the threads. Run them with make bench-int8.

// openBoth loads the model in fp32 and in int8, with plans of the same shape.
func openBoth(b *testing.B, shape func(o *fsdp.Options)) (both [2]*loadedModel) {
	if os.Getenv("GOFSDP_MODEL")+os.Getenv("GOFSDP_MODELS") == "" {
		b.Skip("needs SmolLM2: run make bench-int8")
	}
	shapePass := func(o *fsdp.Options, _ *passInput, _ *autoplan.Demand) error { shape(o); return nil }
	for i := range both {
		dev, err := cpu.New(cpu.Options{Threads: runtime.GOMAXPROCS(0)})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { dev.Close() })
		m := Model{
			Name:      cmp.Or(os.Getenv("GOFSDP_MODEL"), filepath.Join(os.Getenv("GOFSDP_MODELS"), "smollm2")),
			Precision: "f32",
			Device:    dev,
			Int8:      i == 1,
		}
		if both[i], err = m.open(shapePass); err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { both[i].Close() })
	}
	return both
}

// withAdapters makes o a plan of LoRA, whose LM head is not quantized.
func withAdapters(o *fsdp.Options) {
	o.FrozenWeights, o.Adapter = false, peft.NewSpec(o.Model, 16, 32, nil)
}

func extendOrFail(b *testing.B, m *loadedModel, tokens [][]int32) []float32 {
	logits, err := m.Engine.Extend(tokens)
	if err != nil {
		b.Fatal(err)
	}
	return logits
}

// logSoftmax returns the log-probabilities of a row of logits.
func logSoftmax(logits []float32) []float64 {
	top := float64(slices.Max(logits))
	sum := 0.0
	logs := make([]float64, len(logits))
	for _, x := range logits {
		sum += math.Exp(float64(x) - top)
	}
	for i, shift := 0, top+math.Log(sum); i < len(logs); i++ {
		logs[i] = float64(logits[i]) - shift
	}
	return logs
}

// BenchmarkInt8KL reports the KL divergence from fp32 in nats per token, on text that the fp32 model samples
// at temperature 1. The first position, whose activations are huge, is reported by itself.
func BenchmarkInt8KL(b *testing.B) {
	const length = 128
	openings := []string{"Once", "The", "In", "def", "Dear", "Why", "Scientists", "First"}
	for name, shape := range map[string]func(*fsdp.Options){"training": withAdapters, "inference": func(*fsdp.Options) {}} {
		b.Run(name, func(b *testing.B) {
			both := openBoth(b, func(o *fsdp.Options) {
				o.Decoding = fsdp.Decoding{Seqs: len(openings), CacheLen: length, Prefill: 1}
				shape(o)
			})
			var divergence [length]float64 // by position
			rng, vocab := rand.New(rand.NewPCG(1, 1)), both[0].Engine.Plan.Model.Vocab
			for b.Loop() {
				var tokens [][]int32
				for _, word := range openings {
					tokens = append(tokens, both[0].Tokenizer.Encode(nil, word)[:1])
				}
				both[0].Engine.Forget()
				both[1].Engine.Forget()
				for position := range length {
					exact, quantized := extendOrFail(b, both[0], tokens), extendOrFail(b, both[1], tokens)
					for s := range tokens {
						q, left := logSoftmax(quantized[s*vocab:][:vocab]), rng.Float64()
						for id, logP := range logSoftmax(exact[s*vocab:][:vocab]) {
							if left >= 0 {
								tokens[s][0] = int32(id)
							}
							left -= math.Exp(logP)
							divergence[position] += math.Exp(logP) * (logP - q[id]) / float64(len(tokens))
						}
					}
				}
			}
			var later float64
			for _, x := range divergence[1:] {
				later += x
			}
			b.ReportMetric(later/(length-1)/float64(b.N), "KL")
			b.ReportMetric(divergence[0]/float64(b.N), "KL-first")
		})
	}
}

// compareSpeed runs work on both models in turns. It reports the median ratio of fp32's time to int8's, by the
// clock and in CPU time, which other processes disturb less.
func compareSpeed(b *testing.B, both [2]*loadedModel, work func(*loadedModel)) {
	cpuSeconds := func() float64 {
		var usage syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
			b.Fatal(err)
		}
		return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
	}
	measure := func(m *loadedModel) (wall, onCPU float64) {
		start, used := time.Now(), cpuSeconds()
		work(m)
		return time.Since(start).Seconds(), cpuSeconds() - used
	}
	work(both[0]) // pages in the memory
	work(both[1])
	metrics := map[string][]float64{}
	for b.Loop() {
		exactWall, exactCPU := measure(both[0])
		wall, onCPU := measure(both[1])
		for name, x := range map[string]float64{
			"speedup":     exactWall / wall,
			"cpu-speedup": exactCPU / onCPU,
			"f32-cpu-s":   exactCPU,
			"int8-cpu-s":  onCPU,
		} {
			metrics[name] = append(metrics[name], x)
		}
	}
	for name, xs := range metrics {
		slices.Sort(xs)
		b.ReportMetric(xs[len(xs)/2], name)
	}
	b.ReportMetric(float64(both[1].Engine.Plan.Bytes())/float64(both[0].Engine.Plan.Bytes()), "memory-ratio")
}

// BenchmarkInt8Decoding times 8 tokens for each sequence, after prompts of 128 tokens.
func BenchmarkInt8Decoding(b *testing.B) {
	const prompt, steps, maxRounds = 128, 8, 16
	for _, batch := range []int{1, 8, 32} {
		b.Run(fmt.Sprint("batch=", batch), func(b *testing.B) {
			both := openBoth(b, func(o *fsdp.Options) {
				o.Decoding = fsdp.Decoding{Seqs: batch, CacheLen: prompt + steps*maxRounds, Prefill: 16}
			})
			tokens := func(n int) [][]int32 { return slices.Repeat([][]int32{slices.Repeat([]int32{1000}, n)}, batch) }
			rounds := map[*loadedModel]int{}
			compareSpeed(b, both, func(m *loadedModel) {
				if rounds[m]%maxRounds == 0 { // in the warmup, and then so rarely that the median ignores it
					m.Engine.Forget()
					extendOrFail(b, m, tokens(prompt))
				}
				rounds[m]++
				for range steps {
					extendOrFail(b, m, tokens(1))
				}
			})
		})
	}
}
