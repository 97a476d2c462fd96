package data

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// Reading is the way in which a run's settings apply to files that are evaluated.
type Reading struct {
	Settings Settings // of those files alone
	Source   int      // the entry of Sources that they follow, or -1
	// Detected means that the rows lack the columns of the run's layout or templates, and have a known layout instead.
	Detected bool
	Columns  []string // of the first usable row, sorted; without "choices" if the prompt lists them

	rivals []Settings // of the other sources that suit the files as well
}

// ReadingOf returns the reading of local files, for their loss or else for their prompts. Of several
// sources it follows the one that names the files, or else one that finds their answers, or has the same
// columns, or the most specific settings that can read them. format is Settings.Format for these files.
func (s Settings) ReadingOf(ctx context.Context, paths []string, format string, forLoss bool) Reading {
	var best Reading
	var bestRank []bool
	for i := range max(len(s.Sources), 1) {
		own, source := s, -1
		if len(s.Sources) > 0 {
			own, source = s.OfSource(i), i
		}
		named, files := namesAny(own.Path, paths), own
		files.Path = paths
		files.Sources = nil
		files.Validation = nil
		if !named {
			files.Format, files.Include = FormatAuto, nil
		}
		if !isAuto(format) {
			files.Format = format
		}
		r, fits := files.adapt(ctx, forLoss)
		if !named {
			r.Settings.Images.Column = singularOrPlural(own.Images.Column, r.Columns)
			r.Settings.Videos.Column = singularOrPlural(own.Videos.Column, r.Columns)
		}
		sameColumns := fits && len(s.Sources) > 1 && slices.Equal(r.Columns, own.firstRow(ctx, true).columns)
		isText := own.Template.Text != "" || own.Rows == "text"
		findsAnswers := fits && len(s.Sources) > 1 && files.firstRow(ctx, true).found
		rank := []bool{fits, named, findsAnswers, sameColumns, own.Template.IsSet() == fits, !isText, own.Template.Chat || own.System != ""}
		if at := commonPrefixLen(rank, bestRank); i == 0 || at < len(rank) && rank[at] {
			best, bestRank = r, rank
			best.Source = source
		} else if at == len(rank) {
			best.rivals = append(best.rivals, r.Settings)
		}
	}
	return best
}

// singularOrPlural returns "image" for "images", or the reverse, if columns has only that form. Otherwise it returns name.
func singularOrPlural(name string, columns []string) string {
	other, isPlural := strings.CutSuffix(name, "s")
	if !isPlural {
		other += "s"
	}
	if name != "" && !slices.Contains(columns, name) && slices.Contains(columns, other) {
		return other
	}
	return name
}

// CheckWording fails if the files could be of two sources that word their prompts differently, since the score
// would then be that of another task. keyFor returns the key with which the user can choose a value, or "" if it is settled.
func (r Reading) CheckWording(keyFor func(key string) string) error {
	for _, rival := range r.rivals {
		own := r.Settings
		for _, f := range []struct{ key, own, other string }{
			{"data.template.prompt", own.Template.Prompt, rival.Template.Prompt},
			{"data.template.completion", own.Template.Completion, rival.Template.Completion},
			{"data.instruction", own.Instruction, rival.Instruction},
			{"data.system", own.System, rival.System},
		} {
			if key := keyFor(f.key); key != "" && f.own != "" && f.other != "" && f.own != f.other {
				return fmt.Errorf("%s suits several of the run's data.sources, whose %s differs: %.80q or %.80q; "+
					"evaluate one source's rows at a time, and give its text with --set %s=TEXT", own.Path[0], f.key, f.own, f.other, key)
			}
		}
	}
	return nil
}

