package hardware

import (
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
		if err != nil || p.Name != c.want+" (the nearest to "+c.name+")" || p.BF16 != want.BF16 || p.IntraNode.Value > 12e9 {
			t.Errorf("%s: got %+v, want %s over PCIe (%v)", c.name, p, c.want, err)
		}
		if old := p.ByNameOnly(); old != ForGPU(c.name) || old.BF16.Value != 60e12 {
			t.Errorf("%s: older configurations get %+v, want the L4's rates", c.name, old)
		}
	}
}

func TestDisabledPeerAccessIsPricedAsPCIe(t *testing.T) {
	p := ForGPUs(GPUs{Name: h100.name, Major: 9, Link: NVLink, NoPeerAccess: true})
	if now, old := p.IntraNode.Value, p.ByNameOnly().IntraNode.Value; now != 12e9 || old != 340e9 {
		t.Errorf("%g B/s, and %g for the batches of older configurations", now, old)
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
