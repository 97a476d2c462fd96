package record

// SelfTest is the result of the checks that a run on GPUs makes before its first step.
type SelfTest struct {
	// Result is "passed", "failed", or "off" if scaling.self_test is false.
	Result string `json:"result"`

	// Operations and Collectives count the checks of rank 0. Every rank makes its own.
	Operations  int     `json:"operations,omitempty"`
	Collectives int     `json:"collectives,omitempty"`
	Seconds     float64 `json:"seconds,omitempty"`

	Mismatches []string `json:"mismatches,omitempty"` // the first ones, each with its operation and GPU
	Untested   []string `json:"untested,omitempty"`   // variants of operations that have no test case
}
