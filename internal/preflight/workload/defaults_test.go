package workload

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const (
	instanceLabel = "node.kubernetes.io/instance-type="
	// portableConfig has a model of unknown shape, which saves planning.
	portableConfig = "model: owner/model\ndata: {path: [random]}\ntrain: {batch: 48}\nscaling: {nccl: {require: auto}}"
)

// workerSize returns a manifest's worker pods, and the GPUs, CPUs, memory and EFA adapters of each.
func workerSize(m deploy.Manifest) string {
	_, workers, _ := strings.Cut(string(m.YAML), "workerGroupSpecs:")
	var values []string
	for _, key := range []string{"replicas", "nvidia.com/gpu", "cpu", "memory", "vpc.amazonaws.com/efa"} {
		values = append(values, "0")
		if match := regexp.MustCompile(` ` + key + `: "?(\w+)`).FindStringSubmatch(workers); match != nil {
			values[len(values)-1] = match[1]
		}
	}
	return strings.Join(values, " ")
}

func TestInstanceTypeSizesWorkers(t *testing.T) {
	testtier.Long(t)
	for _, c := range []struct{ instance, settings, want string }{
		{"g6.12xlarge", "", "2 4 40 160Gi 1"},
		{"g6.12xlarge", "scaling.num_workers=1", "1 1 10 40Gi 0"},
		{"g6.xlarge", "", "1 1 3 12Gi 0"},
		{"g5.2xlarge", "scaling.num_workers=2", "2 1 6 26Gi 0"},
		{"g5.8xlarge", "scaling.num_workers=2", "2 1 26 106Gi 1"},
		{"g6e.24xlarge", "", "2 4 80 640Gi 2"},
		{"p4d.24xlarge", "", "1 8 80 960Gi 0"},
		{"p4d.24xlarge", "scaling.num_workers=16", "2 8 80 960Gi 4"},
		{"p5.48xlarge", "scaling.num_workers=16", "2 8 160 1706Gi 32"},
		{"p5e.48xlarge", "scaling.num_workers=16", "2 8 160 1706Gi 32"},
		{"p5en.48xlarge", "scaling.num_workers=16", "2 8 160 1706Gi 16"},
		{"p6-b200.48xlarge", "scaling.num_workers=16", "2 8 160 1706Gi 8"},
		{"p5.48xlarge", "scaling.num_workers=8 scaling.nodes=2", "2 4 80 853Gi 16"},
		{"p5.48xlarge", "scaling.device=cpu", "2 0 40 160Gi 0"},
		// This sharding needs two pods.
		{"p5.48xlarge", "train.precision=bf16 scaling.sharding.strategy=hybrid_full_shard scaling.sharding.compress.weights=int8", "2 4 80 853Gi 16"},
	} {
		inProject(t, map[string]string{"rates.json": fmt.Sprintf(`{"base": %q, "bf16_flops": 1e13}`, c.instance)})
		for setting, o := range map[string]deploy.Options{
			"scaling.hardware=" + c.instance: {},
			"scaling.hardware=rates.json":    {},
			"":                               {WorkerNodeSelector: instanceLabel + c.instance},
		} {
			settings := strings.Fields(c.settings + " " + setting)
			m, err := render(portableConfig, o, settings...)
			if got := workerSize(m); err != nil || got != c.want {
				t.Errorf("%s with %q: got %q, %v; want %q", c.instance, settings, got, err, c.want)
			}
			cfg, b := load(portableConfig)
			for _, s := range settings {
				b.SetBy("test", s)
			}
			w, err := ForManifest(m.YAML, cfg, b)
			if report := deploy.Lint(m.YAML, deploy.LintOptions{Workload: &w}); err != nil || report.Errors() > 0 {
				t.Errorf("%s with %q: lint against the config: %v %v", c.instance, settings, err, report.Findings)
			}
		}
	}
}

func TestDefaultWorkersFitEveryInstanceType(t *testing.T) {
	testtier.Long(t)
	for _, name := range hardware.Names() {
		if name == hardware.CPU {
			continue
		}
		m, err := render(portableConfig, deploy.Options{}, "scaling.hardware="+name, "scaling.num_workers=16")
		if err != nil || strings.Contains(fmt.Sprint(m.Warnings), "larger instance type") {
			t.Errorf("%s: %v %q", name, err, m.Warnings)
		}
		if !regexp.MustCompile(`(?s)preferredDuring.*operator: In\s+values:\s+- ` + name + `\n.*NotIn.*g4dn.12xlarge`).Match(m.YAML) {
			t.Errorf("%s: the workers do not prefer it, or accept T4s", name)
		}
	}
}

