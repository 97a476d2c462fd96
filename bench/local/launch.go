package local

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"time"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/launcher"
)

// rankTimeout only has to catch hangs, so it is generous.
const rankTimeout = 2 * time.Minute

// Collectives benchmarks collectives by size.
func (m *Machine) Collectives(ctx context.Context, s bench.CollectiveSettings) (*bench.Results, error) {
	s.Threads = m.Threads
	info, err := m.check(s.Check)
	if err != nil {
		return nil, exit.User(err)
	}
	r := bench.NewResults(s.Short)
	r.Device = bench.DeviceOf(info)
	samples, err := m.launch(ctx, s.Meshes, rankTask{Collectives: &s})
	if err != nil {
		return nil, err
	}
	r.Collectives, err = s.Results(samples)
	return r, err
}

// Steps benchmarks training steps. short marks the results as a smoke test.
func (m *Machine) Steps(ctx context.Context, s bench.StepSettings, short bool) (*bench.Results, error) {
	s.Threads = m.Threads
	info, err := m.check(s.Check)
	if err != nil {
		return nil, exit.User(err)
	}
	r := bench.NewResults(short)
	r.Device = bench.DeviceOf(info)
	samples, err := m.launch(ctx, s.Meshes(), rankTask{Steps: &s})
	if err != nil {
		return nil, err
	}
	r.Ranks, err = s.Results(samples)
	return r, err
}

// check returns each rank's device, or why a multi-rank benchmark cannot run on it.
func (m *Machine) check(fits func(device.Info) error) (device.Info, error) {
	if m.GPUs == nil && !backend.SharesMemory("shared") {
		return device.Info{}, errors.New("multi-rank benchmarks use shared memory, which requires Linux")
	}
	info, err := m.info()
	if err != nil {
		return info, err
	}
	return info, fits(info)
}

// launch runs the task on local rank processes and returns each rank's samples.
func (m *Machine) launch(ctx context.Context, meshes bench.Meshes, task rankTask) (reported [][]bench.Sample, err error) {
	task.Device, task.Threads, task.ISA = m.Kind, m.Threads, m.ISA
	text, err := json.Marshal(task)
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "gofsdp-bench-")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	reported = make([][]bench.Sample, meshes.World())
	var decodeErr error
	outcome, err := launcher.Run(ctx, launcher.Job{
		Deadline: rankTimeout, StartWithin: rankTimeout,
		Run: "bench", Nodes: 1, Ranks: meshes.World(), Mesh: meshes.String(), Config: text, Dir: dir,
		Placer: launcher.Local{Command: []string{self, "bench", "agent"}, Stderr: m.Log}, Stdout: m.Log, Stderr: m.Log,
		OnReport: func(rank int, kind, text string) {
			var s bench.Sample
			if kind != sampleReport {
				return
			}
			decodeErr = errors.Join(decodeErr, json.Unmarshal([]byte(text), &s))
			reported[rank] = append(reported[rank], s)
		},
	})
	if err == nil && outcome.Code != 0 {
		err = exit.New(outcome.Code, outcome.Cause, outcome.Reason)
	}
	return reported, errors.Join(err, decodeErr)
}
