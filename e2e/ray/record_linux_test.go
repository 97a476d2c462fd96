package e2e

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

// withRecordFlags adds the note, settings and planted secrets that checkRecord looks for.
func withRecordFlags(flags ...string) []string {
	return append(flags, "--set=run.note=from Ray", "--env=FI_LOG_LEVEL=warn", "--env=HARMLESS=planted",
		"--env=NCCL_COLLECTOR=https://files.invalid/?id=planted")
}

// checkRecord checks run.json of a run on eight simulated GPUs.
func (s *suite) checkRecord(t *testing.T) {
	rec, err := record.At(s.head.Path(runDir(t))).ReadRun()
	check(t, err)
	version, err := s.api.Version(t.Context())
	check(t, err)
	d, _ := rec.Deployment.Get()
	job, _ := d.Ray.Get()
	t.Logf("deployment: %+v", d)
	env := job.RuntimeEnv
	if rec.Note != "from Ray" || d.Scheduler != "ray" || job.Version != record.Known(version) || job.JobID != jobID(t) ||
		!strings.HasPrefix(env["working_dir"], "gcs://") || env["env_vars.FI_LOG_LEVEL"] != "warn" || env["env_vars.HARMLESS"] != "REDACTED" {
		t.Errorf("wrong note %q or deployment", rec.Note)
	}
	a := rec.Attempts[0]
	if len(a.Phases) != 8 || len(a.RankStats) != 8 {
		t.Errorf("phases %v, %d ranks", a.Phases, len(a.RankStats))
	}
	for _, node := range a.Nodes {
		sw, _ := node.Software.Get()
		if sw.BinaryDigest != rec.BinaryDigest || sw.Settings["FI_LOG_LEVEL"] != "warn" || sw.Settings["NCCL_NET"] != "Libfabric" {
			t.Errorf("node %d: %+v", node.Number, sw)
		}
	}
	for _, r := range a.RankStats {
		if r.GPUMemory.Planned == 0 || r.GPUMemory.Measured.Reason() != "" || r.ComputeSeconds.Reason() != "" {
			t.Errorf("incomplete: %+v", r)
		}
	}
	const noMatch = 1
	start(t, s.head.Command("grep", "-rlF", "-e", "planted", "-e", rayToken, "-e", hubToken, runDir(t))).expect(t, noMatch)
}

// checkFailureRecord checks that a run that failed before training says where and why.
func (s *suite) checkFailureRecord(t *testing.T, code int) {
	dir := runDir(t)
	if strings.HasSuffix(t.Name(), "DiskTooSmall") {
		// The small disk is mounted only in the head's namespace.
		dir = "/tmp/" + jobID(t)
		start(t, s.head.Command("cp", "-r", "/small/"+jobID(t), dir)).expect(t, 0)
	}
	rec, err := record.At(s.head.Path(dir)).ReadRun()
	check(t, err)
	if d, _ := rec.Deployment.Get(); d.Scheduler != "ray" || rec.Outcome.ExitCode != record.Known(code) || len(rec.Attempts[0].Phases) == 0 {
		t.Errorf("record %+v", rec)
	}
}
