//go:build sim && cgo && linux

package gpucheck_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/bench/gpucheck"
)

func TestSharesTimesGatedDeltaNetAndExperts(t *testing.T) {
	m, end, err := simulate(1, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := end(); err != nil {
			t.Error(err)
		}
	}()
	s := gpucheck.Short()
	s.Models, s.Hybrid = nil, []gpucheck.Shape{{Model: "../../model/testdata/golden/qwen3.5", Length: 8, Sequences: []int{1}}}
	s.Experts = []gpucheck.Shape{{Model: "../../model/testdata/golden/qwen3-moe", Length: 8, Sequences: []int{1}}}
	parts, err := gpucheck.Choose(gpucheck.Parts(s), []string{"shares"})
	if err != nil {
		t.Fatal(err)
	}
	o := parts[0].Run(t.Context(), m, s)
	if o.State != gpucheck.OK {
		t.Fatalf("%s: %s", o.State, o.Reason)
	}
	var rows [][]any
	beside := 0
	for _, table := range o.Tables {
		rows = append(rows, table.Rows...)
		if strings.HasPrefix(table.Title, "Grouped GEMMs") {
			beside += len(table.Rows)
		}
	}
	for name := range strings.FieldsSeq(`AttentionDecode CausalConv CausalConvBackward DeltaRule DeltaRuleBackward
		Route RouteBackward CombineRows GroupedMatMul ExpertSwiGLU ExpertSwiGLUBackward`) {
		timed := func(row []any) bool { return strings.HasPrefix(row[0].(string), name+" ") && row[2].(float64) > 0 }
		if !slices.ContainsFunc(rows, timed) {
			t.Errorf("the report has no time for %s", name)
		}
	}
	for _, title := range []string{"NF4 GEMMs", "int8 GEMMs", "Generation passes", "Generation from end to end", "Sampling"} {
		timed := false
		for _, table := range o.Tables {
			timed = timed || strings.HasPrefix(table.Title, title) && table.Rows[0][len(table.Columns)-1].(float64) > 0
		}
		if !timed {
			t.Errorf("the report has no times under %q", title)
		}
	}
	if beside < 6+4 { // two linears in three forms, and in two with NF4
		t.Errorf("%d grouped GEMMs are compared with cuBLAS, want at least 10", beside)
	}
}

func TestRatesAndBlocksCoverExpertsAndGatedDeltaNet(t *testing.T) {
	m, end, err := simulate(1, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := end(); err != nil {
			t.Error(err)
		}
	}()
	s := gpucheck.Short()
	gpucheck.SetBlockModel(&s, "../../model/testdata/golden/qwen3.5")
	s.Experts = []gpucheck.Shape{{Model: "../../model/testdata/golden/qwen3-moe", Length: 8, Sequences: []int{1}}}
	parts, err := gpucheck.Choose(gpucheck.Parts(s), []string{"rates", "block"})
	if err != nil {
		t.Fatal(err)
	}
	if o := parts[0].Run(t.Context(), m, s); o.State != gpucheck.OK || o.Figures["attention_flops"] <= 0 || o.Figures["grouped_gemm_flops"] <= 0 {
		t.Errorf("%s: %s: %s; figures: %v", o.Name, o.State, o.Reason, o.Figures)
	}
	o := parts[len(parts)-1].Run(t.Context(), m, s)
	if !slices.ContainsFunc(o.Kernels, func(k gpucheck.KernelShare) bool { return k.Kernel == "DeltaRuleBackward" && k.OfPeak > 0 }) {
		t.Errorf("%s: %s: %s; kernels: %v", o.Name, o.State, o.Reason, o.Kernels)
	}
}
