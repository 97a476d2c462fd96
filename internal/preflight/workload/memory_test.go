package workload

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// offloadConfig has 35 GiB of optimizer state, so it fits one L4 only by offloading.
const offloadConfig = `
model: qwen2.5-3b
data: {path: [random], sequence_length: 256}
train: {batch: 1, precision: bf16}
scaling: {num_workers: 1, sharding: {strategy: auto}}
`

func TestRenderRequestsMemoryForAutoOffload(t *testing.T) {
	m, err := render(offloadConfig, deploy.Options{})
	if warnings := strings.Join(m.Warnings, "\n"); err != nil || strings.Contains(warnings, "memory") {
		t.Fatalf("got %v and the warnings:\n%s", err, warnings)
	}
	sizes := regexp.MustCompile(`memory: (\d+)Gi`).FindAllSubmatch(m.YAML, -1)
	gib, _ := strconv.ParseInt(string(sizes[len(sizes)-1][1]), 10, 64) // the worker's request

	// The run's own search must fit in that pod, and not in the default one.
	cfg, b := load(offloadConfig)
	p := autoplan.Problem{Config: autoplan.Resolve(*cfg, true, nil), Free: autoplan.Free(*cfg, b.Sources())}
	p.Model, _ = model.Builtin(cfg.Model)
	p.Hardware, _ = hardware.Load(publishedHardware)
	device := backend.ForProfile(p.Hardware)
	for pod, want := range map[int64]bool{gib - 1: true, 40: false} { // Ray takes 1 GiB
		p.Memory = autoplan.Memory{
			GPU: p.Hardware.Memory, GPUOverhead: device.Limits(cfg.Scaling, fsdp.Mesh{Within: 1}).Overhead,
			Host: pod << 30, HostOverhead: device.HostOverhead(cfg.Scaling),
		}
		search, err := p.Search()
		if err != nil {
			t.Fatal(err)
		}
		if c, err := search.Best(); err != nil || c.Fits != want {
			t.Errorf("with %d GiB of RAM: fits is %v (%v), want %v", pod, c.Fits, err, want)
		}
	}
}

func TestPodsHoldTheVisionEncoder(t *testing.T) {
	inProject(t, nil)
	if err := errors.Join(hubmodel.Write("model", 2), hubmodel.AddImageSupport("model")); err != nil {
		t.Fatal(err)
	}
	for _, device := range []string{"cpu", "cuda"} {
		for _, train := range []string{"{}", "{inference: generate}"} {
			memory := func(images string) int64 {
				w, err := Parser(nil)(fmt.Appendf(nil, "model: ./model\ndata: {path: [a], sequence_length: 64, images: {%s}}\ntrain: %s\nscaling: {device: %s}", images, train, device))
				if err != nil {
					t.Fatal(err)
				}
				return w.GPUMemory + w.HostMemory
			}
			if with, without := memory("column: images"), memory(""); with <= without {
				t.Errorf("%s, train: %s: a rank needs %d bytes with images, and %d without", device, train, with, without)
			}
		}
	}
}

func TestRenderChecksMemoryOfHardware(t *testing.T) {
	testtier.Long(t)
	inProject(t, map[string]string{"small.json": `{"base": "g6.12xlarge", "host_memory": 34359738368}`})
	const selector = "node.kubernetes.io/instance-type="
	for _, c := range []struct {
		settings string
		options  deploy.Options
		want     string // part of the only message about memory
	}{
		{"scaling.sharding.offload=optimizer", deploy.Options{}, ""},
		{"scaling.sharding.offload=none", deploy.Options{}, "a GPU of the assumed g6.12xlarge has 22 GiB"},
		{"scaling.sharding.offload=none scaling.hardware=p5.48xlarge", deploy.Options{}, ""},
		{"scaling.hardware=small.json", deploy.Options{}, "of RAM with the offloaded state"},
		{"", deploy.Options{WorkerMemory: "40Gi"}, "raise the worker memory"},
		{"", deploy.Options{WorkerMemory: "40Gi", WorkerNodeSelector: selector + "p5.48xlarge"}, ""},
	} {
		m, err := render(offloadConfig, c.options, strings.Fields(c.settings)...)
		if err != nil {
			m.Warnings = []string{err.Error()}
		}
		got := strings.Join(regexp.MustCompile(`.*(memory|RAM).*`).FindAllString(strings.Join(m.Warnings, "\n"), -1), "\n")
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%q with %+v: got %q, want %q", c.settings, c.options, got, c.want)
		}
	}
}

func TestDeployAndProfilesAgreeOnGPUMemory(t *testing.T) {
	testtier.Long(t)
	for _, name := range hardware.Names() {
		profile, _ := hardware.Load(name)
		if profile.Device != hardware.CUDA {
			continue
		}
		// Another name keeps deploy from taking the size from the workload.
		w := deploy.Workload{
			Config: "{}", Nodes: 1, RanksPerNode: 1, GPU: true, StoragePath: "/runs", HostMemory: 1, Hardware: deploy.Hardware{Name: "other"},
		}
		for excess := range int64(2) {
			w.GPUMemory = profile.Memory + excess
			_, err := deploy.Render(w, deploy.Options{WorkerNodeSelector: "node.kubernetes.io/instance-type=" + name})
			if (err != nil) != (excess > 0) {
				t.Errorf("%s with %d bytes too many: %v", name, excess, err)
			}
		}
	}
}

