package main

import (
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/record"
)

func TestResultsAreCalledAfterWhatComputes(t *testing.T) {
	h := record.Host{CPU: record.Known("AMD EPYC"), CPUs: 16}
	g := &backend.GPUs{Report: cuda.Report{Devices: []cuda.Properties{{Name: "NVIDIA H100 80GB HBM3"}, {Name: "NVIDIA H100 80GB HBM3"}}}}
	for want, found := range map[string]*backend.GPUs{"amd-epyc-16-cpus": nil, "nvidia-h100-80gb-hbm3-2-gpus": g} {
		if got := machineName(h, found); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}
