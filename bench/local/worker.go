package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/nccl"
)

// rankTask is the work that the launcher sends to ranks: Collectives or Steps.
type rankTask struct {
	Collectives *bench.CollectiveSettings `json:"collectives,omitempty"`
	Steps       *bench.StepSettings       `json:"steps,omitempty"`
	Device      string                    `json:"device"` // backend.CPU, CUDA or Sim
	Threads     int                       `json:"threads"`
	ISA         string                    `json:"isa"`
}

// sampleReport is the kind of launcher report that carries a bench.Sample.
const sampleReport = "sample"

// Agent runs a benchmark's node agent and returns the process's exit code.
func Agent(ctx context.Context) (int, error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	return launcher.RunAgent(ctx, []string{self, "bench", "rank"}, launcher.Node{Environment: rankEnvironment, Files: sharedFiles}), nil
}

// sharedFiles creates the shared memory of CPU ranks.
func sharedFiles(first launcher.Start) ([]*os.File, error) {
	var task rankTask
	if err := json.Unmarshal(first.Config, &task); err != nil || task.Device != backend.CPU {
		return nil, err
	}
	meshes, err := bench.ParseMeshes(first.Mesh)
	if err != nil {
		return nil, err
	}
	return backend.NodeFiles(config.Scaling{}, first, meshes.Groups())
}

// rankEnvironment returns the NCCL variables of a GPU rank.
func rankEnvironment(rank launcher.Start, _ []string) ([]string, error) {
	var task rankTask
	if err := json.Unmarshal(rank.Config, &task); err != nil || task.Device == backend.CPU {
		return nil, err
	}
	vars, _ := nccl.Settings{}.RankEnvironment("", rank.Rank, os.Environ())
	return vars, nil
}

// Rank runs one rank of a local benchmark.
func Rank(ctx context.Context) (int, error) { return ServeRank(ctx, runRank) }

// ServeRank joins the run, calls measure and returns the process's exit code; the launcher
// prints the reason. A benchmark has nothing to save, so on a stop request it returns
// without waiting for the measurement, and the caller must exit.
func ServeRank(ctx context.Context, measure func(*launcher.Client) error) (int, error) {
	client, err := launcher.Join()
	if err != nil {
		return 0, err
	}
	done := make(chan error, 1)
	go func() { done <- measure(client) }()
	select {
	case err = <-done:
	case <-client.Stopping():
		err = exit.WithCode(errors.New("interrupted"), exit.Interrupted)
	case <-client.Context().Done():
		err = context.Cause(client.Context())
	}
	if err == nil {
		return 0, client.Done(0, "")
	}
	code := exit.Code(ctx, err)
	client.DoneWithCause(code, exit.Cause(code, err), exit.Plain(err.Error()))
	return code, nil
}

// runRank opens the rank's device, connects to its peers and measures.
func runRank(client *launcher.Client) (err error) {
	start := client.Start()
	var task rankTask
	if err := json.Unmarshal(start.Config, &task); err != nil {
		return err
	}
	meshes, err := bench.ParseMeshes(start.Mesh)
	if err != nil {
		return err
	}
	found, err := backend.Find(task.Device, backend.Slot{Ranks: start.LocalRanks, Ordinal: start.LocalRank})
	if err != nil {
		return err
	}
	if why := found.Describe(start.LocalRank, start.LocalRanks, start.World > 1).Lacks; why != "" {
		return exit.User(errors.New(why))
	}
	on := found.For(task.Device)
	rank, err := on.OpenRank(backend.RankOptions{
		Scaling: config.Scaling{Threads: task.Threads, ISA: task.ISA, BindCores: true},
		Start:   start, Groups: meshes.Groups(), Ordinal: start.LocalRank, Timeout: start.Deadline,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, rank.Close()) }()
	if err := rank.Connect(client.Context(), client); err != nil {
		return err
	}
	dev, err := measurable(on, rank.Device)
	if err != nil {
		return err
	}
	rank.Device = dev // closing it closes the device that it wraps
	if err = task.measure(client, dev, rank.Comms); err != nil {
		rank.Abort(err)
		err = on.Classify(client.Context(), err)
	}
	return err
}

func (t *rankTask) measure(client *launcher.Client, dev device.Device, comms []collective.Comm) error {
	m := &bench.Member{
		Rank: client.Start().Rank, Device: dev, Ends: comms,
		Meet: func(ctx context.Context) error {
			_, err := client.Exchange(ctx, "bench", nil)
			return err
		},
		Report: func(s bench.Sample) error {
			text, err := json.Marshal(s)
			if err != nil {
				return err
			}
			return client.Report(sampleReport, string(text))
		},
		Log: func(format string, args ...any) { fmt.Printf(format+"\n", args...) }, // forwarded by the launcher
	}
	if t.Collectives != nil {
		return t.Collectives.Measure(client.Context(), m)
	}
	return t.Steps.Measure(client.Context(), m)
}
