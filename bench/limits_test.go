package bench

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
)

// fixedRateDevice is the reference device with constant peak FLOP/s and bandwidth.
type fixedRateDevice struct {
	device.Device
	rates
}

func (m fixedRateDevice) PeakFLOPS(typ device.DType, _ time.Duration) float64 { return m.peak(typ) }
func (m fixedRateDevice) CopyBandwidth(time.Duration) float64                 { return m.bandwidth }
func (m fixedRateDevice) TriadBandwidth(time.Duration) float64                { return m.bandwidth / 2 }

func TestRooflineTimeIsMaxOfComputeAndMemoryTime(t *testing.T) {
	r := rates{f32: 100, bf16: 200, bandwidth: 10}
	for name, c := range map[string]struct {
		typ   device.DType
		cost  device.Cost
		want  float64
		bound Bound
	}{
		"many FLOPs are compute-bound":         {device.F32, device.Cost{FLOPs: 1000, Bytes: 10}, 10, ByCompute},
		"many bytes are memory-bound":          {device.F32, device.Cost{FLOPs: 100, Bytes: 50}, 5, ByMemory},
		"bf16 uses the bf16 peak FLOP/s":       {device.BF16, device.Cost{FLOPs: 1000, Bytes: 10}, 5, ByCompute},
		"memory bound is independent of dtype": {device.BF16, device.Cost{FLOPs: 100, Bytes: 50}, 5, ByMemory},
		"zero cost is compute-bound at 0 s":    {device.F32, device.Cost{}, 0, ByCompute},
	} {
		t.Run(name, func(t *testing.T) {
			got, bound := r.limit(c.typ, c.cost)
			if got != c.want || bound != c.bound {
				t.Errorf("%v by %s, want %v by %s", got, bound, c.want, c.bound)
			}
		})
	}
}

func TestMeanRatesAveragesTwoMeasurements(t *testing.T) {
	if got, want := meanRates(rates{1, 2, 3}, rates{3, 6, 9}), (rates{2, 4, 6}); got != want {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestGaugeUsesHigherBandwidthAndMeasuresBF16PeakOnlyForBF16(t *testing.T) {
	m := fixedRateDevice{f32: 100, bf16: 200, bandwidth: 10}
	if got, want := (gauge{Limits: m, typ: device.F32}).all(), (rates{100, 100, 10}); got != want {
		t.Errorf("f32: %v, want %v", got, want)
	}
	if got, want := (gauge{Limits: m, typ: device.BF16}).peaks(rates{bandwidth: 7}), (rates{100, 200, 7}); got != want {
		t.Errorf("bf16: %v, want %v", got, want)
	}
}

func TestLimitsOfRejectsDeviceWithoutPeakFLOPSOrBandwidth(t *testing.T) {
	dev := testdevice.NewReference()
	defer dev.Close()
	for name, d := range map[string]device.Device{
		"no Limits methods": dev,
		"zero peak FLOP/s":  fixedRateDevice{Device: dev},
		"zero bandwidth":    fixedRateDevice{dev, rates{f32: 1, bf16: 1}},
	} {
		if _, err := LimitsOf(d); err == nil || !strings.Contains(err.Error(), "reference") || !strings.Contains(err.Error(), "CGO_ENABLED=1") {
			t.Errorf("%s: %v, want an error with the device's name and a remedy", name, err)
		}
	}
}

func TestSpreadOfComputesMedianMinAndMax(t *testing.T) {
	for name, c := range map[string]struct {
		xs   []float64
		want Spread
	}{
		"odd count":  {[]float64{9, 1, 2}, Spread{2, 1, 9, 3}},
		"even count": {[]float64{4, 1, 2, 9}, Spread{3, 1, 9, 4}},
		"one value":  {[]float64{5}, Spread{5, 5, 5, 1}},
		"no values":  {nil, Spread{}},
	} {
		if got := SpreadOf(c.xs); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
	xs := []float64{2, 1}
	SpreadOf(xs)
	if xs[0] != 2 {
		t.Error("the measurements were sorted in place")
	}
}

func near(a, b float64) bool { return math.Abs(a-b) <= 1e-9*math.Max(math.Abs(a), math.Abs(b)) }
