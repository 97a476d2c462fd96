package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/bench/local"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/nccl"
)

// task is what the driver sends to the ranks of a rates, shifts or PyTorch part.
type task struct {
	config.Config
	Program, Python string
}

// roleArgs returns the gofsdp arguments that call RunRole.
func roleArgs(role string) []string { return []string{"bench", "cluster-process", role} }

// RunRole runs one of the benchmark's processes on the cluster: the driver, an agent
// or a rank. Unless it returns an error, the process must exit with the code.
func RunRole(ctx context.Context, role string, out io.Writer) (code int, err error) {
	switch role {
	case "driver":
		return 0, runDriver(ctx, out)
	case "rank":
		return runRank(ctx)
	}
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	return launcher.RunAgent(ctx, append([]string{self}, roleArgs("rank")...),
		launcher.Node{Files: nodeFiles, Environment: rankEnvironment}), nil
}

func meshOf(start launcher.Start) fsdp.Mesh {
	return fsdp.Mesh{Across: start.Nodes, Within: start.LocalRanks}
}

func nodeFiles(first launcher.Start) ([]*os.File, error) {
	var t task
	if err := json.Unmarshal(first.Config, &t); err != nil || !isProbe(t.Program) {
		return nil, err
	}
	return backend.NodeFiles(t.Scaling, first, probeGroups(first))
}

func rankEnvironment(start launcher.Start, _ []string) ([]string, error) {
	var t task
	if err := json.Unmarshal(start.Config, &t); err != nil {
		return nil, err
	}
	dir := record.At(start.Dir)
	vars, _ := t.Scaling.NCCL.RankEnvironment(dir.EvidenceDir(), start.Rank, os.Environ())
	if t.Program == pytorchProgram { // it gets the log and the network, but not gofsdp's tuning
		vars = slices.DeleteFunc(vars, func(v string) bool {
			return !strings.HasPrefix(v, "NCCL_DEBUG") && !strings.HasPrefix(v, "NCCL_NET") && !strings.HasPrefix(v, "FI_")
		})
	}
	return vars, dir.MakeEvidence()
}

// rank is one process of a task.
type rank struct {
	task
	client *launcher.Client
	start  launcher.Start
}

func runRank(ctx context.Context) (int, error) {
	return local.ServeRank(ctx, func(client *launcher.Client) error {
		r := &rank{client: client, start: client.Start()}
		if err := json.Unmarshal(r.start.Config, &r.task); err != nil {
			return err
		}
		measure := r.measureRates
		if r.Program == pytorchProgram {
			measure = r.timePyTorch
		}
		s, err := measure()
		if err != nil || r.start.Rank != 0 {
			return err
		}
		data, err := json.Marshal(s)
		if err != nil {
			return err
		}
		return client.Report("sample", string(data))
	})
}

// allGather returns every rank's value, by rank.
func (r *rank) allGather[T any](value T) ([]T, error) {
	data, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	parts, err := r.client.Exchange(r.client.Context(), "bench", data)
	all := make([]T, len(parts))
	for i, part := range parts {
		err = errors.Join(err, json.Unmarshal(part, &all[i]))
	}
	return all, err
}

// ncclTransport returns the transport that the NCCL logs of all ranks show.
func (r *rank) ncclTransport() (string, error) {
	mine, err := nccl.ReadTransport(record.At(r.start.Dir).EvidenceDir(), r.start.Rank)
	if err != nil {
		return "", err
	}
	all, err := r.allGather(mine)
	if err != nil {
		return "", err
	}
	name, err := r.Scaling.NCCL.Verify(all, r.start.Nodes)
	return name, exit.User(err)
}
