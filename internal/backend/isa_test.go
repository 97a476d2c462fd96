package backend

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

func TestCommonISA(t *testing.T) {
	on := func(levels ...string) (all []Machine) {
		for i, l := range levels {
			all = append(all, Machine{Host: fmt.Sprintf("node-%c", 'a'+i), ISA: l})
		}
		return all
	}
	for name, c := range map[string]struct {
		asked string
		all   []Machine
		want  string
		wrong []string // what the error says
		user  bool     // whose mistake it is
	}{
		"all alike":                              {"auto", on("avx512", "avx512"), "avx512", nil, false},
		"the first is the lowest":                {"auto", on("avx2", "avx512bf16"), "avx2", nil, false},
		"the last is the lowest":                 {"auto", on("avx512bf16", "avx512", "generic"), "generic", nil, false},
		"a rank alone":                           {"auto", on("avx512bf16"), "avx512bf16", nil, false},
		"a level that all have":                  {"avx2", on("avx512bf16", "avx512"), "avx2", nil, false},
		"a level that is the lowest":             {"avx512", on("avx512bf16", "avx512"), "avx512", nil, false},
		"a level that one lacks":                 {"avx512", on("avx512bf16", "avx512", "avx2"), "", []string{"scaling.isa: avx512 is not supported", "rank 2 on node-c, whose best is avx2", "use auto"}, true},
		"a level that several lack":              {"avx512bf16", on("avx512", "generic", "avx2"), "", []string{"rank 1 on node-b, whose best is generic"}, true},
		"a level that nobody knows":              {"sse9", on("avx512", "avx2"), "", []string{"scaling.isa", "sse9"}, true},
		"a machine of a later program":           {"auto", on("avx512", "avx1024"), "", []string{"rank 1 on node-b", "avx1024", "one build"}, false},
		"builds without C":                       {"auto", on("go", "go"), "auto", nil, false},
		"a build without C among others":         {"auto", on("avx2", "go"), "", []string{"rank 0 on node-a uses avx2 kernels and rank 1 on node-b uses go", "one build"}, false},
		"a build with C among those without one": {"generic", on("go", "go", "avx2"), "", []string{"rank 2 on node-c uses avx2"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := commonISA(c.asked, c.all)
			if got != c.want || (err == nil) != (len(c.wrong) == 0) {
				t.Fatalf("the ranks take %q (%v), want %q", got, err, c.want)
			}
			for _, w := range c.wrong {
				if !strings.Contains(err.Error(), w) {
					t.Errorf("the error does not say %q: %v", w, err)
				}
			}
			if code := exit.Code(t.Context(), err); err != nil && (code == exit.Usage) != c.user {
				t.Errorf("it ends with exit code %d: %v", code, err)
			}
		})
	}
}

func TestCheckISA(t *testing.T) {
	for _, c := range []struct {
		asked string
		has   cpu.ISA
		want  string
	}{
		{"avx2", cpu.AVX512, ""},
		{"generic", cpu.Generic, ""},
		{"avx512", cpu.AVX2, "scaling.isa: avx512 is not supported by this CPU, whose best is avx2; use auto"},
	} {
		got := ""
		if err := CheckISA(c.asked, c.has); err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%s on a machine of %v: %q, want %q", c.asked, c.has, got, c.want)
		}
	}
}

// The level is agreed on by what a configuration may say.
func TestTheConfigurationKnowsEveryLevel(t *testing.T) {
	for isa := cpu.Generic; isa <= cpu.AVX512BF16; isa++ {
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Set("data.path=text")
		b.Set("scaling.isa=" + isa.String())
		if err := b.Check(); err != nil || cfg.Scaling.ISA != isa.String() {
			t.Errorf("%v: %v", isa, err)
		}
	}
}
