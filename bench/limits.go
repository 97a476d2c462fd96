package bench

import (
	"fmt"
	"time"

	"github.com/gofsdp/gofsdp/device"
)

// Limits is implemented by devices that can measure their peak FLOP/s and memory
// bandwidth. Each method uses all of the device's threads, blocks for about d, and returns
// 0 if the device cannot make the measurement.
type Limits interface {
	// PeakFLOPS returns the FLOP/s of multiply-adds on registers. For BF16 it uses the
	// dot-product instruction if the device has one.
	PeakFLOPS(typ device.DType, d time.Duration) float64
	// CopyBandwidth and TriadBandwidth measure a = b and a = b + s·c over arrays larger than
	// the last-level cache. Bytes/s are counted as in STREAM (McCalpin, "Memory Bandwidth and
	// Machine Balance", 1995), which excludes write-allocate reads.
	CopyBandwidth(d time.Duration) float64
	TriadBandwidth(d time.Duration) float64
}

// LimitsOf returns dev as Limits, or an error with a remedy if dev cannot measure its peak
// FLOP/s and bandwidth. It blocks for a few milliseconds.
func LimitsOf(dev device.Device) (Limits, error) {
	const d = time.Millisecond
	if l, ok := dev.(Limits); ok && l.PeakFLOPS(device.F32, d) > 0 && l.PeakFLOPS(device.BF16, d) > 0 && l.CopyBandwidth(d) > 0 {
		return l, nil
	}
	i := dev.Info()
	if onGPU(i) {
		return nil, fmt.Errorf("bench: cannot measure the peak FLOP/s and bandwidth of device %s; leave 512 MiB of its memory free and check nvidia-smi", i.Name)
	}
	return nil, fmt.Errorf("bench: cannot measure the peak FLOP/s and bandwidth of device %s (%s); build with a C compiler (CGO_ENABLED=1) on amd64 or arm64, and leave 1 GiB of memory free", i.Name, i.ISA)
}

// Bound says whether an operation is compute-bound or memory-bound.
type Bound string

// An operation is bound either by peak FLOP/s or by memory bandwidth.
const (
	ByCompute Bound = "compute"
	ByMemory  Bound = "memory"
)

// rates is one measurement of peak FLOP/s in f32 and bf16, and of bandwidth in bytes/s.
type rates struct{ f32, bf16, bandwidth float64 }

// meanRates averages the hardware rates measured before and after a workload, to estimate
// the rates while it ran.
func meanRates(a, b rates) rates {
	return rates{(a.f32 + b.f32) / 2, (a.bf16 + b.bf16) / 2, (a.bandwidth + b.bandwidth) / 2}
}

// peak returns the peak FLOP/s for the data type.
func (r rates) peak(typ device.DType) float64 {
	if typ == device.BF16 {
		return r.bf16
	}
	return r.f32
}

// limit returns an operation's roofline time in seconds, and whether compute or memory
// bounds it. A small operation whose data stays in cache can beat the memory bound.
func (r rates) limit(typ device.DType, c device.Cost) (float64, Bound) {
	compute, memory := float64(c.FLOPs)/r.peak(typ), float64(c.Bytes)/r.bandwidth
	if compute >= memory {
		return compute, ByCompute
	}
	return memory, ByMemory
}

// gauge takes repeated measurements of a device's peak FLOP/s and bandwidth.
type gauge struct {
	Limits
	typ device.DType  // the workload's compute dtype
	d   time.Duration // duration of each measurement
}

// peaks measures peak FLOP/s in f32, and in bf16 if the workload uses it. The bandwidth is
// carried over from last.
func (g gauge) peaks(last rates) rates {
	last.f32 = g.PeakFLOPS(device.F32, g.d)
	last.bf16 = last.f32
	if g.typ == device.BF16 {
		last.bf16 = g.PeakFLOPS(device.BF16, g.d)
	}
	return last
}

// all measures peak FLOP/s and bandwidth, taking the higher of copy and triad bandwidth.
func (g gauge) all() rates {
	return g.peaks(rates{bandwidth: max(g.CopyBandwidth(g.d), g.TriadBandwidth(g.d))})
}
