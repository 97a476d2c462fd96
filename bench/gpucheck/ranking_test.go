package gpucheck

import (
	"bytes"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
)

func TestReportEndsWithWorstKernelFirst(t *testing.T) {
	bf16 := device.Tensor{Type: device.BF16, Len: 1}
	forward := &device.Attention{Q: bf16, Seqs: 1, SeqLen: 1000, Heads: 1, HeadSize: 500}          // 1 GFLOP
	backward := &device.AttentionBackward{Q: bf16, Seqs: 1, SeqLen: 1000, Heads: 1, HeadSize: 400} // 2 GFLOP
	c := &check{outcome: &Outcome{Name: "block", Claim: "timed", State: OK}}
	c.addKernelShares(roofline{bf16: 1e9, copy: 1e9}, "a block", []*recordedOp{
		{op: &device.MatMul{A: bf16, M: 1, N: 1, K: 1}, count: 1, seconds: 50},
		{op: forward, count: 2, seconds: 2},
		{op: backward, count: 1, seconds: 10},
		{op: forward, count: 1, seconds: 1},
		{op: &device.AttentionDecode{Q: bf16}, count: 1, seconds: 0.5},
	}, 100)
	var page bytes.Buffer
	(&Result{Parts: []Outcome{*c.outcome}}).Page(&page)
	_, ranking, _ := strings.Cut(page.String(), "\n## Kernels to tune\n")
	const want = "--:|\n| AttentionBackward | a block | compute | 20.0 % | 10.0 % |\n| Attention | a block | compute | 60.0 % | 5.0 % |\n\n"
	if !strings.Contains(ranking, want) || strings.Contains(ranking, "##") {
		t.Errorf("the report ends with:\n%s", ranking)
	}
}
