package jobtime

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
)

func TestPreparationOverlapsTheDownload(t *testing.T) {
	for _, c := range []struct {
		name   string
		bytes  int64
		cpus   int
		source Storage
		want   float64
	}{
		{"small data", 1e6, 40, Disk, 0},
		{"two passes at the reader's speed", 10e9, 40, Disk, 200},
		{"few CPUs", 10e9, 2, Disk, 500},
		{"beside 100 s of download", 10e9, 40, Hub, 100},
		{"hidden by the download", 1e9, 40, Hub, 1},
	} {
		j := newJob(t, "")
		j.CPUs = c.cpus
		j.Source = c.source
		j.Volume = func() autoplan.Volume { return autoplan.Volume{Steps: 100, Text: autoplan.TextSize{Bytes: c.bytes}} }
		if got := j.Estimate().Phase(Prepare); math.Round(got) != c.want {
			t.Errorf("%s: %.1f s, want %v", c.name, got, c.want)
		}
	}
}

func TestPreparePricesImages(t *testing.T) {
	j := newJob(t, "")
	j.CPUs = 10
	j.Source = Disk
	j.Volume = func() autoplan.Volume {
		return autoplan.Volume{Steps: 100, Text: autoplan.TextSize{JPEGPixels: 600e9, OtherPixels: 10e9}}
	}
	if got := j.Estimate().Phase(Prepare); math.Round(got) != 140 {
		t.Errorf("%.1f s, want 140", got)
	}
}
