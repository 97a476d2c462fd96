package data

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// skipEmptyAnswers is the value of Settings.EmptyAnswers other than its default.
const skipEmptyAnswers = "skip"

// rowCounts is what became of the rows or items of a file in the last pass.
type rowCounts struct {
	account     rowcount.Counts // the rows that were read, and those of them that gave no document
	usable, bad int
	missing     [rowdecode.NumMissingAnswers]tally
	noAnswer    error // of the first row that was left out for lack of an answer
	noPrompt    tally // usable rows whose prompt is blank
	rendered    tally // usable rows whose prompt the chat template wraps for a second time
	markedUp    tally // usable rows with a reply that has the markup of a chat
	emptyLists  tally // rows without an item of data.template.each

	leftOutClasses map[string]int // the rows that gave no document, by classOf
}

// tally counts rows, and keeps the place of the first.
type tally struct {
	rows  int
	first string
}

func (t *tally) add(row rows.Row) {
	if t.rows++; t.rows == 1 {
		t.first = row.Where()
	}
}

func (t *tally) merge(other tally) {
	t.rows += other.rows
	t.first = cmp.Or(t.first, other.first)
}

// report logs a finding in t of all rows, if there are any.
func (t tally) report(log func(string, ...any), finding, of, advice string) {
	if t.rows > 0 {
		log("%s in %d of %s, such as %s; %s", finding, t.rows, of, t.first, advice)
	}
}

// add counts a row, given the result of decoding it.
func (n *rowCounts) add(d *document, err error) {
	if err != nil && !errors.Is(err, rowdecode.ErrNoAnswer) {
		n.leaveOutClass(classOf(d), 1)
	}
	switch {
	case err == nil:
		n.usable++
		if d.LacksPrompt() {
			n.noPrompt.add(d.Row)
			d.flaws.badPrompt = true
		}
		if d.trainsOnRenderedPrompt() {
			n.rendered.add(d.Row)
		}
		if d.trainsOnRenderedReply() {
			n.markedUp.add(d.Row)
		}
		n.missing[d.Missing].add(d.Row)
	case errors.Is(err, rowdecode.ErrNoAnswer):
		n.noAnswer = cmp.Or(n.noAnswer, err)
		n.missing[d.Missing].add(d.Row)
		n.leaveOut(rowcount.NoAnswer, 1)
	case errors.Is(err, errMarkedWrong):
		n.leaveOut(rowcount.MarkedWrong, 1)
	case errors.Is(err, rowdecode.ErrUnfinished):
		n.leaveOut(rowcount.Unfinished, 1)
	default:
		n.bad++
		n.leaveOut(rowcount.Bad, 1)
	}
}

// leaveOut counts rows that were read, but give no document.
func (n *rowCounts) leaveOut(reason rowcount.Reason, rows int) {
	n.account.Read += rows
	n.account.LeaveOut(reason, rows)
}

func (n *rowCounts) leaveOutClass(class string, rows int) {
	if n.leftOutClasses == nil {
		n.leftOutClasses = map[string]int{}
	}
	if class != "" && len(n.leftOutClasses) <= maxClasses {
		n.leftOutClasses[strings.Clone(class)] += rows
	}
}

// isLeftOut reports whether err stands for a row that is left out on purpose, and not for a bad one.
func isLeftOut(err error) bool {
	return errors.Is(err, errMarkedWrong) || errors.Is(err, rowdecode.ErrUnfinished) || errors.Is(err, rowdecode.ErrNoAnswer)
}

func (n *rowCounts) merge(other rowCounts) {
	n.account.Add(other.account)
	n.usable += other.usable
	n.bad += other.bad
	n.noAnswer = cmp.Or(n.noAnswer, other.noAnswer)
	n.noPrompt.merge(other.noPrompt)
	n.rendered.merge(other.rendered)
	n.markedUp.merge(other.markedUp)
	n.emptyLists.merge(other.emptyLists)
	for class, rows := range other.leftOutClasses {
		n.leaveOutClass(class, rows)
	}
	for kind, t := range other.missing {
		n.missing[kind].merge(t)
	}
}

// sumCounts sums what the last pass has read of files.
func sumCounts(files []file) (sum rowCounts) {
	for i := range files {
		sum.merge(files[i].counts)
	}
	return sum
}

// emptyAnswers returns the number of rows that data.empty_answers decides about.
func (n rowCounts) emptyAnswers() (count int) {
	for _, t := range n.missing[rowdecode.EmptyTrained : rowdecode.NullLeftOut+1] {
		count += t.rows
	}
	return count
}

const (
	keepEmptyAnswers   = "if an empty reply is meant, set data.empty_answers to train"
	fillMissingAnswers = "a null or absent answer needs a default in data.template.completion, such as {{ (COLUMN or []) | text }}"
)

