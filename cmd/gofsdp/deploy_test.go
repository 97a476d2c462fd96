package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Each example config names, in a comment, the command that renders its manifest.
func TestDeployExamplesAreCurrent(t *testing.T) {
	t.Chdir("../../deploy/examples")
	t.Setenv("HF_HUB_CACHE", t.TempDir())
	output := func(args ...string) string {
		var stdout, stderr strings.Builder
		if code := run(args, &stdout, &stderr); code != 0 {
			t.Fatalf("gofsdp %s: exit code %d\n%s%s", args, code, &stdout, &stderr)
		}
		return stdout.String()
	}
	for _, name := range []string{"published", "finetune"} {
		config, err := os.ReadFile(name + ".yaml")
		if err != nil {
			t.Fatal(err)
		}
		manifest := name + ".rayjob.yaml"
		got := output(strings.Fields(regexp.MustCompile(`deploy render .*`).FindString(string(config)))...)
		if *rewrite {
			if err := os.WriteFile(manifest, []byte(got), 0o666); err != nil {
				t.Fatal(err)
			}
		}
		want, _ := os.ReadFile(manifest)
		if diff := cmp.Diff(string(want), got); diff != "" {
			t.Errorf("%s is out of date; run go test ./cmd/gofsdp -run DeployExamples -rewrite\n%s", manifest, diff)
		}
		if report := output("deploy", "lint", manifest, "--config", name+".yaml"); !strings.HasSuffix(report, ": 0 errors, 0 warnings\n") {
			t.Error(report)
		}
	}
}
