package deploy

import (
	"strings"
	"testing"
)

func TestWorkerDiskWarning(t *testing.T) {
	for gib, want := range map[int64]string{137: "", 170: "leave about 160 GiB", 190: "stays Pending on a node with the published example's 200 GiB"} {
		got := strings.Join(diskWarnings(Workload{InputBytes: gib << 30, ExportBytes: 1}, Options{}), "\n")
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%d GiB of downloads: got %q, want %q", gib, got, want)
		}
	}
}

func TestHeadNeedsNoDiskForLargeExportToS3(t *testing.T) {
	for gib, want := range map[int64]string{17: "18Gi", 136: "1Gi"} {
		w := Workload{StoragePath: "s3://bucket/runs", ExportBytes: gib << 30, CheckpointBytes: 6 * gib << 30}
		if got, warnings := (Options{}).headDisk(w), diskWarnings(w, Options{}); got.String() != want || warnings != nil {
			t.Errorf("a model of %d GiB: the head requests %s, want %s; warnings: %q", gib, &got, want, warnings)
		}
	}
}
