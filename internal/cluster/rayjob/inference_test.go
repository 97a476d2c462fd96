package rayjob

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/cluster/upload"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// generateSuffix, after a scenario's storage, makes its job that of deploy generate.
const generateSuffix = " generate"

var inferenceScenarios = []scenario{
	{"head" + generateSuffix, false, false},
	{"claim" + generateSuffix, true, false},
	{"s3" + generateSuffix, false, true},
	{"s3" + generateSuffix, true, true},
}

func TestInferenceJobKeepsItsOnlyCopy(t *testing.T) {
	testtier.Long(t)
	u := newUser(t, "head"+generateSuffix)
	u.runUntil(u.submitted)
	u.settle()
	if u.idleWorkers() {
		t.Error("the job has ended, but its workers run")
	}
	u.expect(u.delete(false), exit.Usage, `only on its head pod`)

	u.write(".", "rows.jsonl", `{"prompt": "another"}`)
	u.expect(u.run(), exit.Usage, `other inputs .*the uploaded files`)
	u.write(".", "rows.jsonl", `{"text": "one"}`)
	var delivered string
	deliver := func(r *Request) { r.Deliver = func(dir string) error { delivered = dir; return nil } }
	u.expect(u.run(deliver), 0, `replies: runs/a/replies.jsonl\n`, `deleted RayJob`)
	if delivered != "runs/a" {
		t.Errorf("delivered %q", delivered)
	}
	u.expectModel("runs/a")
}

func TestInferenceJobWithoutItsRepliesIsKept(t *testing.T) {
	u := newUser(t, "head"+generateSuffix)
	u.runUntil(u.submitted)
	u.settle()
	u.locked(func() {
		check(t, os.Remove(filepath.Join(u.path(u.clusters[u.job().Status.RayClusterName], u.job().location().path()), "replies.jsonl")))
	})
	u.expect(u.run(), exit.Lost, `its results are not there`, `left as it is`)
}

func TestInferenceJobIsCheckedBeforeItIsCreated(t *testing.T) {
	testtier.Long(t)
	u := newUser(t, "head"+generateSuffix)
	check(t, hubmodel.Write("runs/first/model", 4))
	u.write("runs/first", "config.yaml", `{data: {path: [train.jsonl], template: {prompt: "{{ a }}", completion: "{{ b }}"}}}`)
	u.write("runs/first", "run.json", "{}")
	u.settings = append(u.settings, "model=runs/first/model", "train.weights=load", "train.inference=task")

	u.write(".", "rows.jsonl", `{"a": "one", "b": "two"}`+"\n"+`{"a": "three"`)
	u.expect(u.run(), exit.Usage, `rows.jsonl:2`)
	u.write(".", "rows.jsonl", `{"a": "one", "b": "two"}`)
	r := request(t, u.options, u.settings...)
	if m, err := render(t.Context(), r); err != nil || !slices.Contains(submission(m.job, r).Files.Only, "runs/first/config.yaml") {
		t.Errorf("the run's config is not uploaded (%v)", err)
	}

	writeNoise(t, "runs/first/model/model.safetensors")
	check(t, os.Truncate("runs/first/model/model.safetensors", upload.MaxBytes))
	u.expect(u.run(), exit.Usage, `aws s3 cp runs/first/config.yaml s3://BUCKET/runs/first/config.yaml\n`, `aws s3 sync .* runs/first/model s3://BUCKET/runs/first/model\n`,
		`write s3://BUCKET/runs/first/model for runs/first/model\n`, `--service-account`, `--volume-claim`)
	if u.workers > 0 || u.jobsLeft() > 0 {
		t.Errorf("%d clusters had workers, and %d RayJobs are left", u.workers, u.jobsLeft())
	}
}
