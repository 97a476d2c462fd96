package predict

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

func profileOf(instance string) hardware.Profile {
	i, _ := hardware.LookupInstance(instance)
	return i.Profile()
}

// secondsAlone returns the time of one collective within the mesh's rows.
func secondsAlone(op collective.Op, hw hardware.Profile, mesh fsdp.Mesh) float64 {
	m := &costModel{plan: &fsdp.Plan{Mesh: mesh}, hw: hw, ranksPerNode: hw.GPUs}
	return newTimeline(m, []fsdp.Step{{Op: op, Axis: fsdp.Within}}).run().Step
}

func TestShiftCost(t *testing.T) {
	assumed := profileOf("g6.12xlarge")
	measured, slowNetwork := assumed, assumed
	measured.IntraNodeShift, measured.IntraNodeShiftLatency.Value = hardware.Rate{Value: 3e9, Measured: true}, 2e-5
	measured.InterNodeShift, measured.InterNodeShiftLatency.Value = hardware.Rate{Value: 1e9, Measured: true}, 7e-5
	slowNetwork.InterNode.Value = 2e9
	const bytes, filled = 4e6, 4e6 + 128<<10
	for _, c := range []struct {
		name   string
		hw     hardware.Profile
		stages int
		want   float64
	}{
		{"two channels within a node", assumed, 4, 10e-6 + filled/6e9},
		{"one channel across nodes", assumed, 8, 85e-6 + filled/3e9},
		{"a network slower than a channel", slowNetwork, 8, 85e-6 + filled/2e9},
		{"the adapters of one GPU", profileOf("p5.48xlarge"), 16, 85e-6 + filled/42e9},
		{"measured within a node", measured, 4, 2e-5 + bytes/3e9},
		{"measured across nodes", measured, 8, 7e-5 + bytes/1e9},
	} {
		got := secondsAlone(&collective.Shift{Data: device.Tensor{Type: device.F32, Len: bytes / 4}},
			c.hw, fsdp.Mesh{Across: 1, Within: c.stages})
		if math.Abs(got/c.want-1) > 1e-9 {
			t.Errorf("%s: %g s, want %g", c.name, got, c.want)
		}
	}
}

func TestRingLatencyCountsEveryHop(t *testing.T) {
	for _, c := range []struct {
		ranks int
		shard int64 // bytes
		want  float64
	}{
		{4, 1024, 3*10e-6 + (3+1)*1024/6e9},
		{8, 1024, 5*10e-6 + 2*75e-6 + (7+1)*1024/4.2e9},
		{8, 4 << 20, 5*10e-6 + 2*75e-6 + (7*4<<20+512<<10)/4.2e9},
	} {
		data := device.Tensor{Type: device.F32, Len: int64(c.ranks) * c.shard / 4}
		for _, op := range []collective.Op{&collective.AllGather{Data: data}, &collective.ReduceScatter{Data: data}} {
			if got := secondsAlone(op, profileOf("g6.12xlarge"), fsdp.Mesh{Across: 1, Within: c.ranks}); math.Abs(got/c.want-1) > 1e-9 {
				t.Errorf("%T, %+v: got %g s", op, c, got)
			}
		}
	}
}

func TestRangeVariesAssumedLatencies(t *testing.T) {
	s := shallowSearch(t, 16, 1)
	s.Base.Strategy = fsdp.Pipeline
	s.Base.Mesh = fsdp.Mesh{Across: 1, Within: 8}
	s.Base.Model.Layers = 8
	plan, err := fsdp.Sketch(s.Base)
	if err != nil {
		t.Fatal(err)
	}
	hw := s.Hardware
	hw.IntraNodeShift, hw.InterNodeShift = hw.IntraNode, hw.InterNode
	for _, r := range []*hardware.Rate{
		&hw.IntraNode, &hw.InterNode, &hw.IntraNodeShift, &hw.InterNodeShift, &hw.HostBandwidth, &hw.Contention,
	} {
		r.Measured = true
	}
	doubled := hw
	doubled.IntraNodeLatency.Value, doubled.InterNodeLatency.Value = 20e-6, 150e-6
	if low, high := s.Workload().Range(plan, hw, 4); low != (Workload{}).Replay(plan, hw, 4).Step ||
		high != (Workload{}).Replay(plan, doubled, 4).Step || high <= low {
		t.Errorf("with assumed latencies, the range is %g to %g s", low, high)
	}
	hw.IntraNodeLatency.Measured, hw.InterNodeLatency.Measured = true, true
	if low, high := s.Workload().Range(plan, hw, 4); low != high {
		t.Errorf("with everything measured, the range is %g to %g s", low, high)
	}
}
