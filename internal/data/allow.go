package data

import (
	"errors"
	"fmt"
	"slices"
	"strings"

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

// enforces reports whether a check applies. Only the data of a training run and the rows of a task are checked.
func (c *corpus) enforces(check string) bool {
	return c.refusals != nil && !c.settings.Allows(check) && (!c.isTask || slices.Contains(TaskChecks, check))
}

// gate returns the logger for a warning that announces a wrong result. If the check applies, that
// logger adds the warning to the errors that refused returns.
func (c *corpus) gate(check string) func(string, ...any) {
	if !c.enforces(check) {
		return c.log
	}
	return func(format string, args ...any) {
		problem := strings.TrimPrefix(fmt.Sprintf(format, args...), text.WarningPrefix)
		*c.refusals = append(*c.refusals, c.about.reword(fmt.Errorf("data.path: %w", Refusal(check, problem))))
	}
}

// gateIfCommon is gate for a finding in n of all rows that a few rows also show by chance, as by quoting a chat.
func (c *corpus) gateIfCommon(check string, n, all int) func(string, ...any) {
	if 10*n < all {
		return c.log
	}
	return c.gate(check)
}

func (c *corpus) refused() error {
	if c.refusals == nil {
		return nil
	}
	return errors.Join(*c.refusals...)
}
