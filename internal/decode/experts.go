package decode

import "github.com/gofsdp/gofsdp/fsdp"

// The rows of a prefill pass that suit a dense GEMM, and the most that a mixture of experts gets, on CPUs and on GPUs.
const (
	cpuDenseRows, cpuExpertRows = prefill, 1024
	gpuDenseRows, gpuExpertRows = 512, 4096
)

// WidenForExperts returns plan with prefill passes in which each expert gets about as many rows as a dense model's
// weights do, or as near to that as spare bytes of device memory allow. Otherwise it returns plan.
func WidenForExperts(plan *fsdp.Plan, spare int64, build func(fsdp.Options) (*fsdp.Plan, error)) *fsdp.Plan {
	o, has := plan.Options, plan.Decoding
	if !HasExpertPrefill(o) {
		return plan
	}
	experts := o.Model.Experts
	rows := min(cpuDenseRows*experts.Count/experts.Chosen, cpuExpertRows)
	if o.GPU {
		rows = min(gpuDenseRows*experts.Count/experts.Chosen, gpuExpertRows)
	}
	limit := deviceBytes(plan) + max(spare, deviceBytes(plan)/inputsShare)
	for n := min(rows/has.Seqs, has.CacheLen); n > has.Prefill; n /= 2 {
		o.Decoding.Prefill = n
		if wide, err := build(o); err == nil && deviceBytes(wide) <= limit {
			return wide
		}
	}
	return plan
}

// HasExpertPrefill reports whether WidenForExperts applies to a plan of o.
func HasExpertPrefill(o fsdp.Options) bool { return o.Model.Experts.Count > 0 && o.Decoding.Seqs > 0 }
