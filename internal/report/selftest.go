package report

import (
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

const examineGPU = "Run the gpu-check command from the error, and replace the node if it fails."

// selfTestClaim requires a record with a self-test, which only runs on GPUs have.
func (r *run) selfTestClaim() Claim {
	t := r.SelfTest
	switch t.Result {
	case "off":
		return notTested.because("The self-test was turned off.").next("Set scaling.self_test: true.")
	case "failed":
		return notShown.because("%s.", strings.Join(t.Mismatches, ". ")).next(examineGPU)
	}
	c := shown.because("Before training, every GPU gave correct results for small cases of %s and %s.",
		text.Count(t.Operations, "operation"), text.Count(t.Collectives, "collective"))
	if len(t.Untested) > 0 {
		c.Evidence += " There was no case for: " + strings.Join(t.Untested, "; ") + "."
	}
	if r.simulated() {
		return notTested.because("%s The GPUs were simulated.", c.Evidence).next("Train on real GPUs.")
	}
	return c.next("Run gofsdp gpu-check to test full-size GEMMs and whole training steps.")
}
