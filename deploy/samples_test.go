package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// rejectedSamples are the samples that lint rejects on purpose, with the rule that does so.
var rejectedSamples = map[string]string{
	"ray-cluster.head-command.yaml": "command",
	"ray-job.resources.yaml":        "num-gpus", // it declares GPUs that the pod lacks
}

// TestLintAcceptsKubeRaySamples reads the samples of the KubeRay version in go.mod, and
// of any other version in the module cache.
func TestLintAcceptsKubeRaySamples(t *testing.T) {
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/ray-project/kuberay/ray-operator").Output()
	if err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob(filepath.Join(filepath.Dir(strings.TrimSpace(string(out))), "ray-operator@*", "config", "samples", "*.yaml"))
	checked := 0
	for _, file := range files {
		manifest, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if objects, _ := parseObjects(manifest); len(objects) == 0 {
			continue
		}
		checked++
		for _, f := range Lint(manifest, LintOptions{}).Findings {
			if f.Severity == SeverityError && f.Rule != rejectedSamples[filepath.Base(file)] {
				t.Errorf("%s:%d: %s [%s]", file, f.Line, f.Reason, f.Rule)
			}
		}
	}
	if checked < 40 {
		t.Errorf("found only %d samples with a RayJob or RayCluster", checked)
	}
}
