package backend

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
)

func TestCommonDevice(t *testing.T) {
	l4 := GPU{Name: "NVIDIA L4", Capability: "8.9", Driver: "535.161.08"}
	l40s := GPU{Name: "NVIDIA L40S", Capability: "8.9", Driver: "535.161.08"}
	h200 := GPU{Name: "NVIDIA H200", Capability: "9.0", Driver: "580.1"}
	newer := GPU{Name: "NVIDIA L4", Capability: "8.9", Driver: "580.1"}
	with := func(g GPU, nccl string) GPU { g.NCCL = nccl; return g }
	none := GPU{Lacks: "no library: libcuda.so.1 is not here; install NVIDIA's driver"}
	old := GPU{Lacks: "cuda: libcuda.so.1 is too old; update it", Broken: true}
	fewer := GPU{Lacks: "1 GPU for 2 ranks; lower scaling.num_workers", Broken: true}
	for name, c := range map[string]struct {
		asked string
		all   []GPU
		want  string
		says  []string // of the error, or of the only note; nil: neither
	}{
		"all have one":                      {"auto", []GPU{l4, l4, l4}, "cuda", nil},
		"none has one":                      {"auto", []GPU{none, none}, "cpu", nil},
		"nobody has looked":                 {"cpu", []GPU{{}, {}}, "cpu", nil},
		"the CPU is asked for":              {"cpu", []GPU{l4, none}, "cpu", nil},
		"a rank alone":                      {"auto", []GPU{l4}, "cuda", nil},
		"simulated ones are asked for":      {"sim", []GPU{l4, l4}, "sim", nil},
		"one cannot be used":                {"auto", []GPU{none, old}, "cpu", []string{"computing on the CPU", "rank 1 on node-b has no usable GPU: libcuda.so.1 is too old; update it"}},
		"the only one cannot be used":       {"auto", []GPU{old}, "cpu", []string{"because node-a has no usable GPU: libcuda.so.1 is too old"}},
		"a mixture":                         {"auto", []GPU{none, l4, none}, "", []string{"scaling.device: auto cannot mix GPUs and CPUs", "rank 1 on node-b has NVIDIA L4", "rank 0 on node-a has no usable GPU: libcuda.so.1 is not here; install NVIDIA's driver", "scaling.device: cpu"}},
		"fewer of them than ranks":          {"auto", []GPU{l4, fewer}, "", []string{"rank 1 on node-b has no usable GPU: 1 GPU for 2 ranks", "scaling.num_workers"}},
		"GPUs are asked for, and one lacks": {"cuda", []GPU{l4, none}, "", []string{"scaling.device: cuda, and rank 1 on node-b has no usable GPU: libcuda.so.1 is not here"}},
		"GPUs are asked for of one":         {"cuda", []GPU{none}, "", []string{"scaling.device: cuda, and node-a has no usable GPU"}},
		"two architectures":                 {"cuda", []GPU{l4, l4, h200}, "", []string{"rank 0 on node-a has NVIDIA L4 (compute capability 8.9) and rank 2 on node-c has NVIDIA H200 (9.0)", "drift apart", "use one architecture"}},
		"two versions of NCCL":              {"cuda", []GPU{with(l4, "2.29.7 (/a)"), with(l4, "2.29.7 (/b)"), with(l4, "2.28.3 (/c)")}, "", []string{"rank 0 on node-a has NCCL 2.29.7 (/a) and rank 2 on node-c has NCCL 2.28.3 (/c)", "install one on all machines, or let GOFSDP_LIBNCCL name its file"}},
		"one version of NCCL at two places": {"cuda", []GPU{with(l4, "2.29.7 (/a)"), with(l4, "2.29.7 (/b)")}, "cuda", nil},
		"two kinds of one architecture":     {"auto", []GPU{l4, l40s, l4}, "cuda", []string{"rank 0 on node-a has NVIDIA L4", "rank 1 on node-b has NVIDIA L40S", "the slowest"}},
		"two drivers":                       {"cuda", []GPU{l4, newer, newer}, "cuda", []string{"driver 535.161.08", "rank 1 on node-b has NVIDIA L4 (driver 580.1)"}},
	} {
		t.Run(name, func(t *testing.T) {
			var all []Machine
			for i, g := range c.all {
				all = append(all, Machine{Host: "node-" + string(rune('a'+i)), ISA: "avx2", GPU: g})
			}
			got, notes, err := commonDevice(c.asked, all)
			if got != c.want || (err == nil) != (c.want != "") || err == nil && len(notes) != min(len(c.says), 1) {
				t.Fatalf("the ranks take %q (%v) and say %q, want %q", got, err, notes, c.want)
			}
			said := strings.Join(notes, "; ")
			if err != nil {
				said = err.Error()
				if code := exit.Code(t.Context(), err); code != exit.Usage {
					t.Errorf("it ends with exit code %d", code)
				}
			}
			for _, s := range c.says {
				if !strings.Contains(said, s) {
					t.Errorf("it does not say %q: %s", s, said)
				}
			}
		})
	}
}
