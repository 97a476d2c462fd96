package deploy

import (
	"fmt"
	"strings"
	"testing"
)

func TestPackagesNeedDiskOnAllPods(t *testing.T) {
	var o Options
	w := Workload{StoragePath: headResultsDir, ResultBytes: 2 << 30, InputBytes: 3 << 30, Pip: []string{"a"}}
	if head, worker := o.headDisk(w), o.workerDisk(w); head.String() != "11Gi" || worker.String() != "12Gi" {
		t.Errorf("the head requests %s and a worker %s, want 11Gi and 12Gi", &head, &worker)
	}
}

func TestLintPip(t *testing.T) {
	const job = "apiVersion: ray.io/v1\nkind: RayJob\nmetadata: {name: a}\nspec:\n  entrypoint: a\n  clusterSelector: {ray.io/cluster: a}\n  submissionMode: %s\n  runtimeEnvYAML: 'pip: %s'\n"
	for _, c := range [][3]string{
		{"HTTPMode", `{packages: ["${DIR}/a.whl"], pip_check: true}`, ""},
		{"K8sJobMode", `["${DIR}/a.whl"]`, "runtime-env"},
		{"HTTPMode", `["https://me:secret@example.com/a.zip"]`, "secret"},
	} {
		var rules []string
		for _, f := range Lint(fmt.Appendf(nil, job, c[0], c[1]), LintOptions{}).Findings {
			if strings.Contains(f.Reason, "pip") || f.Severity == SeverityError {
				rules = append(rules, f.Rule)
			}
		}
		if got := strings.Join(rules, " "); got != c[2] {
			t.Errorf("%s with %s: got %q, want %q", c[0], c[1], got, c[2])
		}
	}
}
