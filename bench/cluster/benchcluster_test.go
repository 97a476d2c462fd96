package cluster

import (
	"context"
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/nccl"
)

func TestDefaultWorkloadIsThePublishedOne(t *testing.T) {
	cfg, _, err := Spec{Rounds: 1}.load()
	const want = "qwen2.5-1.5b in bf16, 8 × 128 random tokens per step, 8 ranks as 2x4, steps 4-20 timed"
	if got := describeWorkload(cfg); err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestPyTorchGetsTheSameBatch(t *testing.T) {
	for _, set := range [][]string{{"scaling.num_workers=16"}, {"train.batch=32"}, {"train.batch=64", "train.micro_batch=2"}} {
		cfg, _, err := Spec{Rounds: 1, Set: set}.load()
		if err != nil {
			t.Fatal(err)
		}
		if w := (&task{Config: *cfg}).torchTask().Work; w.Ranks*w.Sequences*w.Cases[0].MicroBatches != cfg.Train.Batch || w.Timed != 17 {
			t.Errorf("%v: PyTorch's work is %+v", set, w)
		}
	}
}

func TestBadSpecIsRejectedBeforeUpload(t *testing.T) {
	for _, set := range []string{"scaling.device=auto", "train.steps=1", "data.path=[a.txt]", "train.batch=9", "scaling.nodes=3", "model=none", "scaling.hardware=cpu"} {
		key, _, _ := strings.Cut(set, "=")
		if _, err := (Spec{Rounds: 1, Set: []string{set}}).files(t.Context()); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("%s: got %v, want an error that names the key", set, err)
		}
	}
}

func TestMissingEFAIsTriedOnceAndIsNoFailure(t *testing.T) {
	attempts := 0
	r := results{Parts: partsFor(config.Scaling{Nodes: 2, Device: "cuda"})}
	err := r.collect(t.Context(), 2, func(_ context.Context, p part) (sample, error) {
		if p.Network != efaNetwork {
			return sample{}, nil
		}
		attempts++
		return sample{}, exit.User(nccl.ErrRequiredNetwork)
	}, io.Discard)
	if err = errors.Join(err, r.err()); err != nil || attempts != 1 {
		t.Errorf("%d attempts, error %v", attempts, err)
	}
}

func TestPartsAlternateAndSurviveFailures(t *testing.T) {
	var order []string
	run := func(_ context.Context, p part) (sample, error) {
		order = append(order, p.Program[:1]+"-"+p.Network)
		round := len(p.Rounds)
		switch p.name() {
		case "rates":
			return sample{}, errors.New("rank 3 was killed")
		case "shifts":
			return sample{ShiftBandwidth: 1e9}, nil
		case "pytorch over efa":
			return sample{}, exit.User(errors.New("no plugin"))
		case "pytorch over tcp":
			return sample{Transport: []string{"tcp", "ib", "tcp"}[round], StepSeconds: []float64{float64(4 + round)}}, nil
		}
		return sample{Transport: p.Network, StepSeconds: [][]float64{{9, 9}, {1, 1}, {1, 3}}[round]}, nil
	}
	var out strings.Builder
	log := &logFilter{out: &out}
	r := results{TokensPerStep: 1000, Parts: partsFor(config.Scaling{Nodes: 2, Device: "cuda"})}
	if err := r.collect(t.Context(), 3, run, log); err != nil {
		t.Fatal(err)
	}
	if want := strings.Fields("r-any s-any g-efa g-tcp p-efa p-tcp g-efa g-tcp p-tcp g-efa g-tcp p-tcp"); !slices.Equal(order, want) {
		t.Errorf("ran %v, want %v", order, want)
	}
	out.Reset()
	log.results.print(&out)
	for _, want := range []string{
		`gofsdp +efa +3 +2.000 +1.000-9.000 +500 `, `pytorch +tcp +2 +5.000 `, `pytorch +ib +1 `,
		`rates: failed: rank 3 was killed`, `pytorch over efa: not run: no plugin`,
	} {
		if !regexp.MustCompile(want).MatchString(out.String()) {
			t.Errorf("no match for %#q in:\n%s", want, &out)
		}
	}
	if log.results.err() == nil {
		t.Error("a failed part must fail the command")
	}
}

func TestFasterChannelSettingIsPrinted(t *testing.T) {
	for withTwo, want := range map[float64]string{
		3.9e9:  "2 GB/s by default, 3.9 GB/s with NCCL_NCHANNELS_PER_NET_PEER=2; that setting wins; pass --env NCCL_NCHANNELS_PER_NET_PEER=2 ",
		2.05e9: "keep the default",
		1e9:    "keep the default",
	} {
		r := results{Parts: []part{
			{Program: ratesProgram, Rounds: []sample{{Profile: &hardware.Profile{InterNodeShift: hardware.Rate{Value: 2e9}}}}},
			{Program: shiftsProgram, Rounds: []sample{{ShiftBandwidth: withTwo}}},
		}}
		var out strings.Builder
		r.print(&out)
		if !strings.Contains(out.String(), want) {
			t.Errorf("want %q in:\n%s", want, &out)
		}
	}
}

func TestShiftsPartNeedsGPUNodesAndDefaultChannels(t *testing.T) {
	for _, s := range []config.Scaling{{Nodes: 1, Device: "cuda"}, {Nodes: 2, Device: "cpu"}} {
		if slices.ContainsFunc(partsFor(s), func(p part) bool { return p.Program == shiftsProgram }) {
			t.Errorf("%d nodes of %s have a shifts part", s.Nodes, s.Device)
		}
	}
	env, err := withTwoNetChannels(map[string]string{"FI_PROVIDER": "efa"})
	if err != nil || env["FI_PROVIDER"] != "efa" || env["NCCL_NCHANNELS_PER_NET_PEER"] != "2" {
		t.Errorf("got %v, %v", env, err)
	}
	if _, err := withTwoNetChannels(env); exit.Code(t.Context(), err) != exit.Usage {
		t.Errorf("with the variable set: got %v, want the part to be skipped", err)
	}
}

func TestContention(t *testing.T) {
	for both, want := range map[float64]float64{2: 0, 3: 0, 4: 0.5, 5: 1, 6: 1} {
		if got := contention(2, 3, both); got != want {
			t.Errorf("2 s and 3 s alone, %g s together: got %g, want %g", both, got, want)
		}
	}
}

func TestTCPRunsAreTuned(t *testing.T) {
	env := overTCP(map[string]string{"FI_PROVIDER": "efa", "NCCL_SOCKET_NTHREADS": "2"})
	if env["FI_PROVIDER"] != "tcp" || env["NCCL_SOCKET_NTHREADS"] != "2" || env["NCCL_NSOCKS_PERTHREAD"] != "4" {
		t.Errorf("got %v", env)
	}
}
