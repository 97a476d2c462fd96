package hardware

import (
	"cmp"
	"math"
	"os"
	"testing"
)

func TestUnlistedGPUGetsNearestRates(t *testing.T) {
	for _, c := range []struct {
		name              string
		major, minor, sms int
		gib               int64
		want              string
	}{
		{"H100 NVL", 9, 0, 132, 94, "h100-80gb-hbm3"},
		{"H200 NVL", 9, 0, 132, 140, "h200"},
		{"H800 PCIe", 9, 0, 114, 80, "h100-pcie"},
		{"A800", 8, 0, 108, 80, "a100-sxm4-80gb"},
		{"A40", 8, 6, 84, 45, "a10g"},
		{"RTX 6000 Ada", 8, 9, 142, 48, "l40s"},
		{"B300", 10, 3, 148, 268, "b200"},
		{"RTX PRO 6000", 12, 0, 188, 96, "geforce-rtx-5090"},
	} {
		p := ForGPUs(GPUs{Name: c.name, Major: c.major, Minor: c.minor, SMs: c.sms, Memory: c.gib << 30})
		want, err := Load(c.want)
		if err != nil || p.Name != c.want+" (the nearest to "+c.name+")" || p.BF16 != want.BF16 || p.SMs != c.sms || p.IntraNode.Value > 12e9 {
			t.Errorf("%s: got %+v, want %s over PCIe (%v)", c.name, p, c.want, err)
		}
	}
}

func TestDisabledPeerAccessIsPricedAsPCIe(t *testing.T) {
	p := ForGPUs(GPUs{Name: h100.name, Major: 9, Link: NVLink, NoPeerAccess: true})
	if got := p.IntraNode.Value; got != 12e9 {
		t.Errorf("got %g B/s", got)
	}
}

func TestFileTakesPrecedenceOverCard(t *testing.T) {
	t.Chdir(t.TempDir())
	if p, err := Load("l4"); err != nil || IsFile("l4") || p.Memory != l4.mib<<20 || p.GPUs != 0 {
		t.Errorf("the card: %+v, %v", p, err)
	}
	if err := os.WriteFile("l4", []byte(`{"base": "h200"}`), 0o666); err != nil {
		t.Fatal(err)
	}
	if p, err := Load("l4"); err != nil || !IsFile("l4") || p.GPU != h200.name {
		t.Errorf("the file: %+v, %v", p, err)
	}
}

func TestDetectedProfileIsNamedAfterItsEqual(t *testing.T) {
	for efa, want := range map[bool]string{false: "h100-80gb-hbm3", true: "p5.48xlarge"} {
		named, err := Load(want)
		if p := ForGPUs(GPUs{Name: h100.name, Major: 9, EFA: efa}); err != nil || p.Name != want || p.EFA != named.EFA {
			t.Errorf("got %+v, want %s (%v)", p, want, err)
		}
	}
}

func TestOwnKernelsStayBelowFlashAttention2(t *testing.T) {
	best := map[int]float64{8: 230e12, 9: 335e12, 10: 335e12 * 148 / 132, 12: 335e12} // by major capability
	for _, card := range cards {
		p := ForGPU(card.name)
		for _, own := range []Rate{p.Attention, p.GroupedGEMM} {
			if rate := cmp.Or(own, p.BF16).Value; rate > best[card.major] || rate > p.BF16.Value {
				t.Errorf("%s: a kernel of ours gets %g FLOP/s, and cuBLAS %g", card.name, rate, p.BF16.Value)
			}
		}
	}
}

func TestMIGInstanceGetsItsShare(t *testing.T) {
	const name = "NVIDIA H100 80GB HBM3 MIG 2g.20gb"
	p, whole := ForGPUs(GPUs{Name: name, Major: 9, SMs: 33, Memory: h100.mib << 20 / 4}), ForGPU(h100.name)
	for _, pair := range [][2]Rate{{p.BF16, whole.BF16}, {p.Attention, whole.Attention}, {p.MemoryBandwidth, whole.MemoryBandwidth}} {
		if share := pair[0].Value / pair[1].Value; math.Abs(share-0.25) > 0.001 {
			t.Errorf("a quarter of a GPU gets %.3f of %g", share, pair[1].Value)
		}
	}
	if p.Link != PCIe {
		t.Errorf("got %+v", p)
	}
}

// bench cluster wrote such files before profiles had a link, SMs and rates of our own kernels.
func TestOlderFileIsCompletedFromItsGPU(t *testing.T) {
	const file = `{"device": "cuda", "gpu": "NVIDIA H800", "gpu_major": 9, "f32_flops": 4e13, "bf16_flops": {"value": 7e14, "measured": true},
"memory_bandwidth": 2.8e12, "intra_node_bandwidth": 1.6e11, "inter_node_bandwidth": 1e10, "host_bandwidth": 2e10,
"intra_node_latency": 1e-5, "inter_node_latency": 1e-4}`
	p, err := parse([]byte(file), "old")
	if err != nil || p.Link != NVLink || p.SMs != 132 || p.Attention != assumed(330e12) || p.BF16.Value != 7e14 {
		t.Errorf("got %+v, %v", p, err)
	}
}
