package runner

import (
	"fmt"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/train"
)

const (
	// Some CPUs have bf16 instructions that are no faster than f32, and a short measurement is noisy.
	minBF16Speedup = 1.5
	// In a smaller model, GEMMs are too little of a step for their rate to decide.
	minBF16Params = 20_000_000
)

// suggestBF16 prints bf16Note for a new run. A resumed run cannot change its precision.
func (r *preparedRank) suggestBF16() {
	if r.start.Rank != 0 || r.start.Attempt > 0 || r.spec.Resume.Step > 0 {
		return
	}
	if note := bf16Note(r.backend.Device, r.cfg.Train, r.run.Model.Config.NumParams()); note != "" {
		r.printf("note: %s\n", note)
	}
}

// bf16Note names train.precision=bf16 if a run's GEMMs are in f32, on a CPU whose measured bf16 rate is
// clearly higher. Otherwise it returns "".
func bf16Note(dev device.Device, s train.Settings, params int64) string {
	meter, ok := dev.(peakMeter)
	if info := dev.Info(); !ok || info.Threads == 0 || !info.BF16Native {
		return ""
	}
	if s.Type() != device.F32 || s.LoRA.Base == peft.Int8 || params < minBF16Params {
		return ""
	}
	f32 := meter.PeakFLOPS(device.F32, cpuPeakTime)
	bf16 := meter.PeakFLOPS(device.BF16, cpuPeakTime)
	if f32 <= 0 || bf16 < minBF16Speedup*f32 {
		return ""
	}
	return fmt.Sprintf("this CPU's measured peak is %.1f times as high in bf16 as in f32; "+
		"to train faster, start a new run with --set train.precision=bf16", bf16/f32)
}
