// Package drift turns the losses of a base and a tuned model on the base's replies into a record.Drift, and
// judges and describes it. Training, eval and the report share it.
package drift

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
)

// The drifts, in nats, above which a run warns. docs/benchmarks.md has runs on both sides of them.
// A model that only words its answers differently drifts about 0.25 per token. One that starts to answer
// with labels may drift no more, and shows on the first token.
const (
	maxPerToken   = 0.4
	maxFirstToken = 1.5
)

// MeasureLater is the advice for a run that could not measure its drift.
const MeasureLater = "run gofsdp eval --drift on the export instead"

// ErrNoReplies keeps a resumed run from measuring its drift.
var ErrNoReplies = errors.New("the checkpoint has no replies of the base; " + MeasureLater)

// MinPrompts is the fewest prompts that give a usable interval.
const MinPrompts = 5

// minMeanTokens is the shortest mean reply to which maxPerToken applies after the time limit has cut replies.
// Their first tokens change most, so the mean of shorter ones is too high.
const minMeanTokens = 16

// Summarize takes each prompt's rises in loss, by token. It needs MinPrompts prompts with at least one each.
func Summarize(rises [][]float64) record.Drift {
	d := record.Drift{Prompts: len(rises)}
	firsts := make([]float64, len(rises))
	sums := make([]float64, len(rises))
	var total float64
	for i, reply := range rises {
		firsts[i] = reply[0]
		for _, rise := range reply {
			sums[i] += rise
		}
		total += sums[i]
		d.Tokens += len(reply)
	}
	// A reply's tokens are not independent. So the mean is a ratio of sums over prompts, and its
	// interval is that of the ratio's linearization.
	mean := total / float64(d.Tokens)
	meanLength := float64(d.Tokens) / float64(d.Prompts)
	linearized := make([]float64, len(rises))
	for i, reply := range rises {
		linearized[i] = mean + (sums[i]-mean*float64(len(reply)))/meanLength
	}
	d.PerToken.Mean, d.PerToken.Interval = stats.MeanInterval(linearized)
	d.FirstToken.Mean, d.FirstToken.Interval = stats.MeanInterval(firsts)
	return d
}

// Warning returns "" unless d is above a threshold, or the model has mostly stopped thinking. Each remedy has a line.
func Warning(d record.Drift, t Training) string {
	const changed = "the replies to general prompts have changed, so the model may have lost what it could answer"
	var finding string
	switch {
	case 2*d.ThinkingAfter < d.ThinkingBefore:
		finding = "the model no longer starts to think on most general prompts"
	case d.PerToken.Mean > maxPerToken && (!d.Shortened || d.Tokens >= minMeanTokens*d.Prompts):
		finding = fmt.Sprintf("%s (drift %.2f, above %g)", changed, d.PerToken.Mean, maxPerToken)
	case d.FirstToken.Mean > maxFirstToken:
		finding = fmt.Sprintf("%s (drift %.2f on the first token, above %g)", changed, d.FirstToken.Mean, maxFirstToken)
	default:
		return ""
	}
	return finding + remediesIntro + strings.Join(t.remedies(), remedyPrefix)
}

const (
	remedyPrefix  = "\n  - "
	remediesIntro = "; unless you want that:" + remedyPrefix
)

// SplitWarning returns the parts of a Warning. In one of v0.8.0, the finding includes the remedies.
func SplitWarning(warning string) (finding string, remedies []string) {
	finding, rest, found := strings.Cut(warning, remediesIntro)
	if found {
		remedies = strings.Split(rest, remedyPrefix)
	}
	return finding, remedies
}

// Name identifies a reference for the user.
func Name(r record.DriftReference) string {
	name := cmp.Or(r.Name, "the initial weights")
	if r.Quantization != "" {
		name += " in " + r.Quantization
	}
	if r.WeightsDigest != "" {
		name += fmt.Sprintf(" (%.19s)", r.WeightsDigest)
	}
	return name
}

// Describe states the figures of d.
func Describe(d record.Drift) string {
	all, first := d.PerToken, d.FirstToken
	s := fmt.Sprintf("%.2f nats per token (95%% interval %.2f to %.2f) and %.2f on the first token (%.2f to %.2f), over the replies of %s to %s",
		all.Mean, all.Interval[0], all.Interval[1], first.Mean, first.Interval[0], first.Interval[1],
		Name(d.Reference), text.Count(d.Prompts, "general prompt"))
	if d.Shortened {
		s += fmt.Sprintf("; the time limit left %s of them, and gofsdp eval --drift scores all", text.Count(d.Tokens, "token"))
	}
	return s
}

// DescribeThinking returns "" for a base that does not think.
func DescribeThinking(d record.Drift) string {
	switch {
	case d.ThinkingBefore > 0:
		return fmt.Sprintf("the model starts to think on %d of the %s on which the base does", d.ThinkingAfter, text.Count(d.ThinkingBefore, "prompt"))
	case d.ThinkingUntested > 0:
		return "there was no time to test whether the model still starts to think; gofsdp eval --drift does"
	}
	return ""
}

// Quote returns a reply's text, with a mark if it was cut.
func Quote(r record.Reply) string {
	if r.FinishReason != "stop" {
		return r.Text + "…"
	}
	return r.Text
}

// Print passes the lines for the console to log.
func Print(d record.Drift, log func(string, ...any)) {
	log("drift: %s", Describe(d))
	if thinking := DescribeThinking(d); thinking != "" {
		log("  %s", thinking)
	}
	log("  most changed: %q", d.MostChanged.Prompt)
	log("  before:       %q", Quote(d.MostChanged.Base))
	log("  after:        %q", Quote(d.MostChanged.Tuned))
	if d.Warning != "" {
		for line := range strings.SplitSeq("warning: "+d.Warning, "\n") {
			log("%s", line)
		}
	}
}