// missingAnswerWarnings take a count, as in "2 of 5 rows", and the place of the first such row.
var missingAnswerWarnings = [rowdecode.NumMissingAnswers]string{
	rowdecode.EmptyTrained: "an empty reply is trained in %s, such as %s; to leave those out, set data.empty_answers to skip",
	rowdecode.EmptyMasked:  "an empty reply is not trained on in %s, such as %s; " + keepEmptyAnswers,
	rowdecode.EmptyLeftOut: text.LeftOutRows + "%s whose answer is empty, such as %s; " + keepEmptyAnswers,
	rowdecode.NullLeftOut:  text.LeftOutRows + "%s whose answer is missing or null, such as %s; to train on them, fill it in",
	rowdecode.UnansweredItem: text.LeftOutRows + "%s that have no answer, such as %s; " +
		"to train on them, give one in data.template.completion, as in {{ ... or 'No answer' }}",
	rowdecode.ErrorCell: text.LeftOutRows + "%s whose answer is an error cell like #N/A, such as %s; to train on them, correct their formulas",
}

func (n rowCounts) report(r *reporter, s Settings) {
	log := r.log
	if n.usable == 0 { // the pass has failed, and its error has the reason
		return
	}
	total := 0
	for _, t := range n.missing {
		total += t.rows
	}
	of := text.Count(total, "row")
	if n.missing[rowdecode.UnansweredItem].rows > 0 {
		of = text.Count(total, "item")
	}
	for kind, t := range n.missing {
		if warning := missingAnswerWarnings[kind]; warning != "" && t.rows > 0 {
			log("warning: "+warning, fmt.Sprintf("%d of %s", t.rows, of), t.first)
		}
	}
	if !r.enforces(AllowBadPrompts) {
		n.noPrompt.report(log, "warning: the prompt is blank", of, "they are used as they are, so remove them or fill it in")
	}
	if t := n.rendered; t.rows > 0 {
		r.gateIfCommon(AllowTemplateMismatch, t.rows, total)("warning: the prompt looks like a rendered chat in %d of %s, such as %s, and the chat template wraps it again:\n"+
			"  - give the plain messages instead\n  - or if the prompts are strings, set data.template.chat to false, without data.system", t.rows, of, t.first)
	}
	if t := n.markedUp; t.rows > 0 {
		log := r.forNewRuns(s).gateIfCommon(AllowTemplateMismatch, t.rows, total)
		log("warning: a reply looks like a rendered chat in %d of %s, such as %s, so the model would learn to write that markup:\n"+
			"  - give only the reply's text\n  - or if both answers of a pair are whole chats, remove the prompt's column", t.rows, of, t.first)
	}
	if headers := n.account.LeftOut[rowcount.RepeatedHeader]; headers > 0 {
		log("data: "+text.LeftOutRows+"%s with a copy of the header", text.Count(headers, "line"))
	}
	if t := n.emptyLists; t.rows > 0 {
		log("warning: found %s without an item in the list of data.template.each, such as %s", text.Count(t.rows, "row"), t.first)
	}
}

// whyUnusable returns the reason why a file gave no example, or nil if it has no rows.
func (p *pass) whyUnusable(f *file) error {
	n := &f.counts
	switch items := n.missing[rowdecode.UnansweredItem].rows; {
	case f.skipped.count > 0 && p.onBadRow != nil:
	case f.skipped.count > 0:
		return f.skipped.named[0]
	case items > 0:
		return fmt.Errorf("data.template.completion: is empty for all %s of %s; check the path of the answer", text.Count(items, "item"), f.path)
	case n.missing[rowdecode.EmptyLeftOut].rows > 0:
		return fmt.Errorf("%w, and neither has any other; check the answer's column, or %s", n.noAnswer, keepEmptyAnswers)
	case n.noAnswer != nil:
		return fmt.Errorf("%w; no other row has one, so check the answer's column", n.noAnswer)
	case n.account.LeftOut[rowcount.Unfinished] > 0:
		return fmt.Errorf("%s: all generated replies were cut off, failed or are malformed; generate again with a larger --tokens", f.path)
	case n.emptyLists.rows > 0:
		return fmt.Errorf("data.template.each: no row of %s has an item in that list; check the path", f.path)
	}
	return nil
}

// maxListed is the number of unreadable files that one error lists.
const maxListed = 10

// judgeFiles returns the errors of a pass, given that of each file that it has reached. It judges each dataset as a whole:
// a file may have no usable row if another has one, and skipping is advised only if that keeps at least half of the rows.
func (p *pass) judgeFiles(results []error) error {
	type dataset struct {
		source     *sourceReader
		validation bool
	}
	totals := map[dataset]rowCounts{}
	for _, f := range p.files[:len(results)] {
		key := dataset{f.source, f.validation}
		total := totals[key]
		total.merge(f.counts)
		totals[key] = total
	}
	var errs []error
	for i, err := range results {
		f := &p.files[i]
		total := totals[dataset{f.source, f.validation}]
		if skippable, ok := err.(skippableError); ok {
			skippable.futile = total.usable < total.bad
			err = skippable
		} else if err == nil && total.usable == 0 {
			err = p.whyUnusable(f)
		} else if err == nil && f.counts.usable == 0 && f.skipped.count > 1 {
			p.corpus.logOnce(f.source.prefix(), "warning: skipped all rows of a file: %v", f.skipped.named[0])
		}
		if err != nil && len(errs) == maxListed {
			return errors.Join(append(errs, f.blame(errors.New("more files have errors")))...)
		} else if err != nil {
			errs = append(errs, f.blame(err))
		}
	}
	return errors.Join(errs...)
}