func TestInstanceTypeMismatches(t *testing.T) {
	for _, c := range []struct {
		instance, settings string
		options            deploy.Options
		want               string
	}{
		{"g6.xlarge", "scaling.num_workers=4 scaling.nodes=1", deploy.Options{}, `^error: .*4 GPUs, but g6.xlarge has 1`},
		{"", "scaling.hardware=g6.12xlarge scaling.num_workers=8 scaling.nodes=1", deploy.Options{}, `(?s)^warning: .*8 GPUs, but g6.12xlarge has 4:\n  - use fewer ranks per node\n  - or choose a larger`},
		{"g6.xlarge", "", deploy.Options{WorkerCPU: "10"}, `^error: .*10 CPUs, but g6.xlarge has 4`},
		{"g6.xlarge", "", deploy.Options{WorkerMemory: "15Gi"}, `(?s)^warning: .*only about 88% of the 16 GiB`},
		{"g6.xlarge", "", deploy.Options{WorkerMemory: "40Gi"}, `^error: .*40 GiB of memory`},
		{"g6.xlarge", "scaling.num_workers=2", deploy.Options{}, `(?s)^warning: .*falls back to TCP.*which g6.xlarge lacks`},
		{"g6.xlarge", "scaling.num_workers=2 scaling.nccl.require=efa", deploy.Options{}, `^error: .*which g6.xlarge lacks`},
		{"p4d.24xlarge", "scaling.num_workers=16", deploy.Options{EFA: new(32)}, `^error: .*32 EFA adapters, but p4d.24xlarge has 4`},
		{"p5.48xlarge", "scaling.num_workers=16", deploy.Options{EFA: new(1)}, `(?s)^warning: .*1 of the 32 EFA adapters`},
		{"p5.48xlarge", "scaling.hardware=g6.12xlarge", deploy.Options{}, `(?s)^warning: .*set scaling.hardware to p5.48xlarge`},
		{"p6.48xlarge", "", deploy.Options{}, `(?s)^warning: .*sized for g6.12xlarge`},
		{"g4dn.12xlarge", "", deploy.Options{}, `(?s)^warning: .*has T4 GPUs`},
	} {
		if c.instance != "" {
			c.options.WorkerNodeSelector = instanceLabel + c.instance
		}
		m, err := render(portableConfig, c.options, strings.Fields(c.settings)...)
		got := fmt.Sprint("warning: ", m.Warnings)
		if err != nil {
			got = fmt.Sprint("error: ", err)
		}
		if !regexp.MustCompile(c.want).MatchString(got) {
			t.Errorf("%s with %q: got %s, want %s", c.instance, c.settings, got, c.want)
		}
	}
}

func TestSpotPodsCanBeEvicted(t *testing.T) {
	const karpenter, managed = "karpenter.sh/capacity-type=spot", "role=gpu,eks.amazonaws.com/capacityType=SPOT"
	for _, c := range []struct {
		options       deploy.Options
		head, workers bool // have do-not-disrupt
	}{
		{deploy.Options{}, true, true},
		{deploy.Options{WorkerNodeSelector: "karpenter.sh/capacity-type=on-demand"}, true, true},
		{deploy.Options{WorkerNodeSelector: karpenter}, true, false},
		{deploy.Options{WorkerNodeSelector: managed}, true, false},
		{deploy.Options{Spot: true}, true, false},
		{deploy.Options{HeadNodeSelector: karpenter}, true, true}, // it has the only copy of the results
		{deploy.Options{HeadNodeSelector: karpenter, VolumeClaim: "v", Package: testPackage}, false, true},
	} {
		m, err := render(portableConfig, c.options)
		head, workers, _ := strings.Cut(string(m.YAML), "workerGroupSpecs:")
		if err != nil || strings.Contains(head, "do-not-disrupt") != c.head || strings.Contains(workers, "do-not-disrupt") != c.workers {
			t.Errorf("%+v: %v\n%s", c.options, err, m.YAML)
		}
	}
	m, _ := render(portableConfig, deploy.Options{})
	edited := strings.Replace(string(m.YAML), "role: gpu-worker", "karpenter.sh/capacity-type: spot", 1)
	report := deploy.Lint([]byte(edited), deploy.LintOptions{ParseConfig: Parser(nil)})
	if !strings.Contains(report.Text("job"), "Spot interruption") {
		t.Errorf("lint accepts do-not-disrupt on Spot workers: %v", report.Findings)
	}
}

func TestReplacementStartTimeout(t *testing.T) {
	for setting, want := range map[string]string{"run.note=x": "30m", startWithinKey + "=10m": "10m"} {
		if m, err := render(portableConfig, deploy.Options{}, setting); err != nil || !strings.Contains(string(m.YAML), "start_within: "+want) {
			t.Errorf("%s: %v\n%s", setting, err, m.YAML)
		}
	}
}

// The name is the one that the release 1fba8dbe gives the job.
func TestDerivedRunNameIgnoresNewDefaults(t *testing.T) {
	m, err := render(portableConfig, deploy.Options{VolumeClaim: "v", Package: testPackage}, "scaling.hardware=p5.48xlarge")
	if err != nil || !strings.Contains(m.Instructions, "/gofsdp-4469b33d") {
		t.Errorf("%v\n%s", err, m.Instructions)
	}
}
