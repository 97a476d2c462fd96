package data

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/columns"
)

// This file applies init's audit of the columns to a config that leaves data.rows and data.template out.

// maxAuditedTexts bounds the rows of plain text that are read again. Their columns show in a few.
const maxAuditedTexts = 1000

// reportNeededColumns stops if the layout that was detected for the first training file leaves out
// a column without which the task cannot be learned, or the answers beside a column of text.
func (r columnReport) reportNeededColumns() {
	s := r.settings
	at := slices.IndexFunc(r.files, func(f file) bool { return !f.validation && r.audits[f.path] != nil })
	isExempt := s.Holdout == holdOutAll && (!s.promptsOnly() || r.readsChoices) // of evaluations, only those with rewards are audited
	if at < 0 || !isAuto(s.Rows) && !s.hasPairs() || s.Template.IsSet() || isExempt || !s.checksFiles() {
		return
	}
	f := &r.files[at]
	var problem string
	if a := r.audits[f.path]; a.read == nil && s.TextKey == "text" && a.besideText == "" {
		problem = describeColumnsBesideText(r.readTable(f, maxAuditedTexts))
	} else if len(a.ignored) > 0 {
		problem = s.describeNeededColumns(r.readTable(f, -1))
	}
	if problem != "" {
		r.gate(AllowUnusedData)("warning: %s%s", f.path, problem)
	}
}

// describeColumnsBesideText returns "" if the table is nil, or if its rows are a corpus.
func describeColumnsBesideText(table *columns.Table) string {
	const plainText = "to train on the text alone, set data.rows to text"
	if table == nil || len(table.Keys()) == 1 {
		return ""
	}
	if audio := table.AudioColumn(); audio != "" {
		return fmt.Sprintf(" would be read as plain text, without the audio in its column %.40q, which is not supported%s",
			audio, text.Remedies(plainText))
	}
	answers := table.AnswersBeside("text")
	if g := table.Guess(columns.Names{}, false); g.HasTask && g.Answers != nil && slices.Contains(g.Prompt, "text") {
		answers = g.Answers
	}
	if answers == nil {
		return ""
	}
	return fmt.Sprintf(" would be read as plain text, without the answers in its column %.40q%s",
		answers[0], text.Remedies(columns.Hint, plainText))
}

// describeNeededColumns returns "" if the table is nil, or if its layout reads all that its task needs.
func (s Settings) describeNeededColumns(table *columns.Table) string {
	if table == nil {
		return ""
	}
	layout, names, found := table.Layout(columns.Layouts)
	remedies := []string{columns.Hint}
	var settings []string
	switch {
	case s.promptsOnly():
		if s.Holdout == holdOutAll {
			remedies = []string{"build the rows with data.template, which gofsdp init writes for --prompt-column and --answer-column"}
		}
		g := table.Guess(columns.Names{}, true)
		// Tools and environments may supply what a prompt lacks, and a reward function may read it.
		found = g.OwnPrompt && g.OwnAnswer && (s.BuiltinRewards || slices.Contains(columns.TaskPrompts[1:], g.Question)) && !s.Tools
		names = columns.Names{Prompt: table.PromptOf(g.Question), Answers: g.Answers}
		if found {
			settings = table.SettingsBeside(g.Question)
		}
	case s.hasPairs():
		layout, names, found = table.Layout(columns.PairLayouts)
	default:
		remedies = append(remedies, "to train without it, set data.rows to "+layout.Name)
		if found && layout.Prompt == "prompt" {
			settings = table.SettingsBeside(layout.Prompt)
		}
	}
	if len(settings) > 0 {
		return fmt.Sprintf(": the questions would be asked without column %.40q%s", settings[0], text.Remedies(remedies...))
	}
	if !found {
		return ""
	}
	audit := table.Audit(names, layout.Marks...)
	if audit.Needed == nil {
		return ""
	}
	return fmt.Sprintf(": column %.40q would be left out, but %s%s", audit.Needed[0], audit.Reason, text.Remedies(remedies...))
}

// readTable samples the first rows of a file, up to limit unless that is negative. It returns nil if there are none.
func (x *decoder) readTable(f *file, limit int) *columns.Table {
	rows := func(yield func(string) bool) {
		in, err := f.contents().Open()
		if err != nil {
			return
		}
		defer in.Close()
		n := 0
		for row, err := range in.Rows(x.probe(in).allColumns()) {
			if n++; err != nil || !yield(row.JSON()) || n == limit {
				return
			}
		}
	}
	return columns.NewTable(rows, func(string) []string { return nil })
}
