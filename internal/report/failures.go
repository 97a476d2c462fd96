package report

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// The page lists the worst rows, and further ones that regressed. The files have all.
const (
	pageRows          = 200
	pageRegressedRows = 100
	pageReplyExcerpt  = 1200
)

// TaskRow is a task's example with its replies. Before is nil if that reply was not kept.
type TaskRow struct {
	record.ScoredReply
	Before *record.ScoredReply `json:"before,omitempty"`
}

// Regressed reports whether training lowered the row's score.
func (r TaskRow) Regressed() bool { return r.Before != nil && r.Score < r.Before.Score }

// readTaskRows sorts the rows worst first. Runs of v0.12 and earlier have no such files.
func (r *run) readTaskRows(read store.ReadFunc) {
	if r.Task == nil {
		return
	}
	after, before := r.readReplies(read, record.TaskAfterFile), []record.ScoredReply(nil)
	if r.Task.Before != nil {
		before = r.readReplies(read, record.TaskBeforeFile)
	}
	for i, reply := range after {
		row := TaskRow{ScoredReply: reply}
		if before != nil && before[i].Expected == reply.Expected {
			row.Before = &before[i]
		}
		r.taskRows = append(r.taskRows, row)
	}
	// A confident wrong answer often reveals a wrong label.
	confidence := func(r TaskRow) float32 {
		if r.CutOff {
			return -1e30
		}
		return r.LogProb
	}
	slices.SortStableFunc(r.taskRows, func(a, b TaskRow) int {
		return cmp.Or(cmp.Compare(a.Score, b.Score), cmp.Compare(confidence(b), confidence(a)))
	})
}

