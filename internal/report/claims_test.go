package report

import (
	"regexp"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/nccl"
)

func simulate(f *fixture) { f.Device, f.deployment.Requested.Device = record.Known("sim"), "sim" }

func slowNode(f *fixture) {
	f.attempt.RankStats[2].ComputeSeconds, f.attempt.RankStats[3].ComputeSeconds = record.Known(7.0), record.Known(7.5)
}

// slowStages is slowNode in a pipeline whose ranks have these numbers of blocks.
func slowStages(blocks ...string) func(*fixture) {
	return func(f *fixture) {
		slowNode(f)
		for rank, n := range blocks {
			f.attempt.RankStats[rank].Blocks = n + " attention"
		}
	}
}

// unevenWork is slowNode with one example per rank and step, and these FLOPs.
func unevenWork(flops ...float64) func(*fixture) {
	return func(f *fixture) {
		slowNode(f)
		f.Figures.PaddingShare = record.Known(0.6)
		f.Figures.Examples = record.Known(int64(4 * f.steps))
		for rank, n := range flops {
			f.attempt.RankStats[rank].ComputeFLOPs = n
		}
	}
}

func TestClaims(t *testing.T) {
	for _, c := range reportWith(t).Claims {
		if c.Status != shown {
			t.Errorf("unchanged fixture: %+v", c)
		}
	}
	for _, tc := range []struct {
		id       string
		want     Status
		evidence string
		change   func(*fixture)
	}{
		{"deployment", notShown, "got 2 ranks on 1 node", func(f *fixture) { f.attempt.Nodes = f.attempt.Nodes[:1] }},
		{"deployment", notShown, "(device cpu)", func(f *fixture) { f.Device = record.Known("cpu") }},
		{"deployment", notShown, "different images", func(f *fixture) { f.software[1].Image.Digest = record.Known("sha256:i2") }},
		{"deployment", notShown, "no step", func(f *fixture) { f.steps, f.Attempts[0].LastStep = 0, 0 }},
		{"deployment", shown, "simulated GPUs", simulate},

		{"transport", notTested, "simulated", simulate},
		{"transport", notTested, "simulated", func(f *fixture) { f.Figures.Transport = record.Known("efa (simulated)") }},
		{"transport", notTested, "one host", func(f *fixture) { f.hosts[1] = f.hosts[0] }},
		{"transport", notShown, "efa+tcp", func(f *fixture) { f.Figures.Transport = record.Known("efa+tcp") }},
		{"transport", notShown, "0 B sent", func(f *fixture) { f.Figures.EFABytesSent = record.Known[int64](0) }},
		{"transport", notShown, "does not name", func(f *fixture) { f.Figures.Transport = record.Known("unknown") }},
		{"transport", notShown, "EFA was required", func(f *fixture) { f.fail(2, "scaling.nccl.require is not met") }},
		{"transport", notShown, "EFA was required", func(f *fixture) { f.fail(2, "reworded"); f.Outcome.Cause = exit.CauseRequiredNetwork }},
		{"transport", shown, "never use EFA", func(f *fixture) { f.Device, f.Figures.Transport = record.Known("cpu"), record.Known("tcp") }},

		{"efficiency", notTested, "simulator", simulate},
		{"efficiency", notTested, "timed 9 steps", func(f *fixture) { f.steps = 21 }},
		{"efficiency", notTested, "MFU was not recorded", func(f *fixture) { f.Figures.ShareOfPeak = record.Value[float64]{} }},
		{"efficiency", notShown, "threshold: 30%", func(f *fixture) { f.rate = 550 }},
		{"efficiency", notShown, "underestimated", func(f *fixture) { f.rate = 2200 }},
		{"efficiency", notShown, "Rank 3 is a straggler, with 1.50 times", slowNode},
		{"efficiency", shown, "No rank is a straggler", slowStages("2", "2", "3", "3")},
		{"efficiency", notShown, "Rank 2 is a straggler, with 1.40 times", slowStages("2", "2", "2", "3")},
		{"efficiency", shown, "No rank is a straggler", unevenWork(1, 10, 14, 15)},
		{"efficiency", notShown, "Rank 2 is a straggler, with 1.40 times", unevenWork(10, 10, 9, 15)},
		{"efficiency", shown, "work per rank was not recorded", unevenWork()},
		{"efficiency", notShown, "uneven rows", func(f *fixture) {
			unevenWork(10, 10, 14, 15)(f)
			f.rate = 550
		}},
		{"efficiency", shown, "left out 2 pipeline stages", slowStages("2", "2", "3", "4")},
		{"efficiency", shown, "per rank was not recorded", func(f *fixture) { f.attempt.RankStats = nil }},

		{"learning", notTested, "random", func(f *fixture) { f.InfrastructureOnly = true }},
		{"learning", notTested, "no held-out data", func(f *fixture) { f.Data.HeldOutTokens = record.Known[int64](0) }},
		{"learning", notTested, "No step", func(f *fixture) { f.steps, f.Attempts[0].LastStep = 0, 0 }},
		// Neither a subset against the full set, nor pretrained weights against the baseline.
		{"learning", notTested, "same held-out data", func(f *fixture) { f.evals[10] = "3.0," }},
		{"learning", shown, "subset went from 3.0000 at step 10 to 2.5000 at step 20", func(f *fixture) { f.evals[10], f.evals[20] = "3.0,", "2.5," }},
		{"learning", shown, "beats", func(f *fixture) { f.evals, f.Model.Weights = nil, "fresh" }},
		{"learning", notShown, "does not beat", func(f *fixture) { f.Figures.BitsPerByte = record.Known(3.5) }},
		{"learning", notShown, "included 2 of 100 held-out rows", func(f *fixture) {
			f.Data.HeldOutDocuments = record.Known[int64](100)
			f.Data.LeakedHeldOutRows = 2
		}},
		{"learning", shown, "included 1 of 100 held-out rows", func(f *fixture) {
			f.Data.HeldOutDocuments = record.Known[int64](100)
			f.Data.LeakedHeldOutRows = 1
		}},
		{"learning", notShown, "2.9900", func(f *fixture) { f.evals[40] = "2.99,1.4" }},
		{"learning", notShown, "diverged", func(f *fixture) { f.fail(1, "step 3: the gradient is not finite") }},
		{"learning", notShown, "diverged", func(f *fixture) { f.fail(1, "reworded"); f.Outcome.Cause = exit.CauseNotFinite }},
		{"recovery", notShown, "2 checkpoints could not be saved (after step 15, 20): denied", func(f *fixture) {
			f.attempt.FailedSaves = []record.FailedSave{{Step: 15, Reason: "full"}, {Step: 20, Reason: "denied"}}
		}},

		{"recovery", notTested, "never resumed", func(f *fixture) { f.Attempts, f.attempt.ResumedStep = f.Attempts[1:], 0 }},
		{"recovery", notShown, "no usable checkpoint", func(f *fixture) { f.attempt.ResumedStep = 0 }},
		{"recovery", notShown, "no further step", func(f *fixture) { f.steps = 10 }},
		{"recovery", shown, "did not follow a crash", func(f *fixture) { f.Attempts[0].Outcome = record.OutcomeOf(130, "") }},

		{"task", notShown, "included 2 of 100 task rows", func(f *fixture) { f.Data.TaskRows, f.Data.LeakedTaskRows = 100, 2 }},
		{"task", shown, "included 1 of 100 task rows", func(f *fixture) { f.Data.TaskRows, f.Data.LeakedTaskRows = 100, 1 }},
		{"task", notShown, "not significantly above", func(f *fixture) {
			f.Data.TaskRows = 100
			f.Data.LeakedTaskRows = 1
			f.Task.MajorityBaseline = f.Task.Score.Interval[0] - 0.005
		}},
		{"task", notTested, "No task", func(f *fixture) { f.Task = nil }},
		{"task", notTested, "did not reach", func(f *fixture) { f.Task, f.config = nil, f.config+"  task: {path: [test.csv]}\n" }},
		{"task", notTested, "random", func(f *fixture) { f.InfrastructureOnly = true }},
		{"task", notShown, "minimum is 90.0%", func(f *fixture) { f.Task.MinAccuracy = 0.9 }},
		{"task", notShown, "above the baseline", func(f *fixture) { f.Task.MajorityBaseline = 0.75 }},
		{"task", notShown, "no significant improvement", func(f *fixture) { f.Task.Change.Interval[0] = -0.01 }},
		{"task", shown, "effect of training is unknown", func(f *fixture) { f.Task.Change = nil }},
	} {
		t.Run(tc.id+"/"+tc.evidence, func(t *testing.T) {
			claims := reportWith(t, tc.change).Claims
			got := claims[slices.IndexFunc(claims, func(c Claim) bool { return c.ID == tc.id })]
			if got.Status != tc.want || got.Next == "" {
				t.Errorf("got %+v, want %q and a next step", got, tc.want)
			}
			wantText(t, got.Evidence, tc.evidence)
		})
	}
}

