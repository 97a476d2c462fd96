package jobtime

import "slices"

// Rate is an assumption of an estimate.
type Rate struct {
	Name  string  `json:"name"`
	Value float64 `json:"value"`
	Unit  string  `json:"unit"`
	scale float64 // converts Value to bytes and seconds
}

// None of these was measured on a cluster. The CPU costs were measured once on one EPYC core.
var (
	coldStartTime = Rate{"cold start", 8, "min", 60}
	gpuStartTime  = Rate{"GPU startup", 20, "s", 1}

	hubRate    = Rate{"Hub", 60, "MB/s per connection", 1e6}
	diskRate   = Rate{"disk", 125, "MiB/s", 1 << 20} // a default gp3 volume
	s3Rate     = Rate{"S3", 1.2, "GB/s per node", 1e9}
	uploadRate = Rate{"upload of inputs", 10, "MB/s", 1e6}
	s3Latency  = Rate{"S3 request", 50, "ms", 1e-3}
	fetchRate  = Rate{"fetch", 25, "MB/s", 1e6}

	hashCost      = Rate{"hashing", 0.8, "CPU-s/GB", 1e-9}
	loadCost      = Rate{"loading", 2.7, "CPU-s/GB", 1e-9} // with NF4, which bounds the other types
	exportCost    = Rate{"export", 10, "CPU-s/GB", 1e-9}   // with a merge, likewise
	exportNF4Cost = Rate{"export", 13, "CPU-s/GB", 1e-9}
)

// rate returns r in bytes and seconds, and lists it among the assumptions.
func (e *Estimate) rate(r Rate) float64 {
	if !slices.Contains(e.Rates, r) {
		e.Rates = append(e.Rates, r)
	}
	return r.Value * r.scale
}
