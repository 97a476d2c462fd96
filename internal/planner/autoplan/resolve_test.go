package autoplan

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
)

var allAuto = []string{"train.precision=auto", "scaling.sharding.reduce_dtype=auto", "scaling.nccl.require=auto"}

func TestResolve(t *testing.T) {
	for name, c := range map[string]struct {
		set  string
		gpu  bool
		kept map[string]string
		want string // precision, reduce_dtype, require
	}{
		"CPUs":              {want: "f32 f32 any"},
		"GPUs":              {gpu: true, want: "bf16 bf16 efa"},
		"one GPU node":      {set: "scaling.nodes=1", gpu: true, want: "bf16 bf16 any"},
		"f32 on GPUs":       {set: "train.precision=f32", gpu: true, want: "f32 f32 efa"},
		"bf16 on CPUs":      {set: "train.precision=bf16", want: "bf16 f32 any"},
		"resumed on GPUs":   {gpu: true, kept: map[string]string{PrecisionKey: "f32", ReduceKey: "f32"}, want: "f32 f32 efa"},
		"resumed on CPUs":   {kept: map[string]string{PrecisionKey: "bf16", ReduceKey: "bf16"}, want: "bf16 bf16 any"},
		"explicit, resumed": {set: "train.precision=f32", kept: map[string]string{PrecisionKey: "bf16"}, want: "f32 f32 any"},
	} {
		p, _ := newProblem(t, testYAML, append(allAuto[:3:3], strings.Fields(c.set)...)...)
		cfg := Resolve(p.Config, c.gpu, c.kept)
		if got := cfg.Train.Precision + " " + cfg.Scaling.Sharding.ReduceDType + " " + cfg.Scaling.NCCL.Require; got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestTemplateLeavesEverythingToAuto(t *testing.T) {
	p, b := newProblem(t, string(Template()), "data.path=random", "scaling.sharding.strategy=auto")
	if want := Free(p.Config, map[string]config.Source{}); p.Free != want {
		t.Errorf("free settings are %b, want %b:\n%s", p.Free, want, b.Marshal())
	}
}
