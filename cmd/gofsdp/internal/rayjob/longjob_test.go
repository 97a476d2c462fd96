package rayjob

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/jobtime"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestDurationWarnings(t *testing.T) {
	for _, c := range []struct {
		hours, deadline time.Duration
		durable         bool
		setting, want   string
	}{
		{hours: 3, deadline: 3, want: `^$`},
		{hours: 45, durable: true, want: `^$`},
		{hours: 45, deadline: 12, durable: true, want: `^.* 45.0 h, but --active-deadline ends it after 12.0 h:\n  - shorten the job\n  - or pass --active-deadline 68h$`},
		{hours: 45, deadline: 68, want: `^.*only checkpoints are on the head pod.*:\n  - pass --volume-claim CLAIM\n  - or .*$`},
		{hours: 45, deadline: 12, want: `--active-deadline.*\n.*only checkpoints`},
		{hours: 5, durable: true, setting: "run.checkpoint.every=off", want: `saves no checkpoints`},
		{hours: 5, setting: "train.inference=generate", want: `its output is only on the head pod`},
	} {
		r := request(t, deploy.Options{ActiveDeadline: c.deadline * time.Hour}, strings.Fields("data.path=rows.jsonl "+c.setting)...)
		fetching := jobtime.Phase{Name: jobtime.Fetch, Seconds: 7200}
		e := jobtime.Estimate{Complete: true, Seconds: (c.hours * time.Hour).Seconds() + fetching.Seconds, Phases: []jobtime.Phase{fetching}}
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
