package rayjob

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestDurationWarnings(t *testing.T) {
	for _, c := range []struct {
		hours, deadline   time.Duration
		durable, packaged bool
		setting, want     string
	}{
		{hours: 3, deadline: 3, want: `^$`},
		{hours: 45, durable: true, packaged: true, want: `^$`},
		{hours: 45, durable: true, want: `nothing resubmits it.*\n.*--package URI --sidecar.*\n.*run.processes.start_within$`},
		{hours: 45, deadline: 12, durable: true, packaged: true, want: `^.* 45.0 h, but --active-deadline ends it after 12.0 h:\n  - shorten the job\n  - or pass --active-deadline 68h$`},
		{hours: 45, deadline: 68, want: `^.*only checkpoints are on the head pod.*:\n  - pass --volume-claim CLAIM\n  - or .*$`},
		{hours: 45, deadline: 12, want: `--active-deadline.*\n.*only checkpoints`},
		{hours: 5, durable: true, setting: "run.checkpoint.every=off", want: `saves no checkpoints`},
		{hours: 5, setting: "train.inference=generate", want: `its output is only on the head pod`},
	} {
		r := request(t, deploy.Options{ActiveDeadline: c.deadline * time.Hour}, strings.Fields("data.path=rows.jsonl "+c.setting)...)
		if c.packaged {
			r.Render.Package = "s3://bucket/job.zip"
		}
		fetching := jobtime.Phase{Name: jobtime.Fetch, Seconds: 7200}
		e := jobtime.Estimate{
			Complete: true,
			Seconds:  (c.hours * time.Hour).Seconds() + fetching.Seconds,
			Phases:   []jobtime.Phase{fetching},
		}
		if got := strings.Join(r.durationWarnings(e, c.durable), "\n"); !regexp.MustCompile(c.want).MatchString(got) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestRunWarnsBeforeCreatingLongJob(t *testing.T) {
	testtier.Long(t)
	u := newUser(t, "small head")
	u.headNodeDisk = 100 << 30
	u.options.ActiveDeadline = 12 * time.Hour
	u.expect(u.run(setting("train.steps=100000000")), 0,
		`(?s)Predicted job.*warning: [^\n]*--active-deadline ends it.*warning: [^\n]*only checkpoints.*created RayJob`)
}

func TestAttachToRunningJobWarnsOfGrownPrefix(t *testing.T) {
	u := newUser(t, "head")
	u.settings = append(u.settings, "data.validation=s3://bucket/held")
	held := filepath.Join(u.dir, "s3", "bucket", "held")
	u.write(held, "a.jsonl", "one")
	u.runUntil(u.submitted)
	u.write(held, "b.jsonl", "two")
	u.expect(u.run(), 0, `(?s)warning: s3://bucket/held has changed since .*attached`)
}
