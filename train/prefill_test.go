package train

import (
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/model"
)

func TestWidenPrefill(t *testing.T) {
	for _, c := range []struct {
		decoding fsdp.Decoding
		want     int
	}{
		{Decoding(4096), 512},
		{Decoding(100), 100},
		{TaskSettings{Batch: 4}.decoding(4096), 128},
		{TaskSettings{Batch: 16}.decoding(4096), 64},
		{fsdp.Decoding{}, 0},
	} {
		if got := c.decoding.ForGPU().Prefill; got != c.want {
			t.Errorf("%+v: Prefill is %d, want %d", c.decoding, got, c.want)
		}
	}
}

func TestPrefillIsWidenedOnlyOnGPUWithFreeMemory(t *testing.T) {
	shape, _ := model.Builtin("tiny")
	for _, c := range []struct {
		gpu  bool
		free int64
		want int
	}{{true, 1 << 30, 256}, {true, 0, 64}, {false, 1 << 30, 64}} {
		narrow, err := fsdp.NewPlan(fsdp.Options{Model: shape, Type: device.BF16, GPU: c.gpu, Decoding: Decoding(256)})
		if err != nil {
			t.Fatal(err)
		}
		need, _ := narrow.Apart()
		place := Place{Apart: &Apart{Lacks: func(device.Op) error { return nil }}}
		if p, err := place.widenPrefill(narrow, device.Info{Memory: need + c.free}); err != nil || p.Decoding.Prefill != c.want {
			t.Errorf("%+v: got %+v, %v", c, p.Decoding, err)
		}
	}
}
