package data

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/bitset"
	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
)

// An excluded row is usable, but must not be trained on. It stays in the token or prompt file, so that
// the numbers of the other rows do not depend on the task or on data.allow, and is in neither split.

// exclusions are the excluded rows of a corpus.
type exclusions struct {
	rows       bitset.Set
	byReason   map[rowcount.Reason]tally
	candidates int             // rows of the training files
	repeated   map[uint64]bool // the validation and task rows that excluded rows repeat, by content.words
}

// rowFlaws is what speaks against training on a row, whatever the other rows are.
type rowFlaws struct {
	otherSplit bool // a column assigns it to validation or testing
	badPrompt  bool
	unfinished bool
}

// exclusionRules has the key that keeps the rows of each reason, and the end of "left out 2 of 9 rows".
var exclusionRules = []struct {
	reason       rowcount.Reason
	check, cause string
}{
	{rowcount.OtherSplit, AllowLeakedRows, `that a column such as "split" assigns to validation or testing`},
	{rowcount.Leaked, AllowLeakedRows, "that data.validation or train.task has too"},
	{rowcount.BadPrompt, AllowBadPrompts, "whose prompt is blank or faulty"},
	{rowcount.Unfinished, AllowUnfinishedReplies, `whose column "finish_reason" marks the reply as cut off or failed`},
}

// exclude decides about row number of the training files, and reports whether it is excluded.
// contents are the forms in which it could repeat a validation or task row.
func (s *split) exclude(number int, where func() string, flaws rowFlaws, contents func() []content) bool {
	x, c := &s.excluded, s.corpus
	x.candidates++
	var reason rowcount.Reason
	switch {
	case flaws.otherSplit && c.enforces(AllowLeakedRows):
		reason = rowcount.OtherSplit
	case flaws.badPrompt && c.enforces(AllowBadPrompts):
		reason = rowcount.BadPrompt
	case flaws.unfinished && c.enforces(AllowUnfinishedReplies):
		reason = rowcount.Unfinished
	case s.evaluated != nil && x.repeatsAny(s.evaluated, contents()):
		reason = rowcount.Leaked
	default:
		return false
	}
	if x.byReason == nil {
		x.byReason = map[rowcount.Reason]tally{}
	}
	t := x.byReason[reason]
	t.merge(tally{1, where()})
	x.byReason[reason] = t
	x.rows.Add(number)
	return true
}

func (x *exclusions) repeatsAny(evaluated *contentSet, contents []content) bool {
	i := slices.IndexFunc(contents, evaluated.has)
	if i < 0 {
		return false
	}
	if x.repeated == nil {
		x.repeated = map[uint64]bool{}
	}
	x.repeated[contents[i].words] = true
	return true
}

func (x *exclusions) total() (n int) {
	for _, t := range x.byReason {
		n += t.rows
	}
	return n
}

func (x *exclusions) addTo(counts *rowcount.Counts) {
	for reason, t := range x.byReason {
		counts.LeaveOut(reason, t.rows)
	}
}

// leavesNothing reports whether all training rows are excluded.
func (x *exclusions) leavesNothing() bool { return x.candidates > 0 && x.total() == x.candidates }

// reportExclusions logs the excluded rows. It refuses to go on without any row, or without most because they
// contain a few evaluated ones, such as a greeting that starts most chats. corpus.checkOutcome judges the other losses.
func (s *split) reportExclusions() {
	x, c := &s.excluded, s.corpus
	for _, rule := range exclusionRules {
		t := x.byReason[rule.reason]
		if t.rows == 0 {
			continue
		}
		rows := fmt.Sprintf("%d of %s %s", t.rows, text.Count(x.candidates, "row"), rule.cause)
		sharesGreeting := rule.reason == rowcount.Leaked && t.rows > 2*len(x.repeated) && 2*t.rows > x.candidates
		if x.leavesNothing() || sharesGreeting {
			c.gate(rule.check)("too little is left to train on without the %s, such as %s; correct the data", rows, t.first)
		} else {
			c.log("warning: "+text.LeftOutRows+"%s, such as %s; to train on them, add %s to data.allow", rows, t.first, rule.check)
		}
	}
}

// protect excludes the training rows that repeat one of contents from the next scan on. It reports whether it has added any.
func (s *split) protect(contents []content) bool {
	// With an environment, equal prompts are different tasks.
	if len(contents) == 0 || !s.corpus.enforces(AllowLeakedRows) || s.corpus.settings.Environment {
		return false
	}
	if s.evaluated == nil {
		s.evaluated = &contentSet{}
	}
	for _, row := range contents {
		s.evaluated.add(row)
	}
	s.evaluated.sort()
	return true
}

// findMixedSplits marks the datasets whose rows name several splits, and reports whether it has found a new one.
// A user who names a file of only test rows means to read them.
func (s *split) findMixedSplits() (found bool) {
	totals := map[*decoder]splitCounts{}
	for _, f := range s.corpus.files {
		if x := s.corpus.decoderOf(f.source); !f.validation && x.audits[f.path] != nil {
			total := totals[x]
			total.merge(x.audits[f.path].splits)
			totals[x] = total
		}
	}
	for x, total := range totals {
		if total.isMixed() && !x.mixesSplits && s.corpus.enforces(AllowLeakedRows) {
			x.mixesSplits, found = true, true
			if total.byWords {
				x.Correct("rows whose split is named like test_sft are left out")
			}
		}
	}
	return found
}

// scanAndExclude scans a second time if only the first could tell which rows to exclude.
func (s *split) scanAndExclude(ctx context.Context, of digestOf) error {
	if err := s.corpus.scan(ctx, of); err != nil {
		return err
	}
	again := s.findMixedSplits()
	if len(s.corpus.settings.Validation) > 0 && s.protect(s.corpus.scanned.leaked) {
		again = true
	}
	if again {
		return s.corpus.scan(ctx, of)
	}
	return nil
}

func (d *document) where() string {
	if d.Row.JSON() == "" {
		return d.file.name
	}
	return d.Row.Where()
}

// splitCounts counts the rows that a column such as "split" assigns to each kind of split.
type splitCounts struct {
	training, heldOut int
	column, value     string // of the first held-out row
	byWords           bool   // a value has other words too, as train_sft has
}

// add counts the row d, which has the column c.
func (s *splitCounts) add(c chat.Column, d *document) {
	use, ok := dataset.UseOfSplit(c.Value.Str)
	if !ok && strings.Contains(strings.ToLower(c.Name), "split") { // a column such as subset may say blood_test
		use, ok = dataset.UseOfWords(c.Value.Str)
		s.byWords = s.byWords || ok
	}
	switch {
	case !ok:
	case use == dataset.Training:
		s.training++
	default:
		s.heldOut++
		d.flaws.otherSplit = true
		if s.column == "" {
			s.column, s.value = strings.Clone(c.Name), strings.Clone(c.Value.Str)
		}
	}
}

func (s *splitCounts) merge(other splitCounts) {
	s.training, s.heldOut = s.training+other.training, s.heldOut+other.heldOut
	s.byWords = s.byWords || other.byWords
	s.column, s.value = cmp.Or(s.column, other.column), cmp.Or(s.value, other.value)
}

func (s splitCounts) isMixed() bool { return s.training > 0 && s.heldOut > 0 }

// report warns of a mix whose rows are all trained on.
func (s splitCounts) report(log func(string, ...any)) {
	if s.isMixed() {
		log("warning: data.path includes %s of a validation or test split (column %.40q is %.40q); to hold such rows out, move them to a file in data.validation",
			text.Count(s.heldOut, "row"), s.column, s.value)
	}
}
