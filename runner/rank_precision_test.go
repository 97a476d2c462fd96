package runner

import (
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/train"
)

// ratedDevice reports injected peak rates.
type ratedDevice struct {
	device.Device
	info      device.Info
	f32, bf16 float64
}

func (d ratedDevice) Info() device.Info { return d.info }

func (d ratedDevice) PeakFLOPS(typ device.DType, _ time.Duration) float64 {
	if typ == device.BF16 {
		return d.bf16
	}
	return d.f32
}

func TestBF16IsSuggestedOnlyWhereFaster(t *testing.T) {
	type run struct {
		ratedDevice
		settings train.Settings
		params   int64
	}
	for _, c := range []struct {
		name   string
		change func(*run)
		want   string
	}{
		{"twice the rate", func(*run) {}, "2.0 times"},
		{"at the threshold", func(r *run) { r.bf16 = 150e9 }, "1.5 times"},
		{"NF4 base", func(r *run) { r.settings.LoRA.Base = "nf4" }, "2.0 times"},
		{"slightly faster", func(r *run) { r.bf16 = 130e9 }, ""},
		{"slower", func(r *run) { r.bf16 = 50e9 }, ""},
		{"failed measurement", func(r *run) { r.f32 = 0 }, ""},
		{"noise without bf16 instructions", func(r *run) { r.info.BF16Native = false }, ""},
		{"GPU", func(r *run) { r.info.Threads = 0 }, ""},
		{"already bf16", func(r *run) { r.settings.Precision = "bf16" }, ""},
		{"int8 base", func(r *run) { r.settings.LoRA.Base = "int8" }, ""},
		{"small model", func(r *run) { r.params = 3e6 }, ""},
	} {
		r := run{
			info: device.Info{Threads: 2, BF16Native: true}, f32: 100e9, bf16: 200e9,
			settings: train.Settings{Precision: "f32"},
			params:   135e6,
		}
		c.change(&r)
		got := bf16Note(r.ratedDevice, r.settings, r.params)
		if c.want == "" && got != "" {
			t.Errorf("%s: got %q, want no note", c.name, got)
		}
		if c.want != "" && (!strings.Contains(got, c.want) || !strings.HasSuffix(got, "--set train.precision=bf16")) {
			t.Errorf("%s: got %q, want %q and the setting", c.name, got, c.want)
		}
	}
}
