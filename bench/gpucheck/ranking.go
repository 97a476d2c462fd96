package gpucheck

import (
	"cmp"
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// KernelShare is the speed of one of gofsdp's own kernels in a workload, over all its launches there.
type KernelShare struct {
	Kernel   string `json:"kernel"`
	Workload string `json:"workload"`
	Limit    string `json:"limit"` // compute or memory, for its longest launch
	// OfPeak is the roofline's time over the kernel's, and OfTime the kernel's time over the workload's.
	OfPeak float64 `json:"share_of_peak"`
	OfTime float64 `json:"share_of_time"`
}

// addKernelShares records the share of the peak of each of our kernels among ops, which are sorted by their time.
// seconds is the time of the whole workload.
func (c *check) addKernelShares(l roofline, workload string, ops []*recordedOp, seconds float64) {
	var shares []KernelShare
	for _, o := range ops {
		switch o.op.(type) {
		case *device.MatMul, *device.Copy, *device.Fill: // mostly cuBLAS's and the driver's
			continue
		}
		if o.count == 0 {
			continue
		}
		bound, by := l.bound(o.op)
		i := slices.IndexFunc(shares, func(s KernelShare) bool { return s.Kernel == device.Name(o.op) })
		if i < 0 {
			i = len(shares)
			shares = append(shares, KernelShare{Kernel: device.Name(o.op), Workload: workload, Limit: by})
		}
		shares[i].OfPeak += bound * float64(o.count) / seconds // divided by OfTime below
		shares[i].OfTime += o.total() / seconds
	}
	for _, s := range shares {
		if s.OfTime > 0 {
			s.OfPeak /= s.OfTime
			c.outcome.Kernels = append(c.outcome.Kernels, s)
		}
	}
}

// minRankedTime is the least share of a workload's time for which a kernel is worth tuning.
const minRankedTime = 0.01

// kernelRanking returns the kernels of all parts, with the lowest share of the peak first.
func (r *Result) kernelRanking() Table {
	var shares []KernelShare
	for _, p := range r.Parts {
		shares = append(shares, p.Kernels...)
	}
	slices.SortStableFunc(shares, func(a, b KernelShare) int { return cmp.Compare(a.OfPeak, b.OfPeak) })
	t := Table{
		Title:   "gofsdp's own kernels, with the lowest share of the peak first",
		Columns: []Column{{"kernel", Text}, {"workload", Text}, {"limit", Text}, {"share of peak", Share}, {"share of the workload's time", Share}},
		Note: "The peaks are this GPU's measured cuBLAS GEMM and copy. FLOPs and bytes are theoretical minimums, so work that a kernel repeats " +
			"lowers its share. Kernels that take less than 1 % of a workload's time are left out.",
	}
	for _, s := range shares {
		if s.OfTime >= minRankedTime {
			t.add(s.Kernel, s.Workload, s.Limit, s.OfPeak, s.OfTime)
		}
	}
	return t
}
