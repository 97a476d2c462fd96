//go:build sim && cgo && linux

package gpucheck_test

import (
	"testing"

	"github.com/gofsdp/gofsdp/gpucheck"
)

func TestCollectivesOnThreeGPUs(t *testing.T) {
	if o := runOn(t, 3, "nccl-all", func(*gpucheck.Machine) {}); o.State != gpucheck.OK {
		t.Errorf("%s: %s", o.State, o.Reason)
	}
}
