package verdict

import (
	"math"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// supervised returns a run whose held-out loss went from before to after, with that last training loss.
func supervised(before, after, training float64) *record.Run {
	r := &record.Run{ExportedStep: 10, Losses: record.LossCheck{Before: before}}
	r.Data.HeldOutDocuments, r.Data.HeldOutDigest = record.Known[int64](40), "sha256:0"
	r.Figures.HeldOutLoss, r.Figures.Loss = record.Known(after), record.Known(training)
	return r
}

// withTask adds a task of 40 rows with four equally frequent answers, of which so many were right.
func withTask(r *record.Run, before, after int) *record.Run {
	const rows = 40
	right := func(n int) (record.TaskScore, []bool) {
		each := make([]bool, rows)
		for i := range n {
			each[i] = true
		}
		return record.TaskScore{Correct: n, Accuracy: float64(n) / rows, Interval: stats.Wilson(n, rows), TopReplyShare: 0.3}, each
	}
	was, wasRight := right(before)
	is, isRight := right(after)
	change := *score.PairedChange(wasRight, isRight)
	r.Task = &record.Task{Examples: rows, MajorityBaseline: 0.25, TopAnswerShare: 0.25, Before: &was, Score: is, Change: &change}
	return r
}

func rewarded(before, after float64) *record.Run {
	at := func(mean float64) *record.HeldOutReward {
		return &record.HeldOutReward{Prompts: 40, Metrics: record.Metrics{"reward": mean, "reward_std": math.Sqrt(mean * (1 - mean))}}
	}
	return &record.Run{GRPO: record.GRPO{Before: at(before), After: at(after)}}
}

// trainedTo returns a GRPO run without held-out prompts, of whose later groups that share has tied.
func trainedTo(first, later, tied float64) *record.Run {
	r := &record.Run{}
	r.GRPO.Trend.Add(4, record.Metrics{"reward": first, "reward_std": math.Sqrt(first * (1 - first))})
	for range 10 {
		r.GRPO.Trend.Add(4, record.Metrics{"reward": later, "frac_reward_zero_std": tied})
	}
	return r
}

func paired(accuracy, margin float64) *record.Run {
	r := supervised(0, 0.6, 0.6)
	r.Figures.HeldOutRewardAccuracy, r.Figures.HeldOutRewardMargin = record.Known(accuracy), record.Known(margin)
	return r
}

func TestOf(t *testing.T) {
	with := func(r *record.Run, change func(*record.Run)) *record.Run {
		change(r)
		return r
	}
	learned := func() *record.Run { return withTask(supervised(5, 0.1, 0.1), 0, 36) }
	guessed := func() *record.Run { return withTask(supervised(5, 1, 0.9), 0, 10) }
	collapse := func(r *record.Run) { r.Task.Score.TopReplyShare = 1 }
	exploded := func(r *record.Run) { r.Instabilities = []record.Instability{{Kind: "loss_exploded", Step: 2}} }
	estimates := func(low float64) func(*record.Run) {
		return func(r *record.Run) {
			r.Task.Before.Numbers, r.Task.Score.Numbers = &record.NumberScore{RSquared: -3}, &record.NumberScore{RSquared: low + 0.05}
			r.Task.Score.Intervals = map[string][2]float64{score.RSquared: {low, low + 0.1}}
		}
	}
	// rewritten has an edit F1 clearly above 0, that many exact matches, and a chrF within 3 of the given one.
	rewritten := func(correct int, copyAccuracy, chrF float64) *record.Run {
		return with(withTask(supervised(5, 1, 1), 0, correct), func(r *record.Run) {
			interval := &[2]float64{0.1, 0.3}
			r.Task.Graded = &record.GradedScore{
				Metric: score.EditF1, Value: 0.2, Interval: interval, Before: new(0.0), ChangeInterval: interval,
			}
			r.Task.Copy, r.Task.Score.Text = map[string]float64{score.Accuracy: copyAccuracy, score.ChrF: 87}, &record.TextScore{ChrF: chrF}
			r.Task.Score.Intervals = map[string][2]float64{score.ChrF: {chrF - 3, chrF + 3}}
		})
	}
	oneReply := func(before, after record.RepeatedReply) *record.Run {
		return with(with(guessed(), collapse), func(r *record.Run) {
			r.Task.Before.TopReplyShare, r.Task.Before.Repeated, r.Task.Score.Repeated = 1, &before, &after
		})
	}
	repeats := func(after record.HeldOutReplies) *record.Run {
		return with(rewarded(0.2, 0.75), func(r *record.Run) {
			after.Scored, after.Digest = 40, "after"
			r.GRPO.Before.Replies, r.GRPO.After.Replies = &record.HeldOutReplies{Scored: 40, TopReply: 20}, &after
		})
	}
	// calling has a higher reward after steps in which these shares of the tool calls failed.
	calling := func(failed ...float64) *record.Run {
		return with(rewarded(0.2, 0.8), func(r *record.Run) {
			r.ExportedStep = len(failed)
			for _, share := range failed {
				r.GRPO.Trend.Add(8, record.Metrics{"tools/call_frequency": 1, "tools/failure_frequency": share})
			}
		})
	}
	failingAt := func(steps ...int) *record.Run {
		return with(rewarded(0.2, 0.8), func(r *record.Run) {
			r.ExportedStep, r.GRPO.After = 10, nil
			for _, step := range steps {
				r.GRPO.Warnings = append(r.GRPO.Warnings, record.RewardWarning{Kind: "failed_evaluation", Step: step})
			}
		})
	}
	for name, c := range map[string]struct {
		run  *record.Run
		kind Kind
		says string
	}{
		"learned":          {learned(), Better, "best constant reply"},
		"at chance":        {guessed(), NotBetter, "no higher than that of the best constant"},
		"as good as ever":  {withTask(supervised(0.1, 0.1, 0.1), 36, 37), NotBetter, "than before training"},
		"forgot a part":    {withTask(supervised(0.3, 0.2, 0.1), 40, 29), NotBetter, "fell from 100.0% before training to 72.5%"},
		"forgot":           {withTask(supervised(0.1, 3, 3), 40, 0), Ruined, "fell from 100.0% before training to 0.0%. Lower train.lr"},
		"traded a little":  {withTask(supervised(2, 1, 1), 38, 28), NotBetter, "before training"},
		"collapsed":        {with(guessed(), collapse), Ruined, "one reply"},
		"constant always":  {with(with(guessed(), collapse), func(r *record.Run) { r.Task.Before.TopReplyShare = 1 }), NotBetter, "constant"},
		"constant answers": {with(with(learned(), collapse), func(r *record.Run) { r.Task.TopAnswerShare = 0.9 }), Better, ""},
		"spike, collapse":  {with(with(guessed(), collapse), func(r *record.Run) { r.Losses.Spike = 33 }), Ruined, "spiked to 33"},
		"spike, recovery":  {with(learned(), func(r *record.Run) { r.Losses.Spike = 33 }), Better, ""},
		"copy wins": {with(learned(), func(r *record.Run) {
			r.Task.Copy, r.Task.BaselineReply = map[string]float64{score.Accuracy: 0.95}, record.CopiedInput
		}), NotBetter, "a copy of the input"},
		"leaked":          {with(learned(), func(r *record.Run) { r.Data.TaskRows, r.Data.LeakedTaskRows = 40, 36 }), Unknown, "36 of the 40"},
		"missing history": {with(learned(), func(r *record.Run) { r.Data.History = &record.History{Missing: true} }), Unknown, "not known"},
		"all rows seen":   {&record.Run{Data: record.Data{History: &record.History{HeldOutRows: 9}}}, Unknown, "all rows"},
		"lower loss":      {supervised(2, 1.5, 1.2), Better, "2.0000 to 1.5000"},
		"overfitted":      {supervised(2, 4, 0.1), NotBetter, "2.0000 to 4.0000"},
		"higher loss":     {supervised(2, 7, 7), Ruined, "rose"},
		"facts":           {with(supervised(8, 1.3, 0.01), func(r *record.Run) { r.Losses.Guessed = true }), NotBetter, "data.holdout: 0"},
		"spike, guess": {with(supervised(7, 4, 4), func(r *record.Run) {
			r.Losses.Spike, r.Losses.AnswerTokens, r.Losses.ClassEntropy = 33, 4, 2
		}), Ruined, "guess"},
		"recovered":     {with(withTask(supervised(0.1, 0.2, 0.8), 40, 40), exploded), NotBetter, "right before training"},
		"not recovered": {with(withTask(supervised(0.1, 0.2, 0.8), 40, 38), exploded), Ruined, "exploded"},
		"few short answers": {with(supervised(10, 0.01, 0.01), func(r *record.Run) {
			r.Losses.AnswerTokens, r.Data.HeldOutDocuments = 2, record.Known[int64](3)
		}), NotBetter, "by chance"},
		"no loss left":             {supervised(0.00002, 0.00001, 0), NotBetter, "0.0000"},
		"close estimates":          {with(withTask(supervised(5, 1, 1), 0, 1), estimates(0.9)), Better, "closer to the answers"},
		"poor estimates":           {with(withTask(supervised(5, 1, 1), 0, 1), estimates(-0.1)), NotBetter, "constant"},
		"dead policy":              {trainedTo(0.55, 0, 1), Ruined, "training reward fell from 0.5500 to 0.0000"},
		"hard prompts":             {trainedTo(0.25, 0, 1), Unknown, "no held-out"},
		"later prompts are harder": {trainedTo(0.9, 0.3, 0.5), Unknown, "no held-out"},
		"solved":                   {trainedTo(1, 0.9, 1), Unknown, "no held-out"},
		"higher reward":            {rewarded(0.2, 0.8), Better, "reward"},
		"harmful edits":            {rewritten(5, 0.75, 88), NotBetter, "accuracy is 12.5%, against 75.0% for a copy"},
		"garbled text":             {rewritten(0, 0, 61), NotBetter, "chrF is 61.0, against 87.0 for a copy"},
		"useful edits":             {rewritten(14, 0.35, 85), Better, "copy"},
		"more exact than a copy":   {rewritten(38, 0.75, 80), Better, "copy"},
		"another single reply":     {oneReply(record.RepeatedReply{Text: "ham"}, record.RepeatedReply{}), Ruined, "one reply"},
		"the same single reply":    {oneReply(record.RepeatedReply{Text: "ham"}, record.RepeatedReply{Text: "ham"}), NotBetter, "constant"},
		"one reply, own reward":    {repeats(record.HeldOutReplies{TopReply: 39, TopReplyRewardsDiffer: true}), NotBetter, "one reply"},
		"one reply is the goal":    {repeats(record.HeldOutReplies{TopReply: 40}), Better, "reward"},
		"one reply, answer reward": {repeats(record.HeldOutReplies{TopReply: 40, TopReplyRewardsDiffer: true, ConstantAnswer: 0.75}), Ruined, "one reply"},
		"only empty lists match": {with(learned(), func(r *record.Run) {
			r.Task.Graded = &record.GradedScore{Metric: score.ItemF1, Interval: &[2]float64{}, Baseline: 0.25}
		}), NotBetter, "item F1 is no higher"},
		"tool is down":   {calling(1, 1), Ruined, "every tool call"},
		"tool worked":    {calling(1, 0.9, 1), Better, "reward"},
		"few calls":      {calling(1), Better, "reward"},
		"episodes fail":  {failingAt(8, 10), Ruined, "episodes fail"},
		"late outage":    {failingAt(10), Unknown, "no held-out"},
		"earlier outage": {failingAt(4, 6), Unknown, "no held-out"},
		"noisy reward":   {rewarded(0.6, 0.4), NotBetter, "reward"},
		"lost reward":    {rewarded(1, 0), Ruined, "reward fell"},
		"ranked pairs":   {paired(0.9, 1), Better, "pairs"},
		"unlucky pairs":  {paired(0.35, -0.01), NotBetter, "pairs"},
		"reversed pairs": {paired(0.1, -1), Ruined, "pairs"},
	} {
		if v := Of(c.run); v.Kind != c.kind || !strings.Contains(v.Reason+". "+v.Advice(), c.says) {
			t.Errorf("%s: %v. %s\nwant %s, with %q", name, v, v.Advice(), c.kind, c.says)
		}
	}
}
