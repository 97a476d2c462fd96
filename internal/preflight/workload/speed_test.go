package workload

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestSpeedWarningAssumesPublishedCluster(t *testing.T) {
	testtier.Long(t)
	warn := func(yaml string) string {
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Load("run.yaml", []byte("data: {path: [a], sequence_length: 256}\n"+yaml))
		if err := b.Check(); err != nil {
			t.Fatal(err)
		}
		return SpeedWarning(cfg, b.Sources(), true)
	}
	const cluster = "\nscaling: {num_workers: 8, nodes: 2}"
	if got := warn("model: qwen2.5-0.5b\ntrain: {precision: f32}" + cluster); !strings.Contains(got, publishedHardware) ||
		!strings.Contains(got, "--set train.precision=bf16") {
		t.Errorf("f32: got %q", got)
	}
	for _, yaml := range []string{
		"model: unknown/model" + cluster,
		"model: qwen2.5-0.5b" + cluster,
	} {
		if got := warn(yaml); got != "" {
			t.Errorf("%s: got %q", yaml, got)
		}
	}
}
