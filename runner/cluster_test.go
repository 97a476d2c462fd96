package runner

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testjson"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/launcher"
)

// testCluster runs two agents on loopback, each with its own inputs and caches.
type testCluster struct {
	cfg    config.Config
	dirs   [2]string
	shared bool
	out    bytes.Buffer
}

func newTestCluster(t *testing.T, settings ...string) *testCluster {
	settings = append([]string{"scaling.num_workers=4", "scaling.nodes=2"}, settings...)
	return &testCluster{cfg: testConfig(t, "", settings...), dirs: [2]string{newInputs(t), newInputs(t)}}
}

func (c *testCluster) PlaceNodes(_ context.Context, r launcher.Request) (all []launcher.Placement, err error) {
	if !c.shared { // without the marker, agents see somebody else's directory
		if err := os.Remove(filepath.Join(c.cfg.Run.StoragePath, c.cfg.Run.Name, "control.json")); err != nil {
			return nil, err
		}
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	for i, dir := range c.dirs[:r.Nodes] {
		local := launcher.Local{Command: []string{"sh", "-c", `cd "$0" && PATH="$0/bin:$PATH" TMPDIR="$0" exec "$1" agent`, dir, self}, Stderr: os.Stderr}
		p, err := local.Place(r.Environment(i))
		if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	return all, nil
}

func (c *testCluster) train(t *testing.T) (Result, error) {
	defer func() { t.Log(&c.out) }()
	return Train(t.Context(), c.cfg, Options{Placer: c, Stdout: &c.out, Stderr: &c.out})
}

// delayPreparation makes node 1 slow to list its corpus.
func (c *testCluster) delayPreparation(t *testing.T, seconds int) {
	c.cfg.Data.Path = []string{"gosource"}
	for i, dir := range c.dirs {
		writeFile(t, filepath.Join(dir, "bin", "go"), fmt.Sprintf("#!/bin/sh\nsleep %d\npwd\n", i*seconds))
	}
}

func TestClusterMatchesOneMachine(t *testing.T) {
	testtier.Medium(t)
	t.Parallel()
	want, err := Train(t.Context(), testConfig(t, newInputs(t), "scaling.num_workers=4", "scaling.sharding.mesh=2x2"), Options{})
	must(t, err)
	for _, shared := range []bool{false, true} {
		c := newTestCluster(t, "run.trace=1-2")
		c.shared = shared
		got, err := c.train(t)
		must(t, err)
		for _, name := range []string{"model.safetensors", "config.json", "tokenizer.json"} {
			if readFile(t, got.Dir, "model", name) != readFile(t, want.Dir, "model", name) {
				t.Errorf("shared %v: %s differs from the one-machine run", shared, name)
			}
		}
		f := got.Record.Figures
		if got.SharedStorage != shared || f.Loss != want.Record.Figures.Loss || f.Transport != record.Known("tcp") {
			t.Errorf("shared %v: got %v and %+v", shared, got.SharedStorage, f)
		}
		if trace, err := testjson.Read[record.Trace](record.At(got.Dir).TraceFile()); err != nil || len(trace.Ranks) != 4 {
			t.Errorf("shared %v: trace of %d ranks, %v", shared, len(trace.Ranks), err)
		}
		if left, _ := filepath.Glob(filepath.Join(c.dirs[1], "gofsdp-node-*")); len(left) > 0 {
			t.Errorf("scratch directories remain: %v", left)
		}
	}
}

func TestClusterRejectsBadNode(t *testing.T) {
	testtier.Medium(t)
	t.Parallel()
	for want, damage := range map[string]func(*testCluster){
		`^model: the weights differ between node 1 .* and node 0 `: func(c *testCluster) {
			c.cfg.Train.Weights = "load"
			for i, dir := range c.dirs {
				r, err := Train(t.Context(), testConfig(t, dir, fmt.Sprint("train.seed=", i)), Options{})
				must(t, err)
				must(t, os.Rename(filepath.Join(r.Dir, "model", "model.safetensors"), filepath.Join(dir, "model", "model.safetensors")))
			}
		},
		`^model: config.json differs between node 1 `: func(c *testCluster) {
			writeFile(t, filepath.Join(c.dirs[1], "model", "config.json"), strings.Replace(testModel, "{", `{"rope_theta": 7,`, 1))
		},
		`^data.path: the dataset or its tokenizer differs between node 1 `: func(c *testCluster) {
			writeFile(t, filepath.Join(c.dirs[1], "src", "extra.go"), "one more document")
		},
		`^node 1 \(.*\): data.path: .*src`:              func(c *testCluster) { must(t, os.RemoveAll(filepath.Join(c.dirs[1], "src"))) },
		`^node \d .*run.processes.interface: "absent0"`: func(c *testCluster) { c.cfg.Run.Processes.Interface = "absent0" },
	} {
		c := newTestCluster(t)
		damage(c)
		result, err := c.train(t)
		wantError(t, err, exit.Usage, want)
		if r := result.Record; r == nil || r.Outcome.State != record.Failed || mayHaveTrained(r) {
			t.Errorf("a rejected run left the record %+v", r)
		}
	}
}

func TestClusterUploadsFlightRecorders(t *testing.T) {
	testtier.Medium(t)
	t.Parallel()
	result, err := newTestCluster(t, "train.lr=1e30").train(t)
	wantError(t, err, exit.Failure, `^node \d .*rank \d: step 2: `)
	if flights, err := record.At(result.Dir).ReadFlights(); len(flights) != 4 {
		t.Errorf("%d flight recorders, %v", len(flights), err)
	}
}

func TestSlowPreparationOutlastsCollectiveTimeout(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	c := newTestCluster(t, "run.processes.collective_timeout=8s")
	c.delayPreparation(t, 10)
	_, err := c.train(t)
	must(t, err)
}

func TestStalledPreparationNamesPhaseAndNode(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	c := newTestCluster(t, "run.processes.stall_timeout=8s")
	c.delayPreparation(t, 120)
	_, err := c.train(t)
	wantError(t, err, exit.Hung, `^node 1 .*rank 2: the prepare phase made no progress for 8s`)
}
