//go:build sim && cgo && linux

package fsdp

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
)

func gpuFlightOptions(ranks int) Options {
	return toTrain(Options{Model: forGPUs("qwen2", true), Type: device.BF16, Seqs: 1, SeqLen: 8, Mesh: Mesh{1, ranks}, Strategy: FullShard})
}

func TestGPUTimingIsLimitedToSampledAndTracedSteps(t *testing.T) {
	o := gpuFlightOptions(1)
	onGPUs(t, 1, sim.Config{}, cuda.Options{Graphs: true}, func(g *gpus) {
		world(t, o, g.setup(t, o.Mesh), func(e *Engine) error {
			const sampled, traced = sampleAfter + 1, sampleAfter + 3
			var total time.Duration
			for step := 1; step <= traced+1; step++ {
				if step == traced {
					e.flight.Trace()
				}
				before, previous := g.machine.Calls(0), total
				if err := trainSteps(e)(step-1, step); err != nil {
					return err
				}
				after := g.machine.Calls(0)
				calls := func(name string) int { return after[name] - before[name] }
				e.flight.SampleNextStep()
				e.flight.ComputeTime() // as after an evaluation, which must not move the sample
				total = e.flight.ComputeTime()
				if step == traced {
					e.flight.Traced()
				}
				timed := step == sampled || step == traced
				if (total > previous) != timed || (calls("cuEventElapsedTime") > 0) != timed {
					t.Errorf("step %d: compute time %v from %d timestamps", step, total-previous, calls("cuEventElapsedTime"))
				}
				if step > 1 && (calls("cuGraphLaunch") == 0) != (step == traced) {
					t.Errorf("step %d launched %d graphs", step, calls("cuGraphLaunch"))
				}
				// One event per launch, and one per Sync.
				if step > sampled && !timed &&
					(calls("cuEventCreate") > 0 || calls("cuEventRecord") > launchCalls(before, after)+calls("cuEventSynchronize")) {
					t.Errorf("step %d created %d events and recorded %d", step, calls("cuEventCreate"), calls("cuEventRecord"))
				}
			}
			return nil
		})
	})
}

// After an abort the GPU drains everything queued behind the hung collective. The recorder must
// still show that collective as running.
func TestGPUFlightRecorderKeepsHungCollectiveAfterAbort(t *testing.T) {
	o := gpuFlightOptions(2)
	inCollective := func(f *Flight) bool {
		return slices.ContainsFunc(f.Streams(), func(s FlightStream) bool {
			return slices.ContainsFunc(s.Ops, func(op FlightOp) bool { return op.State == FlightUnderWay && op.Group == "gather within" })
		})
	}
	reason, aborted := errors.New("rank 1 hangs"), make(chan struct{})
	run := func(e *Engine) error {
		if e.Plan.Rank == 1 {
			<-aborted
			return reason
		}
		go func() {
			defer close(aborted)
			for deadline := time.Now().Add(time.Minute); !inCollective(e.flight) && time.Now().Before(deadline); {
				time.Sleep(time.Millisecond)
			}
			abort(e.comms, reason)
		}()
		err := trainSteps(e)(0, 1)
		if streams := e.flight.Streams(); !inCollective(e.flight) || streams[0].Queued == 0 || !e.flight.Failed() {
			t.Errorf("want a running all-gather and queued compute, got %+v", streams)
		}
		return err
	}
	onGPUs(t, 2, sim.Config{}, cuda.Options{Graphs: true}, func(g *gpus) {
		ground := g.setup(t, o.Mesh)
		var ranks sync.WaitGroup
		for rank := range 2 {
			ranks.Go(func() {
				o := o
				o.Rank = rank
				if err := runRank(o, ground, run); !errors.Is(err, reason) {
					t.Errorf("rank %d: %v", rank, err)
				}
			})
		}
		ranks.Wait()
	})
}
