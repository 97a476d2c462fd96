package jobtime

import (
	"math"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/model"
)

const diskSecond = 125 << 20 // bytes

// newJob returns a job of 100 steps of 1 s on two nodes, whose sizes are whole seconds of the disk.
func newJob(t *testing.T, settings string) Job {
	j := Job{
		Cluster: true, CPUs: 40, RAM: 160 << 30, Source: Hub, Results: Head,
		WeightBytes: 100 * diskSecond, CheckpointBytes: 30 * diskSecond, ExportBytes: 10 * diskSecond, PeakBytes: 80 * diskSecond,
	}
	b := config.Bind(&j.Config)
	for s := range strings.FieldsSeq("data.path=rows data.sequence_length=64 train.steps=100 train.batch=2 scaling.num_workers=2 scaling.nodes=2 " + settings) {
		b.Set(s)
	}
	if err := b.Check(); err != nil {
		t.Fatal(err)
	}
	j.Model, _ = model.Builtin("tiny")
	j.Hardware = hardware.ForGPU("")
	j.Volume = func() autoplan.Volume { return autoplan.AssumeVolume(j.Config) }
	search, err := j.Search()
	if err == nil {
		j.Chosen, err = search.Best()
	}
	if err != nil {
		t.Fatal(err)
	}
	j.Chosen.Prediction.Step = 1
	return j
}

func TestPhaseTimes(t *testing.T) {
	const auto, never = "run.checkpoint.final=auto", "run.checkpoint.final=never "
	type times = map[string]float64
	for _, c := range []struct {
		name, settings string
		change         func(*Job)
		want           times
	}{
		{
			"head",
			"",
			nil,
			times{
				ColdStart: 480, progress.Download: 100, progress.Training: 100,
				progress.Checkpoints: 30, progress.Export: 10, Upload: 0, Fetch: 52,
			},
		},
		{"download into RAM", "", func(j *Job) { j.InMemory = true }, times{progress.Download: 27}},
		{"no final checkpoint on the head", auto, nil, times{progress.Checkpoints: 0}},
		{"claim", auto, func(j *Job) { j.Results = Claim }, times{progress.Checkpoints: 30, Fetch: 52}},
		{"S3", auto, func(j *Job) { j.Results = S3 }, times{progress.Checkpoints: 2, Upload: 10, Fetch: 52}},
		{"laptop", auto, func(j *Job) {
			j.Cluster = false
			j.Source = Disk
			j.Results = Disk
		}, times{ColdStart: 0, progress.Download: 0, progress.Load: 101, progress.Checkpoints: 30, Fetch: 0}},
		{"weights beyond the RAM", "", func(j *Job) { j.RAM = j.WeightBytes / 2 }, times{progress.Load: 200}},
		{"export on one CPU", "", func(j *Job) { j.CPUs = 1 }, times{progress.Export: 13}},
		{"checkpoints off", "run.checkpoint.every=off", nil, times{progress.Checkpoints: 0}},
		{"hidden save", never + "run.checkpoint.every=50", nil, times{progress.Checkpoints: 0}},
		{"saves slower than their interval", never + "run.checkpoint.every=20", nil, times{progress.Checkpoints: 41}},
		{"no RAM for staging", never + "run.checkpoint.every=50s", func(j *Job) { j.UsedRAM = j.RAM }, times{progress.Checkpoints: 30}},
	} {
		j := newJob(t, c.settings)
		if c.change != nil {
			c.change(&j)
		}
		e := j.Estimate()
		for phase, want := range c.want {
			if got := e.Phase(phase); math.Round(got) != want {
				t.Errorf("%s: %s takes %.1f s, want %v", c.name, phase, got, want)
			}
		}
		if math.Abs(e.Seconds-e.GPUSeconds-e.Phase(Fetch)) > 1e-6 {
			t.Errorf("%s: GPUs are held for %v of %v s, want all but the fetch", c.name, e.GPUSeconds, e.Seconds)
		}
		if want := map[Storage]int64{Head: j.PeakBytes, S3: j.ExportBytes}[j.Results]; e.HeadDisk != want {
			t.Errorf("%s: the head needs %d bytes, want %d", c.name, e.HeadDisk, want)
		}
	}
}

func TestLargeExportBypassesHead(t *testing.T) {
	j := newJob(t, "")
	j.Results = S3
	j.ExportBytes = 1000 * diskSecond
	if e := j.Estimate(); e.HeadDisk != 0 || e.Phase(Upload) != 0 || e.Phase(progress.Export) >= 1000 {
		t.Errorf("the head needs %d bytes, in the phases %+v", e.HeadDisk, e.Phases)
	}
}

func TestKeptWorkersAreHeldDuringFetch(t *testing.T) {
	j := newJob(t, "")
	j.KeepsWorkers = true
	if e := j.Estimate(); e.GPUSeconds != e.Seconds {
		t.Errorf("GPUs are held for %v of %v s", e.GPUSeconds, e.Seconds)
	}
}

func TestTaskTimeScalesWithRowsAndRounds(t *testing.T) {
	seconds := func(settings string) float64 {
		return newJob(t, "data.holdout=0 train.task.path=task "+settings).Estimate().Phase(progress.Evaluation)
	}
	once, sixfold := seconds("train.task.limit=32 train.task.before=false"), seconds("train.task.limit=96")
	if once <= 0 || math.Abs(sixfold/once-6) > 0.01 {
		t.Errorf("one round takes %v s, and two of three times the rows %v s", once, sixfold)
	}
}

// A GRPO run evaluates before and after training, and again only for an export that is rounded and
// that its engine can hold.
func TestGRPOPricesOnlyEvaluationsThatRun(t *testing.T) {
	const (
		grpo = "train.batch=8 train.objective=grpo train.grpo.rewards=answer train.grpo.max_completion_length=16 train.export=bf16 "
		lora = "train.lora.rank=4 "
	)
	for settings, want := range map[string]int{
		"":                              3,
		"train.export=f32":              2,
		lora:                            3,
		lora + "train.lora.merge=false": 2,
		lora + "train.lora.base=nf4":    2,
		lora + "train.lora.merge=false train.eval_every=50 train.export_best=true": 4,
	} {
		j := newJob(t, grpo+settings)
		heldOut := j.Volume().Prompts.HeldOut
		seconds := float64(want) * j.RewardSeconds(j.Chosen.Plan, heldOut)
		if got := j.Estimate().Phase(progress.Evaluation); seconds <= 0 || math.Abs(got/seconds-1) > 1e-9 {
			t.Errorf("%q: evaluation takes %v s, want %v s for %d evaluations of %d prompts", settings, got, seconds, want, heldOut)
		}
	}
}