func TestRenderAcceptsJobThatFitsOnlyAsPipeline(t *testing.T) {
	testtier.Long(t)
	const yaml = `
model: qwen3.5-4b
data: {path: [random], sequence_length: 640}
train: {batch: 8, precision: bf16, recompute: block}
scaling: {num_workers: 8, nodes: 2, hardware: small.json, sharding: {offload: none, reduce_dtype: bf16}}
`
	inProject(t, map[string]string{"small.json": `{"base": "g6.12xlarge", "memory": 15000000000}`})
	for strategy, fits := range map[string]bool{"auto": true, "pipeline": true, "full_shard": false} {
		m, err := render(yaml, deploy.Options{}, "scaling.sharding.strategy="+strategy)
		if warnings := strings.Join(m.Warnings, "\n"); err != nil || strings.Contains(warnings, "GPU memory") == fits {
			t.Errorf("%s: got %v and the warnings:\n%s", strategy, err, warnings)
		}
	}
}

// longConfig fits its GPUs only with offloaded activations, which take 11.8 GiB per rank.
const longConfig = `
model: qwen2.5-7b
data: {path: [random], sequence_length: 65536}
train: {batch: 8, precision: bf16, lora: {rank: 16, targets: [all-linear]}}
scaling: {num_workers: 8, nodes: 2, sharding: {strategy: auto}}
`

func TestRenderRequestsMemoryForOffloadedActivations(t *testing.T) {
	testtier.Long(t)
	options := deploy.Options{WorkerNodeSelector: "node.kubernetes.io/instance-type=g6.12xlarge", WorkerMemory: "60Gi"}
	for settings, want := range map[string]string{
		"": `raise the worker memory to at least 6[5-9]Gi`, // a search fills only 75% of it
		"train.recompute=block train.offload_activations=true": `^<nil>$`,
		"train.recompute=block":                                `the longest data.sequence_length that fits is [45]\d{4}\b`,
	} {
		if _, err := render(longConfig, options, strings.Fields(settings)...); !regexp.MustCompile(want).MatchString(fmt.Sprint(err)) {
			t.Errorf("%q: got %v, want %s", settings, err, want)
		}
	}

	inProject(t, map[string]string{"large.json": `{"base": "p5.48xlarge", "gpus_per_node": 4}`})
	// These inputs take 4 × 78.75 GiB, which is above the default request.
	m, err := render(longConfig, deploy.Options{}, "model=qwen2.5-32b", "data.sequence_length=131072", "scaling.hardware=large.json",
		"train.recompute=block", "train.offload_activations=true")
	if err != nil || !regexp.MustCompile(`memory: 3(1[6-9]|2\d)Gi`).Match(m.YAML) {
		t.Errorf("got %v and the requests %s", err, regexp.MustCompile(`memory: \d+Gi`).FindAll(m.YAML, -1))
	}
}

func TestRenderEstimatesNCCLWithThePodsVariables(t *testing.T) {
	testtier.Long(t)
	inProject(t, nil)
	t.Setenv("NCCL_MAX_NCHANNELS", "8") // of the client
	const job = `{model: qwen2.5-7b, data: {path: [random], sequence_length: 4608},
train: {steps: 1, batch: 16, precision: bf16, micro_batch: 1, recompute: none, offload_activations: false},
scaling: {num_workers: 8, hardware: p4d.24xlarge, sharding: {strategy: full_shard, offload: none}}}`
	o := deploy.Options{WorkerNodeSelector: "node.kubernetes.io/instance-type=p4d.24xlarge"}
	if _, err := render(job, o); err == nil || !strings.Contains(err.Error(), "GPU memory") {
		t.Errorf("with the client's variable: got %v, want a lack of GPU memory", err)
	}
	o.Env = []string{"NCCL_MAX_NCHANNELS=8"}
	m, err := render(job, o)
	if err != nil {
		t.Fatalf("with the pods' variable: %v", err)
	}
	cfg, b := load(job)
	if w, err := ForManifest(m.YAML, cfg, b); err != nil || w.GPUMemory > w.Hardware.GPUMemory {
		t.Errorf("under its manifest, the job needs %d of %d bytes (%v)", w.GPUMemory, w.Hardware.GPUMemory, err)
	}
	for manifest, fits := range map[string]bool{string(m.YAML): true, strings.ReplaceAll(string(m.YAML), "NCCL_MAX_NCHANNELS", "OTHER"): false} {
		report := deploy.Lint([]byte(manifest), deploy.LintOptions{ParseConfig: Parser([]byte(manifest))})
		if (report.Errors() == 0) != fits {
			t.Errorf("the job fits: %t, but lint says:\n%s", fits, report.Text("job"))
		}
	}
}