func TestLocalRunGetsNoClusterAdvice(t *testing.T) {
	clusterAdvice := regexp.MustCompile(`EFA|kill|cluster|node|strateg`)
	for _, change := range []func(*fixture){
		func(*fixture) {},
		func(f *fixture) { f.rate = 100 },
		func(f *fixture) { f.deployment.Requested.Ranks = 3; f.fail(5, "lost") },
		slowNode,
	} {
		r := reportWith(t, func(f *fixture) {
			f.deployment = record.Deployment{Scheduler: "local", Requested: record.Request{Nodes: 1, Ranks: 2, Device: "auto"}}
			f.Attempts = f.Attempts[1:]
			f.attempt.Nodes = f.attempt.Nodes[:1]
			f.attempt.ResumedStep = 0
		}, change)
		for _, c := range r.Claims {
			if clusterAdvice.MatchString(c.Next) {
				t.Errorf("%s: %s", c.ID, c.Next)
			}
		}
		if r.Failure != nil && clusterAdvice.MatchString(r.Failure.Next) {
			t.Error(r.Failure.Next)
		}
	}
}

func TestExceededPeakGivesNoMFU(t *testing.T) {
	for name, change := range map[string]func(*fixture){
		"not recorded": func(f *fixture) {
			f.Figures.ShareOfPeak, f.Figures.PeakFLOPS = record.Value[float64]{}, record.Known(1e9)
		},
		"earlier release": func(f *fixture) { f.Figures.ShareOfPeak = record.Known(6.24) },
		"upper quartile":  func(f *fixture) { f.Figures.ShareOfPeak = record.Known(0.99) },
	} {
		r := reportWith(t, change)
		if slices.ContainsFunc(r.Results, func(r Result) bool { return r.Name == "MFU" }) || r.run.throughputChart().Title != "Throughput" {
			t.Errorf("%s: MFU is shown: %+v", name, r.Results)
		}
		wantText(t, printed(t, r, "json"), "MFU is unknown")
	}
}

