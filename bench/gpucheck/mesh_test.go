package gpucheck

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/nvml"
	"github.com/gofsdp/gofsdp/internal/record"
)

// A script stands in for gofsdp train here. The tests of cmd/gofsdp run this part with the real command.
func TestMeshPartReportsOKFailedOrNotRun(t *testing.T) {
	const l4 = 22560 << 20
	const writeRun = `cd "$(dirname "$2")"; mkdir run; echo '{"format":1}' >run/run.json; printf >run/progress.csv 'step,tokens_per_second\n`
	for name, c := range map[string]struct {
		gpus   int
		memory int64
		script string
		state  State
		reason string
	}{
		"1.5B on four L4s": {4, l4, writeRun + `1,5\n2,1000\n3,3000\n4,2000\n4,\n'`, OK, ""},
		"missing steps":    {4, l4, writeRun + `1,5\n'`, Failed, "recorded 1 step, want 4"},
		"training fails":   {4, l4, "echo rank 2 timed out; exit 4", Failed, "exit status 4: rank 2 timed out"},
		"three GPUs":       {3, l4, "", NotRun, "needs 4 GPUs"},
		"small GPUs":       {4, 8 << 30, "", NotRun, "the GPU has 8 GiB"},
	} {
		t.Run(name, func(t *testing.T) {
			m := &Machine{Gofsdp: filepath.Join(t.TempDir(), "gofsdp"), Log: io.Discard}
			if err := os.WriteFile(m.Gofsdp, []byte("#!/bin/sh\n"+c.script), 0o700); err != nil {
				t.Fatal(err)
			}
			for range c.gpus {
				m.Report.Devices = append(m.Report.Devices, cuda.Properties{Memory: c.memory})
			}
			used := int64(1 << 30) // GPU memory in use before training starts
			m.State = func(string) (nvml.Device, bool) {
				d := nvml.Device{Memory: record.Known(nvml.Memory{Used: used})}
				used = 13 << 30
				return d, true
			}
			sizes := Full()
			sizes.Warm, sizes.Timed = 1, 3
			o := Part{run: mesh}.Run(t.Context(), m, sizes)
			if o.State != c.state || !strings.Contains(o.Reason, c.reason) {
				t.Fatalf("got %s: %s; want %s: %s", o.State, o.Reason, c.state, c.reason)
			}
			if o.State == OK && (o.Figures["training tokens/s"] != 2000 || o.Figures["peak GPU memory"] != 12<<30) {
				t.Errorf("got %v, want 2000 tokens/s and 12 GiB", o.Figures)
			}
		})
	}
}