// readReplies returns a reply for each example of the task, or nil.
func (r *run) readReplies(read store.ReadFunc, file string) (replies []record.ScoredReply) {
	content, err := read(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err == nil {
		replies, err = record.ParseReplies(content)
	}
	if err == nil && len(replies) != r.Task.Examples {
		err = fmt.Errorf("it has %s for %s", text.Count(len(replies), "line"), text.Count(r.Task.Examples, "example"))
	}
	if err != nil {
		r.addProblem(file, err)
		return nil
	}
	return replies
}

// Failures counts what is wrong with the replies to a task.
type Failures struct {
	Rows      int           `json:"rows"`
	Regressed *int          `json:"regressed,omitempty"` // nil without the replies before training
	Kinds     []FailureKind `json:"kinds"`               // the most common after training first
}

// FailureKind counts the replies with one record.Grade.Failure.
type FailureKind struct {
	Kind   string `json:"kind"`
	Before int    `json:"before"`
	After  int    `json:"after"`
}

// failures returns nil if the run has kept no replies.
func (r *run) failures() *Failures {
	if r.taskRows == nil {
		return nil
	}
	f := &Failures{Rows: len(r.taskRows), Kinds: []FailureKind{}}
	kind := func(name string) *FailureKind {
		i := slices.IndexFunc(f.Kinds, func(k FailureKind) bool { return k.Kind == name })
		if i < 0 {
			i, f.Kinds = len(f.Kinds), append(f.Kinds, FailureKind{Kind: name})
		}
		return &f.Kinds[i]
	}
	for _, row := range r.taskRows {
		kind(row.Failure).After++
		if row.Before != nil {
			kind(row.Before.Failure).Before++
			f.Regressed = cmp.Or(f.Regressed, new(0))
		}
		if row.Regressed() {
			*f.Regressed++
		}
	}
	f.Kinds = slices.DeleteFunc(f.Kinds, func(k FailureKind) bool { return k.Kind == "" })
	slices.SortFunc(f.Kinds, func(a, b FailureKind) int {
		return cmp.Or(b.After-a.After, b.Before-a.Before, cmp.Compare(a.Kind, b.Kind))
	})
	return f
}

// table has up to limit kinds. It is nil if no reply failed, and f may be nil.
func (f *Failures) table(limit int) *score.Table {
	if f == nil || len(f.Kinds) == 0 {
		return nil
	}
	t := &score.Table{Title: "Failures among " + text.Count(f.Rows, "row"), Header: []string{"kind", "before", "after"}, Names: 1}
	for _, k := range f.Kinds[:min(len(f.Kinds), limit)] {
		t.Rows = append(t.Rows, []string{k.Kind, strconv.Itoa(k.Before), strconv.Itoa(k.After)})
	}
	if f.Regressed == nil {
		t.Header = []string{"kind", "rows"}
		for i, row := range t.Rows {
			t.Rows[i] = slices.Delete(row, 1, 2)
		}
	}
	return t
}

// rowView is a TaskRow for a reader, with shortened texts.
type rowView struct {
	Where, Prompt, Failure string
	Score, BeforeScore     string // the latter is empty without that reply
	Expected, Got          score.Marked
	Before                 string
	Missing, Extra         []string
	Regressed, CutOff      bool
}

func (r *run) viewOf(row TaskRow, limit int) rowView {
	const maxItems = 20
	format := func(reply *record.ScoredReply) string {
		if metric := score.TaskHeadline(r.Task).Metric; metric != score.Accuracy {
			return metric + " " + score.Format(metric, reply.Score)
		} else if reply.Correct {
			return "right"
		}
		return "wrong"
	}
	shorten := func(items []string) (short []string) {
		for _, item := range items[:min(len(items), maxItems)] {
			short = append(short, truncate(item, limit/4))
		}
		if len(items) > maxItems {
			short = append(short, fmt.Sprintf("and %d more", len(items)-maxItems))
		}
		return short
	}
	v := rowView{
		Where: row.Where, Prompt: lastCharacters(cmp.Or(row.Question, row.Prompt), limit), Failure: row.Failure,
		Score:   format(&row.ScoredReply),
		Missing: shorten(row.Missing), Extra: shorten(row.Extra), Regressed: row.Regressed(), CutOff: row.CutOff,
	}
	v.Expected, v.Got = score.MarkDifference(row.Expected, row.Answer)
	if row.Failure == "" || v.Missing != nil || v.Extra != nil { // the order or the notation may differ without harm
		v.Expected, v.Got = score.Marked{After: row.Expected}, score.Marked{After: row.Answer}
	}
	v.Expected, v.Got = v.Expected.Shorten(limit), v.Got.Shorten(limit)
	if row.Before != nil {
		v.Before, v.BeforeScore = truncate(row.Before.Answer, limit), format(row.Before)
	}
	return v
}

// rowList is the page's list of replies.
type rowList struct {
	Rows                      []rowView
	Total                     int
	Regressed, ShownRegressed int
}

// rowList returns nil if the run has kept no replies.
func (r *run) rowList() *rowList {
	if r.taskRows == nil {
		return nil
	}
	l := &rowList{Total: len(r.taskRows)}
	for i, row := range r.taskRows {
		isShown := i < pageRows || row.Regressed() && l.ShownRegressed < pageRegressedRows
		if isShown {
			l.Rows = append(l.Rows, r.viewOf(row, pageReplyExcerpt))
		}
		if row.Regressed() {
			l.Regressed++
			if isShown {
				l.ShownRegressed++
			}
		}
	}
	return l
}

// Replies is a list of a task's rows, worst first.
type Replies struct {
	Rows     []TaskRow `json:"rows"`
	Matching int       `json:"matching"` // before the limit
	run      *run
}

// Replies returns up to limit rows, or only such rows that regressed.
func (r *Report) Replies(limit int, onlyRegressed bool) (*Replies, error) {
	switch {
	case r.Failures == nil:
		return nil, fmt.Errorf("%s has no replies to a task; gofsdp eval %[1]s --held-out --replies FILE generates them", r.location)
	case onlyRegressed && r.Failures.Regressed == nil:
		return nil, fmt.Errorf("%s has no replies from before training to compare with; leave out --regressed", r.location)
	}
	rows := slices.DeleteFunc(slices.Clone(r.run.taskRows), func(row TaskRow) bool { return onlyRegressed && !row.Regressed() })
	return &Replies{rows[:min(len(rows), limit)], len(rows), r.run}, nil
}

func (l *Replies) print(p *printer) {
	if l.Matching == 0 { // only possible among the regressed rows
		p.heading("Training made no row worse.")
		return
	}
	p.heading(fmt.Sprintf("%d of %s, worst first", len(l.Rows), text.Count(l.Matching, "row")))
	for _, row := range l.Rows {
		v := l.run.viewOf(row, terminalExcerpt)
		v.print(p)
		if v.BeforeScore != "" {
			p.item("Before", fmt.Sprintf("%s (%s)", cmp.Or(v.Before, `""`), v.BeforeScore))
		}
	}
}

// print puts the differing words between >> and <<, since brackets are common in JSON.
func (v rowView) print(p *printer) {
	title := v.Where + ": " + v.Score
	if v.Failure != "" {
		title += ", " + v.Failure
	}
	p.heading(title)
	marked := func(m score.Marked) string {
		if m.Changed != "" && m.Before+m.After != "" {
			m.Changed = ">>" + m.Changed + "<<"
		}
		return cmp.Or(m.String(), `""`)
	}
	p.item("Prompt", v.Prompt)
	p.item("Expected", marked(v.Expected))
	p.item("Got", marked(v.Got))
	p.item("Missing", strings.Join(v.Missing, "; "))
	p.item("Extra", strings.Join(v.Extra, "; "))
}