// adapt leaves out the settings that do not apply to the rows of s.Path. If nothing can read
// them it keeps the templates, so that the error names the missing column.
func (s Settings) adapt(ctx context.Context, forLoss bool) (r Reading, fits bool) {
	detected := s
	detected.Rows = FormatAuto
	detected.TextKey = "text"
	detected.Template = rowdecode.Template{Chat: s.Template.Chat}
	first := s.firstRow(ctx, forLoss || !isAuto(s.Rows) && !s.Template.IsSet())
	if fits = first.found && (forLoss || !first.plainText); !fits {
		if first = detected.firstRow(ctx, forLoss); !first.found && forLoss {
			first = detected.firstRow(ctx, false) // also finds preference pairs
		}
		r.Detected = first.found
		if first.found || !forLoss && s.Template.Prompt+s.Template.Chosen == "" {
			s = detected
		}
	}
	if first.plainText {
		s.System, s.Instruction, s.Template.Chat = "", "", false
	}
	r.Settings, r.Columns = s, first.columns
	return r, fits
}

type rowShape struct {
	found, plainText bool
	columns          []string
}

// maxProbedRows is the number of bad rows after which firstRow gives up.
const maxProbedRows = 32

// forEvaluation returns settings that read all of s.Path, and nothing else, as held-out rows.
func (s Settings) forEvaluation() Settings {
	s.Sources, s.Validation = nil, nil
	s.MaxBytes, s.Limit, s.Holdout = 0, 0, holdOutAll
	return s
}

// firstRow describes the first document of s.Path that s can read.
func (s Settings) firstRow(ctx context.Context, forLoss bool) (shape rowShape) {
	s = s.forEvaluation()
	s.BadRows = skipBadRows
	s.ChatTemplate = ""
	c, err := newCorpus(ctx, s, nil, nil)
	if err != nil {
		return shape
	}
	if !forLoss {
		c.ExpectQuestions(true)
	}
	c.onImage = func(imageref.Root, imageref.Source) {}
	bad := 0
	c.onBadRow = func(rows.Row, error) bool { bad++; return bad < maxProbedRows }
	_ = c.each(ctx, func(d *document) error { // reading the files reports errors
		shape = rowShape{true, d.Kind == rowdecode.PlainText, slices.Sorted(slices.Values(d.Row.Keys()))}
		if c.Templates.ListsOptions() {
			shape.columns = slices.DeleteFunc(shape.columns, func(name string) bool { return name == "choices" })
		}
		return errStop
	})
	return shape
}

// namesAny reports whether a configured file, directory or glob includes one of paths.
func namesAny(configured, paths []string) bool {
	return slices.ContainsFunc(paths, func(path string) bool {
		return slices.ContainsFunc(configured, func(entry string) bool {
			matches, _ := filepath.Match(filepath.Clean(entry), filepath.Clean(path))
			inside, err := filepath.Rel(realPath(entry), realPath(path))
			return matches || err == nil && filepath.IsLocal(inside)
		})
	})
}

// Settings returns those that read the task's files in a run whose data section is s.
func (t TaskRows) Settings(ctx context.Context, s Settings) Settings {
	own := s.ReadingOf(ctx, t.Path, FormatAuto, false).Settings
	if len(s.Sources) == 0 { // rows that lack a column of the templates are an error
		own.Template = s.Template
	}
	return t.withTemplates(own)
}

// CheckWording is Reading.CheckWording for the task's files in a run whose data section is s.
func (t TaskRows) CheckWording(ctx context.Context, s Settings) error {
	if len(s.Sources) < 2 {
		return nil
	}
	return s.ReadingOf(ctx, t.Path, FormatAuto, false).CheckWording(func(key string) string {
		if key == "data.template.prompt" && t.Prompt == "" {
			return "train.task.prompt"
		} else if key == "data.template.completion" && t.Answer == "" {
			return "train.task.answer"
		}
		return "" // a task has no other key
	})
}

// withTemplates replaces the templates of one dataset by those that the task has.
func (t TaskRows) withTemplates(own Settings) Settings {
	own.TextAnswers = false
	own.Template.Text = ""
	if rowdecode.HasFixedText(t.Prompt) {
		own.Instruction = ""
	}
	own.Template.Prompt = cmp.Or(t.Prompt, own.Template.Prompt)
	own.Template.Completion = cmp.Or(t.Answer, own.Template.Completion)
	if t.Answer != "" {
		own.Rows = FormatAuto
		own.Template.Chosen = ""
		own.Template.Rejected = ""
	}
	return own
}

func commonPrefixLen[T comparable](a, b []T) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}
