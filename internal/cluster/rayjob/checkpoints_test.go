package rayjob

import (
	"testing"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestAutoFinalCheckpoint(t *testing.T) {
	for _, c := range []struct {
		options       deploy.Options
		storage, want string
	}{
		{deploy.Options{}, "runs", "never"},
		{deploy.Options{KeepCluster: true}, "runs", "auto"},
		{deploy.Options{}, "s3://bucket", "auto"},
		{deploy.Options{VolumeClaim: "v"}, "runs", "auto"},
		{deploy.Options{VolumeClaim: "v"}, "/elsewhere", "never"},
		{deploy.Options{RayCluster: "c"}, "runs", "never"},
		{deploy.Options{RayCluster: "c"}, "/fsx/runs", "auto"},
	} {
		r := request(t, c.options, "run.checkpoint.final=auto", "run.storage_path="+c.storage)
		r.autoFinal = true
		r.resolveCheckpoints(nil)
		if r.Config.Run.Checkpoint.Final != c.want {
			t.Errorf("%+v: got %s", c, r.Config.Run.Checkpoint.Final)
		}
	}
}

func TestAttachWithOtherCheckpointFlags(t *testing.T) {
	testtier.Long(t)
	u := newUser(t, "head")
	expectFinal := func(want string) {
		t.Helper()
		if got := u.launched[len(u.launched)-1].Final; got != want {
			t.Errorf("the job ran with final: %s, want %s", got, want)
		}
	}
	u.expect(u.run(), 0)
	expectFinal("always")

	u.settings = append(u.settings, "run.checkpoint.final=auto")
	u.runUntil(u.submitted)
	u.expect(u.run(setting("run.checkpoint.final=always")), exit.Usage, `another config`)
	u.expect(u.run(withCheckpoints), 0, `attached`, `saves no final checkpoint`)
	expectFinal("never")

	u.runUntil(u.submitted, withCheckpoints)
	u.expect(u.run(retry), 0, `--retry has no effect`)
	expectFinal("auto")

	u.failures = 1
	u.expect(u.run(), exit.Lost)
	u.expect(u.run(retry, withCheckpoints), 0)
	expectFinal("auto")
}
