package predict

import "github.com/gofsdp/gofsdp/fsdp"

// referenceSwap prices fsdp.Engine.WithReference without its forward passes: three copies of the master
// weights, which overlap with nothing, and two refreshes of the compute weights. A sketch lacks the latter.
func (m *costModel) referenceSwap(stages []*fsdp.Plan) (total Prediction) {
	const copies, refreshes = 3, 2
	if !m.plan.Reference {
		return total
	}
	var bytes float64
	for _, row := range m.plan.Memory() {
		if row.Kind == fsdp.Parameters {
			bytes += copies * float64(row.Bytes)
		}
	}
	if m.plan.GPU {
		total.Offload = bytes / m.hw.HostBandwidth.Value
	} else {
		total.Compute = 2 * bytes / m.hw.MemoryBandwidth.Value // read and written
	}
	total.Step = total.Offload + total.Compute
	total.add(m.replay(stages, &m.plan.Refresh), refreshes)
	return total
}
