//go:build sim && cgo && linux

package gpucheck_test

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/bench/gpucheck"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
)

func TestCollectivesOnThreeGPUs(t *testing.T) {
	if o := runOn(t, 3, "nccl-all", func(*gpucheck.Machine) {}); o.State != gpucheck.OK {
		t.Errorf("%s: %s", o.State, o.Reason)
	}
}

func TestWrongCollectiveOnOneRankIsReportedFirst(t *testing.T) {
	o := run(t, "nccl-all", func(m *gpucheck.Machine) {
		healthy := m.Open
		corruptCollectives(m)
		faulty := m.Open
		m.Open = func(o cuda.Options) (device.Device, error) {
			if o.Ordinal == 1 {
				return faulty(o)
			}
			return healthy(o)
		}
	})
	if first, _, _ := strings.Cut(o.Reason, "\n"); o.State != gpucheck.Failed || !strings.Contains(first, "element 3 of 1024 is 99") {
		t.Errorf("%s: %s", o.State, o.Reason)
	}
}
