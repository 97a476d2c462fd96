package cluster

import (
	_ "embed"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
)

//go:embed workload.yaml
var publishedWorkload []byte

// Spec describes a benchmark. The client uploads it for the driver.
type Spec struct {
	Set    []string // KEY=VALUE overrides of the published workload
	Rounds int
	Python string // the workers' interpreter
}

// Paths in the Ray jobs' working directory.
const (
	specFile = "spec.json"
	modelDir = "model" // holds only config.json
	peersDir = "peers"
)

// load returns the workload's configuration with further overrides.
func (s Spec) load(overrides ...string) (*config.Config, *config.Binding, error) {
	cfg := &config.Config{}
	b := config.Bind(cfg)
	b.Load("the built-in workload", publishedWorkload)
	for _, assignment := range s.Set {
		b.Set(assignment)
	}
	setsProfile := cfg.Scaling.Hardware != ""
	if b.Sources()["train.batch"] == (config.Source{}) {
		overrides = append(overrides, fmt.Sprint("train.batch=", cfg.Scaling.Workers))
	}
	for _, assignment := range overrides {
		b.SetBy("bench cluster", assignment)
	}
	err := b.Check()
	*cfg = autoplan.Resolve(*cfg, cfg.Scaling.Device != backend.CPU, nil)
	switch {
	case err != nil:
	case s.Rounds < 1:
		err = errors.New("--rounds must be at least 1")
	case cfg.Scaling.Workers < 2:
		err = errors.New("--ranks must be at least 2; gofsdp bench measures a single device")
	case cfg.Scaling.Device == backend.Auto:
		err = errors.New("scaling.device: bench cluster needs cuda, cpu or sim, so that all parts use the same device")
	case setsProfile:
		err = errors.New("scaling.hardware: bench cluster measures its own profile; remove this setting")
	case cfg.Train.Steps < 2:
		err = errors.New("train.steps: bench cluster needs at least 2 steps, because the first is not timed")
	case !cfg.Data.Random():
		err = errors.New("data.path: bench cluster trains on random tokens; use gofsdp submit for a dataset")
	default:
		err = cfg.Train.CheckBatch(cfg.Scaling.Workers)
	}
	return cfg, b, err
}

// warmupSteps is the number of untimed steps: three, as in the published benchmark.
func warmupSteps(cfg *config.Config) int { return min(3, cfg.Train.Steps-1) }

func describeWorkload(cfg *config.Config) string {
	return fmt.Sprintf("%s in %s, %d × %d random tokens per step, %d ranks as %dx%d, steps %d-%d timed",
		cfg.Model, cfg.Train.Precision, cfg.Train.Batch, cfg.Data.SequenceLength,
		cfg.Scaling.Workers, cfg.Scaling.Nodes, cfg.Scaling.Workers/cfg.Scaling.Nodes, warmupSteps(cfg)+1, cfg.Train.Steps)
}
