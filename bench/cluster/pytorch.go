package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/bench/scenario"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
	"github.com/gofsdp/gofsdp/internal/record"
)

// timePyTorch runs one rank of bench/peers/cluster.py as a child process.
func (r *rank) timePyTorch() (s sample, err error) {
	env, err := r.torchEnvironment()
	if err != nil {
		return s, err
	}
	t := r.torchTask()
	t.Out = filepath.Join(record.At(r.start.Dir).EvidenceDir(), fmt.Sprintf("pytorch.rank-%04d.json", r.start.Rank))
	if err := r.runPython(t, env); err != nil {
		return s, err
	}
	var result scenario.Sample
	if err := readJSON(t.Out, &result); err != nil {
		return s, err
	}
	s = sample{
		Transport: "tcp (gloo)", StepSeconds: result.Cases[0].Seconds,
		Setup: fmt.Sprintf("full_shard on %s, FSDP2 %s, eager", t.Device, result.Versions["torch"]),
	}
	if result.Versions["backend"] == "nccl" {
		s.Transport, err = r.ncclTransport()
	}
	return s, err
}

// torchTask describes the workload in the format that the peer scripts read.
func (t *task) torchTask() scenario.Task {
	ranks := t.Scaling.Workers
	adam := t.Train.Optimizer
	warmup := warmupSteps(&t.Config)
	sequences := cmp.Or(t.Train.MicroBatch, t.Train.Batch/ranks)
	kind := backend.CPU
	if t.Scaling.Device == backend.CUDA {
		kind = backend.CUDA
	}
	return scenario.Task{
		Format: scenario.TaskFormat, Device: kind, Start: t.Model,
		Work: scenario.Work{
			Kind: scenario.Steps, Precision: t.Train.Precision, Ranks: ranks, Threads: max(t.Scaling.Threads, 1),
			Sequences: sequences, Length: t.Data.SequenceLength, Warm: warmup, Timed: t.Train.Steps - warmup,
			Cases: []scenario.StepCase{{Name: "cluster", Strategy: "full_shard", MicroBatches: t.Train.Batch / ranks / sequences}},
		},
		Optimizer: scenario.Optimizer{
			LR:          t.Train.LR,
			Beta1:       adam.Beta1,
			Beta2:       adam.Beta2,
			Eps:         adam.Eps,
			WeightDecay: adam.WeightDecay,
			Clip:        t.Train.Clip,
		},
	}
}

// torchEnvironment returns the variables that torchrun would set. It is collective.
func (r *rank) torchEnvironment() ([]string, error) {
	start, host := r.start, r.start.Hosts[r.start.Rank]
	listener, err := net.Listen("tcp", net.JoinHostPort(host, "0")) // finds a free port
	if err != nil {
		return nil, err
	}
	listener.Close()
	ports, err := r.allGather(listener.Addr().(*net.TCPAddr).Port)
	if err != nil {
		return nil, err
	}
	env := append([]string{"GLOO_SOCKET_IFNAME=" + interfaceOf(host)}, os.Environ()...) // a default
	if r.Scaling.Device != backend.CUDA {
		env = append(env, "CUDA_VISIBLE_DEVICES=")
	}
	return append(env, "HF_HUB_OFFLINE=1", "MASTER_ADDR="+start.Hosts[0], fmt.Sprint("MASTER_PORT=", ports[0]),
		fmt.Sprint("RANK=", start.Rank), fmt.Sprint("LOCAL_RANK=", start.LocalRank), fmt.Sprint("WORLD_SIZE=", start.World)), nil
}

// interfaceOf returns the name of the network interface with an IP address, or "".
func interfaceOf(ip string) string {
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		addresses, _ := i.Addrs()
		for _, a := range addresses {
			if strings.HasPrefix(a.String(), ip+"/") {
				return i.Name
			}
		}
	}
	return ""
}

// runPython marks a missing interpreter, package or GPU as a user error.
func (r *rank) runPython(t scenario.Task, env []string) error {
	data, err := json.Marshal(t)
	if err != nil {
		return err
	}
	cmd := exec.Command(r.Python, filepath.Join(peersDir, "cluster.py"), string(data), r.Scaling.Sharding.ReduceDType)
	cmd.Env = env
	if _, err := cmd.StdinPipe(); err != nil { // the script exits when this process does
		return err
	}
	output, err := cmd.CombinedOutput()
	if err == nil {
		return nil
	}
	const fix = "choose the workers' interpreter with --python"
	failure, started := errors.AsType[*exec.ExitError](err)
	if !started {
		return exit.User(fmt.Errorf("%w; %s", err, fix))
	}
	cause, missingModule := thirdparty.PythonError(string(output))
	if failure.ExitCode() == exit.Usage || missingModule {
		return exit.User(fmt.Errorf("%s: %s; %s", r.Python, cause, fix))
	}
	os.Stderr.Write(output)
	return fmt.Errorf("%s: %v: %s", r.Python, err, cause)
}
