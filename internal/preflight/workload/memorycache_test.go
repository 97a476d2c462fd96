package workload

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestRenderKeepsDownloadsInMemoryWhereTheyFit(t *testing.T) {
	testtier.Long(t)
	const repo, rows = "hub/datasets--owner--rows/", "data.path=hf://datasets/owner/rows"
	commit := strings.Repeat("a", 40)
	inProject(t, map[string]string{
		repo + "refs/main":                 commit,
		repo + "trees/" + commit + ".json": fmt.Sprintf(`{"format_version": 1, "files": {"train.jsonl": {"size": %d, "blob_id": %q}}}`, 10<<30, commit),
	})
	type options = deploy.Options
	workerDisk := regexp.MustCompile(`(?s)workerGroupSpecs.*ephemeral-storage: (\w+)`)
	// Qwen2.5-1.5B's download has 2.9 GiB, and a checkpoint 17.3 GiB, of which each node stages half.
	for _, c := range []struct {
		settings string
		options  options
		inMemory bool
		disk     string
	}{
		{"", options{}, true, "1Gi"},
		{"", options{WorkerDisk: "2Gi"}, true, "2Gi"},
		{rows, options{}, true, "21Gi"}, // the token cache
		{rows, options{WorkerMemory: "24Gi"}, false, "34Gi"},
		{"data.path=hf://datasets/owner/other", options{}, false, "8Gi"},
		{"model=owner/unknown", options{}, false, "1Gi"},
		{"train.weights=fresh", options{}, false, "1Gi"},
		{"scaling.device=cpu", options{}, false, "4Gi"},
		{"", options{Env: []string{"HF_HOME=/tmp/hf"}}, false, "4Gi"},
		{"", options{Image: "own:1.0.0"}, false, "4Gi"},
	} {
		m, err := render("model: Qwen/Qwen2.5-1.5B\ndata: {path: [random]}"+tunedSettings, c.options, strings.Fields(c.settings)...)
		if err != nil {
			t.Fatal(err)
		}
		inMemory, disk := strings.Contains(string(m.YAML), "HF_HUB_CACHE"), workerDisk.FindStringSubmatch(string(m.YAML))[1]
		if inMemory != c.inMemory || disk != c.disk {
			t.Errorf("%q with %+v: in memory is %t with %s of disk, want %t with %s", c.settings, c.options, inMemory, disk, c.inMemory, c.disk)
		}
	}
}

func TestMemoryCacheDoesNotDisplaceCheckpointStaging(t *testing.T) {
	// The limit is 80% of 160 GiB. Each of two nodes stages half of a checkpoint.
	for _, c := range []struct {
		every                      string
		weights, ranks, checkpoint int64 // GiB
		want                       bool
	}{
		{"auto", 67, 11, 100, true},
		{"auto", 68, 11, 100, false},
		{"off", 68, 11, 100, true},
		{"auto", 68, 11, 300, true}, // that is never staged
		{"off", 136, 11, 0, false},
	} {
		cfg, _ := load("data: {path: [random]}\nscaling: {num_workers: 8, nodes: 2}")
		cfg.Run.Checkpoint.Every = c.every
		got := fitsInMemory(cfg, deploy.Options{}, inputSize{hubWeights: c.weights << 30}, c.ranks<<30, c.checkpoint<<30)
		if got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