func TestClaimsDescribeExportedStep(t *testing.T) {
	r := reportWith(t, withReplies, func(f *fixture) {
		f.evals = map[int]string{10: "3.0,1.5", 20: "2.1,", 40: "3.5,1.7"}
		f.BestStep, f.ExportedStep = 20, 20
	})
	wantText(t, printed(t, r, "markdown"), "held-out data: shown", "to 2.0000 at step 20", "step 20, chosen as the best", "Tuned (step 20)")
}

func TestFailureClass(t *testing.T) {
	for _, tc := range []struct {
		code         int
		reason, want string
	}{
		{1, (&train.NotFinite{Step: 3}).Error(), "modelling"},
		{1, (&record.Task{MinAccuracy: 1}).Err().Error(), "modelling"},
		{1, "writing model: no space left on device", "infrastructure"},
		{2, "data.path: train.csv:7: no column text", "input"},
		{2, nccl.ErrRequiredNetwork.Error(), "infrastructure"},
		{3, "1 of 2 nodes registered", "infrastructure"},
		{4, "rank 1 sent no heartbeat", "infrastructure"},
		{5, "rank 1 was killed", "infrastructure"},
		{130, "interrupted", ""},
	} {
		if got := reportWith(t, func(f *fixture) { f.fail(tc.code, tc.reason) }).FailureClass; got != tc.want {
			t.Errorf("exit code %d, %s: got %q, want %q", tc.code, tc.reason, got, tc.want)
		}
	}
}

func TestFailureClassFollowsCauseNotWording(t *testing.T) {
	const misleading = "not finite.csv: no space left"
	for _, c := range []struct {
		code         int
		cause, class string
	}{
		{exit.Usage, exit.CauseInvalidInput, "input"},
		{exit.Usage, exit.CauseHubUnavailable, "infrastructure"},
		{exit.Failure, exit.CauseError, "infrastructure"},
		{exit.Failure, exit.CauseAccuracy, "modelling"},
	} {
		got := reportWith(t, func(f *fixture) { f.fail(c.code, misleading); f.Outcome.Cause = c.cause }).Failure
		if got.Class != c.class || got.Cause != c.cause {
			t.Errorf("%s: %+v, want class %s", c.cause, got, c.class)
		}
	}
}
