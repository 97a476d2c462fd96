package preflight

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
)

func TestPlanComparesHostMemoryWithProfile(t *testing.T) {
	for instance, want := range map[string]string{
		"g6.xlarge":  `\ADoes not fit: 2\d\.\d GiB of RAM, 16 GiB available \(g6.xlarge\)\nGPU: (?s:.*)error: the run does not fit: .*offload less`,
		"g6.4xlarge": `\AFits: .* per GPU.*\nHost: 2\d\.\d GiB of RAM, 64 GiB available \(g6.4xlarge\)\n(?s:.*)error: <nil>`,
	} {
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Load("run.yaml", []byte(`{model: qwen2.5-1.5b, data: {path: [random], sequence_length: 64}, train: {batch: 1, precision: bf16}, scaling: {sharding: {offload: all}}}`))
		b.Set("scaling.hardware=" + instance)
		if err := b.Check(); err != nil {
			t.Fatal(err)
		}
		r, err := New(t.Context(), &cfg, b.Sources(), 0, autoplan.Agent{}, t.Logf)
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		r.writeVerdict(&out)
		fmt.Fprint(&out, "error: ", r.Err())
		if !regexp.MustCompile(want).MatchString(out.String()) {
			t.Errorf("%s: got %s\nwant %s", instance, &out, want)
		}
	}
}
