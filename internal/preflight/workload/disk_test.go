package workload

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestRenderCountsHubDatasetsAndRejectsSmallDisks(t *testing.T) {
	testtier.Long(t)
	const repo, rows = "hub/datasets--owner--rows/", "data.path=hf://datasets/owner/rows"
	commit := strings.Repeat("a", 40)
	inProject(t, map[string]string{
		repo + "refs/main": commit,
		repo + "trees/" + commit + ".json": fmt.Sprintf(`{"format_version": 1, "files": {
			"train.jsonl": {"size": %d, "blob_id": %[2]q}, "validation.jsonl": {"size": %[3]d, "blob_id": %[2]q}}}`, 200<<30, commit, 1<<30),
	})
	type options = deploy.Options
	// Qwen2.5-1.5B's download has 2.9 GiB, its export 5.8 GiB and a checkpoint 17.3 GiB.
	for _, c := range []struct {
		settings string
		options  options
		want     string
	}{
		{rows, options{}, "ephemeral-storage: 604Gi"},
		{rows + " data.validation=hf://datasets/owner/rows", options{}, "ephemeral-storage: 607Gi"},
		{rows + " data.max_bytes=1073741824", options{}, "ephemeral-storage: 206Gi"},
		{rows, options{VolumeClaim: "v", Env: []string{"HF_HOME=/fsx/hf"}}, "ephemeral-storage: 401Gi"},
		{rows + " data.cache_dir=/fsx/cache", options{VolumeClaim: "v"}, "ephemeral-storage: 204Gi"},
		{"data.path=hf://datasets/owner/other", options{}, "the size of hf://datasets/owner/other is not known"},
		{rows, options{WorkerDisk: "200Gi"}, "error: --worker-disk: 200Gi is less than the 203 GiB"},
		{rows, options{WorkerDisk: "300Gi"}, "--worker-disk is 300Gi, but"},
		{rows, options{WorkerDisk: "0"}, "kind: RayJob"},
		{"", options{WorkerDisk: "2Gi"}, "error: --worker-disk: 2Gi"},
		{"", options{HeadDisk: "20Gi"}, "error: --head-disk: 20Gi"},
		{"", options{HeadDisk: "30Gi"}, "--head-disk is 30Gi, but"},
		{"run.storage_path=s3://bucket/runs train.export=f32", options{HeadDisk: "5Gi"}, "error: --head-disk: 5Gi"},
		{"run.storage_path=s3://bucket/runs train.export=f32", options{HeadDisk: "6Gi"}, "ephemeral-storage: 6Gi"},
		{"", options{HeadDisk: "1Gi", VolumeClaim: "v"}, "ephemeral-storage: 1Gi"},
	} {
		m, err := render("model: Qwen/Qwen2.5-1.5B\ndata: {path: [random]}\nscaling: {device: cpu, num_workers: 1, nodes: 1}", c.options, strings.Fields(c.settings)...)
		got := fmt.Sprintf("%s%s", m.YAML, m.Warnings)
		if err != nil {
			got = fmt.Sprint("error: ", err)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%q with %+v: %q is not in %s", c.settings, c.options, c.want, got)
		}
	}
}

func TestSampledTokenCacheReplacesTheRuleOfThumb(t *testing.T) {
	var cfg config.Config
	config.Bind(&cfg).Load("run.yaml", []byte("model: tiny\ndata: {path: [s3://bucket/rows]}"))
	listed := fetch.Download{Key: "data.path", Path: "s3://bucket/rows", Files: map[string]int64{"s3://bucket/rows/a.parquet": 30 << 30}}
	for sampled, want := range map[int64]int64{0: 240 << 30, 56 << 30: 56 << 30} {
		var none inputs.Files
		size := measureInputs(&cfg, deploy.Options{}, none, []fetch.Download{listed, {TokenCache: sampled}})
		if size.files != 30<<30 || size.estimated != want {
			t.Errorf("with a sampled cache of %d bytes: %+v", sampled, size)
		}
	}
}
