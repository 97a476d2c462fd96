//go:build sim && cgo && linux

package train

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/nccl"
)

// onSimulatedGPUs is onRanks with a simulated GPU for each rank, and NCCL between them.
func onSimulatedGPUs(t *testing.T, w Work, ranks int, sharding fsdp.Sharding, f func(r *Run) error) {
	var config sim.Config
	for range ranks {
		config.Devices = append(config.Devices, sim.L4())
	}
	m, err := sim.Start(config)
	noError(t, err)
	defer m.Close()
	driver, err := cuda.OpenTable(m.Table(), m.BLAS())
	noError(t, err)
	library, err := nccl.OpenTable(m.NCCLTable())
	noError(t, err)
	var exchanged, running sync.WaitGroup
	exchanged.Add(ranks)
	values, errs := make([][]byte, ranks), make([]error, ranks)
	for rank := range ranks {
		dev, err := cuda.New(driver, cuda.Options{Ordinal: rank})
		noError(t, err)
		exchange := func(_ context.Context, value []byte) ([][]byte, error) {
			values[rank] = value
			exchanged.Done()
			exchanged.Wait()
			return values, nil
		}
		closeGroups := func() error { return nil }
		join := func(p *fsdp.Plan) (fsdp.Comms, error) {
			groups, err := library.Connect(t.Context(), p.Mesh.Groups(), rank, nccl.ConnectSettings{
				Run: "test", Deadline: 5 * time.Minute, Device: dev.(nccl.Device), Exchange: exchange,
			})
			if err != nil {
				return fsdp.Comms{}, err
			}
			closeGroups = groups.Close
			return p.Mesh.Comms(groups.Comms), nil
		}
		running.Go(func() {
			r, err := openRun(t.Context(), w, RankEnv{Ranks: ranks, Rank: rank, Sharding: sharding, Join: join}, dev, nil)
			if err == nil {
				err = errors.Join(f(r), r.Close())
			}
			errs[rank] = errors.Join(err, closeGroups(), dev.Close())
		})
	}
	running.Wait()
	noError(t, errors.Join(errs...))
}

func TestEpisodesOnThreeSimulatedGPUsEqualOneCPU(t *testing.T) {
	w := agentWork(t, "qwen3")
	w.Data.SequenceLength, w.Train.LoRA = 96, LoRA{Rank: 4, Base: "full"}
	g := &w.Train.GRPO
	g.Rewards = []string{"answer"}
	g.PromptsPerStep = 1
	g.NumGenerations = 4
	g.MaxCompletionLength = 56
	g.UpdatesPerRollout = 2
	g.Beta = 0.5
	script := func(q decode.Request, turn int) string { return randomCalls(q, 3*turn) } // at most one call
	want, saw := agentSteps(t, w, 1, sharded(fsdp.NoShard), script), make([]seen, 3)
	if want[0].Metrics["tools/call_frequency"]+want[1].Metrics["tools/call_frequency"] == 0 {
		t.Fatal("no episode has a call")
	}
	onSimulatedGPUs(t, w, len(saw), sharded(fsdp.FullShard), func(r *Run) error {
		scriptTurns(r, script)
		_, err := r.Train(t.Context(), &saw[r.Plan.Rank])
		return err
	})
	checkAgentSteps(t, saw[2].steps, want)
}
