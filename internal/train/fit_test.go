package train

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/model"
)

// A GPU's plan counts against its own memory, and what is pinned against the host's.
func TestAPlanFitsADeviceWithMemoryOfItsOwnOrIsRefusedByWhatItLacks(t *testing.T) {
	w := work(t)
	src, err := model.Resolve(w.Model)
	if err != nil {
		t.Fatal(err)
	}
	plan, err := w.Train.NewPlan(src.Config, w.Data.SequenceLength)
	if err != nil {
		t.Fatal(err)
	}
	pinned := plan.Arenas[device.Pinned].Bytes
	own := plan.Bytes() - pinned
	if pinned == 0 || own == 0 {
		t.Fatalf("the plan has %d bytes pinned of %d", pinned, plan.Bytes())
	}
	can := func(device.Op) error { return nil }
	for name, c := range map[string]struct {
		memory int64 // of the device
		limits DeviceMemory
		wants  string // in the error; "" where it fits
	}{
		"exactly":                       {own + 100, DeviceMemory{Overhead: 100, Process: 50, Host: 2 * (pinned + 50), Ranks: 2, Lacks: can}, ""},
		"memories that are not known":   {0, DeviceMemory{Overhead: 1 << 50, Process: 1 << 50, Ranks: 8, Lacks: can}, ""},
		"a byte of the device's":        {own + 99, DeviceMemory{Overhead: 100, Lacks: can}, "of GPU memory, including 100 B of overhead, but a GPU has"},
		"a byte of the host's":          {own, DeviceMemory{Process: 50, Host: 2*(pinned+50) - 1, Ranks: 2, Lacks: can}, "2 ranks on this machine need"},
		"a byte of the host's, for one": {own, DeviceMemory{Host: pinned - 1, Lacks: can}, "1 rank on this machine needs"},
		"an operation": {own, DeviceMemory{Lacks: func(op device.Op) error {
			if _, ok := op.(*device.AttentionBackward); ok {
				return errors.New("no kernel for it")
			}
			return nil
		}}, "no kernel for it"},
	} {
		env := RankEnv{DeviceMemory: &c.limits}
		err := env.CheckFit(plan, device.Info{Name: "a GPU", Memory: c.memory})
		if (err == nil) != (c.wants == "") || err != nil && !strings.Contains(err.Error(), c.wants) {
			t.Errorf("%s: %v, want %q", name, err, c.wants)
		}
		if err != nil {
			_, again := Check(context.Background(), w, env, device.Info{Name: "a GPU", Memory: c.memory}, nil)
			if again == nil || again.Error() != err.Error() {
				t.Errorf("%s: of the run: %v, want %v", name, again, err)
			}
		}
	}
}

func TestPipelineMemoryErrorNamesStageAndAllowedSettings(t *testing.T) {
	plan, err := work(t).Train.NewPlanOver(2, 1, sharded(fsdp.Pipeline), shape, 16)
	if err != nil {
		t.Fatal(err)
	}
	gpu := DeviceMemory{Lacks: func(device.Op) error { return nil }}
	err = gpu.Check(plan, device.Info{Memory: 1})
	if err == nil || !strings.HasPrefix(err.Error(), "stage 1 of the pipeline needs") || strings.Contains(err.Error(), "offload_activations") {
		t.Errorf("got %v", err)
	}
}

func TestNoteWhenNoDraftsFit(t *testing.T) {
	w := work(t)
	w.Train.Sample = Sample{Prompts: []string{"the"}, Tokens: 4}
	for name, fits := range map[string]func(*fsdp.Plan) bool{
		"off":       nil,
		"halved":    func(p *fsdp.Plan) bool { return p.Decoding.LogitRows <= 2 },
		"no memory": func(*fsdp.Plan) bool { return false },
	} {
		var log strings.Builder
		r, err := Check(t.Context(), w, RankEnv{DraftsFit: fits}, device.Info{}, func(format string, args ...any) {
			fmt.Fprintf(&log, format, args...)
		})
		noError(t, err)
		noError(t, r.Close())
		if strings.Contains(log.String(), "note: no drafts fit") != (name == "no memory") {
			t.Errorf("%s: the log is %q", name, &log)
		}
	}
}
