package backend

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
)

func TestGraphsAreOffByDefaultOnOldDrivers(t *testing.T) {
	for _, c := range []struct {
		cuda, kernel, setting string
		graphs                bool
		warning               string
	}{
		{"12.4", "550.54.15", "auto", true, ""},
		{"13.0", "", "auto", true, ""},
		{"13.0", "580.65.06", "off", false, ""},
		{"12.2", "535.161.08", "auto", false, "so they are off there"},
		{"12.3", "", "auto", false, "so they are off there"},
		{"13.0", "535.161.08", "auto", false, "so they are off there"}, // cuda-compat
		{"12.2", "535.161.08", "on", true, "may run out of memory"},
		{"12.2", "535.161.08", "off", false, ""},
	} {
		var opened cuda.Options
		g := &GPUs{
			Kind: CUDA, costlyGraphs: graphsAreCostly(c.cuda, c.kernel),
			Report: cuda.Report{State: cuda.Ready, Devices: []cuda.Properties{{Name: "NVIDIA L4"}}},
			Open:   func(o cuda.Options) (device.Device, error) { opened = o; return nil, nil },
		}
		s := config.Scaling{Workers: 1, Nodes: 1, Device: CUDA, Graphs: c.setting}
		var notes strings.Builder
		choice, err := g.Choose(s, &notes)
		if err == nil {
			_, err = choice.Open(s)
		}
		if err != nil || opened.Graphs != c.graphs || (notes.Len() == 0) != (c.warning == "") ||
			!strings.Contains(notes.String(), c.warning) {
			t.Errorf("%+v: got graphs %v, warnings %q, error %v", c, opened.Graphs, &notes, err)
		}
	}
}
