package train

import (
	"context"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/fsdp"
)

var dialogues = flag.String("dialogues", "", "MTS-Dialog's CSV file of 3,603 rows, for BenchmarkDealtCompute")

// BenchmarkDealtCompute trains a small model on eight CPU ranks, with the batch that init gives that file.
func BenchmarkDealtCompute(b *testing.B) {
	if *dialogues == "" {
		b.Skip("needs -dialogues; see docs/benchmarks.md")
	}
	w, small := work(b), shape
	small.Vocab = 4096
	small.Hidden = 128
	small.Layers = 4
	small.HeadSize = 64
	small.MLP = 768
	small.MaxPositions = 2048
	noError(b, os.WriteFile(filepath.Join(w.Model, "config.json"), small.JSON(), 0o666))
	w.Data = data.Settings{
		Path: []string{*dialogues}, Format: data.FormatAuto, SequenceLength: 1808, SharePrefixes: true,
		Tokenizer: data.TokenizerTrain, VocabSize: small.Vocab, CacheDir: w.Data.CacheDir,
	}
	w.Data.Template.Prompt = "{{ dialogue }}"
	w.Data.Template.Completion = "{{ section_text }}"
	w.Train.Steps = 10
	w.Train.Batch = 8
	w.Train.MicroBatch = 1
	w.Train.MaxExamplesPerStep = 40
	w.Train.LR = 1e-3
	packed, dealt := busiestCPUSeconds(b, w, false), busiestCPUSeconds(b, w, true)
	b.ReportMetric(packed, "as-packed-cpu-s")
	b.ReportMetric(dealt, "dealt-cpu-s")
	b.ReportMetric(packed/dealt, "speedup")
}

// busiestCPUSeconds sums the CPU time of the slowest rank's micro-batch in each step. The ranks take turns at
// their micro-batches, which have no collective, so the process's CPU time is that of one rank.
func busiestCPUSeconds(b *testing.B, w Work, dealt bool) (sum float64) {
	const ranks = 8
	var turns [ranks]chan struct{}
	for rank := range turns {
		turns[rank] = make(chan struct{}, 1)
	}
	turns[0] <- struct{}{}
	seconds := make([][ranks]float64, w.Train.Steps)
	noError(b, errors.Join(onRanks(w, ranks, fsdp.Sharding{Strategy: string(fsdp.NoShard)}, func(ctx context.Context, _ func(), r *Run) error {
		l, err := newLoop(&Job{Settings: w.Train, Engine: r.Engine, Train: r.Data.Train, HeldOut: r.Data.HeldOut})
		if err != nil {
			return err
		}
		if !dealt {
			l.source.(*datasetSource).dealer = nil
		}
		rank := r.Plan.Rank
		skipTurn := func() {
			<-turns[rank]
			turns[(rank+1)%ranks] <- struct{}{}
		}
		for step := range seconds {
			l.stepper.Phase = func(name string) {
				switch name {
				case "micro-batch":
					skipTurn() // a barrier for rank 0
					<-turns[rank]
					seconds[step][rank] = -processCPUSeconds()
				case "agree":
					seconds[step][rank] += processCPUSeconds()
					turns[(rank+1)%ranks] <- struct{}{}
					skipTurn() // waits for the later ranks
				}
			}
			report, _, err := l.step(ctx, step)
			if err != nil {
				return err
			}
			if rank == 0 && report.Step == report.Steps {
				b.Logf("dealt %v: the last step has %d tokens and the loss %.6f", dealt, report.Tokens, report.Loss)
			}
		}
		return nil
	})...))
	for _, byRank := range seconds {
		sum += slices.Max(byRank[:])
	}
	return sum
}

func processCPUSeconds() float64 {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for invalid arguments
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}
