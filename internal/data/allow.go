package data

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// The values of Settings.Allow. Each turns off a check that leaves rows out or stops the run, which then only warns.
const (
	AllowAll               = "all"
	AllowLeakedRows        = "leaked_rows"
	AllowBadPrompts        = "bad_prompts"
	AllowMissingAnswers    = "missing_answers"
	AllowUnfinishedReplies = "unfinished_replies"
	AllowUnusedData        = "unused_data"
	AllowTemplateMismatch  = "template_mismatch"
	AllowTableFiles        = "table_files"
	AllowOtherTokenizer    = "other_tokenizer"
	AllowWrongUnit         = "wrong_unit"
)

// TaskChecks also apply to the rows of a task, because what they find falsifies its score.
var TaskChecks = []string{AllowWrongUnit, AllowUnusedData}

// Allows reports whether Allow turns off a check.
func (s Settings) Allows(check string) bool {
	return slices.Contains(s.Allow, check) || slices.Contains(s.Allow, AllowAll)
}

// Refusal returns the error of a check that has found a problem.
func Refusal(check, problem string) error {
	separator := "; "
	if strings.Contains(problem, "\n  - ") {
		separator = "\n  - or "
	}
	return fmt.Errorf("%s%sif you mean it, add %s to data.allow", problem, separator, check)
}

// reporter logs the findings about a dataset, and turns those of the enforced checks into errors.
type reporter struct {
	log      func(string, ...any)
	logged   map[string]bool         // see logOnce
	refusals *[]error                // see gate; nil before enforce
	allows   func(check string) bool // set by enforce
	about    keyPrefix               // the source that the findings concern
}

// enforce applies the checks other than those allowed. Only the data of a training run or an evaluation is checked.
func (r *reporter) enforce(allows func(check string) bool) {
	r.refusals, r.allows = new([]error), allows
}

func (r *reporter) enforces(check string) bool { return r.refusals != nil && !r.allows(check) }

// forSource returns a reporter whose messages name the keys of a source.
func (r reporter) forSource(key keyPrefix) *reporter {
	r.log, r.about = key.logger(r.log), key
	return &r
}

// isEarlierRun reports whether s resumes a run of an earlier release. A new run may choose such a split too, but has min_kept.
func (s Settings) isEarlierRun() bool { return s.hasStoredSplit() && s.MinKept == 0 }

// forNewRuns returns the reporter for a check that a stored run's release may have lacked. It only warns that run, which thus resumes.
func (r reporter) forNewRuns(s Settings) *reporter {
	if s.isEarlierRun() {
		r.refusals = nil
	}
	return &r
}

// logOnce logs only the first message of each format about a source, over all files and passes.
func (r *reporter) logOnce(about keyPrefix, format string, args ...any) {
	if id := string(about) + format; !r.logged[id] {
		r.logged[id] = true
		about.logger(r.log)(format, args...)
	}
}

// keepLines also appends what r logs to lines, until stop is called. Lines of progress in the returned context are not kept.
func (r *reporter) keepLines(ctx context.Context, lines *[]string) (_ context.Context, stop func()) {
	log := r.log
	r.log = func(format string, args ...any) {
		*lines = append(*lines, fmt.Sprintf(format, args...))
		log(format, args...)
	}
	return progress.WithLog(ctx, progress.Log(ctx, log)), func() { r.log = log }
}

// gate returns the logger for a warning that announces a wrong result. If the check applies, that
// logger adds the warning to the errors that refused returns.
func (r *reporter) gate(check string) func(string, ...any) {
	if !r.enforces(check) {
		return r.log
	}
	return func(format string, args ...any) {
		problem := strings.TrimPrefix(fmt.Sprintf(format, args...), text.WarningPrefix)
		*r.refusals = append(*r.refusals, r.about.reword(fmt.Errorf("data.path: %w", Refusal(check, problem))))
	}
}

// gateIfCommon is gate for a finding in n of all rows that a few rows also show by chance, as by quoting a chat.
func (r *reporter) gateIfCommon(check string, n, all int) func(string, ...any) {
	if 10*n < all {
		return r.log
	}
	return r.gate(check)
}

func (r *reporter) refused() error {
	if r.refusals == nil {
		return nil
	}
	return errors.Join(*r.refusals...)
}
