package trained

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/train"
)

// dataset is data.path or one of data.sources, in a later stage.
type dataset struct {
	settings data.Settings
	train    train.Settings
	table    *columns.Table // nil if it has no rows
}

func readDatasets(ctx context.Context, cfg config.Config) (datasets []*dataset) {
	for _, s := range cfg.Data.Datasets() {
		table := columns.NewTable(s.RawRows(ctx), func(column string) []string { return s.ClassNames(ctx, column) })
		datasets = append(datasets, &dataset{s, cfg.Train, table})
	}
	return datasets
}

// isRendered reports whether the prompts have been through a chat template, as token ids and the rows that generate --input writes have.
func (d *dataset) isRendered() bool {
	if d.table == nil || !d.choosesPrompt() {
		return false
	}
	return d.settings.Rows == columns.TokenRows || columns.AreTokenized(d.table.Keys()) ||
		columns.LayoutNamed(columns.GeneratedRows).IsMarkedIn(d.table.Keys()) ||
		d.table.MostRowsHave(func(key, text string) bool { return key == "prompt" && rowdecode.IsRendered(text) })
}

// isPlainText reports whether the rows are documents, which have no prompts.
func isPlainText(ctx context.Context, s data.Settings, forLoss bool) bool {
	s.System = "probe" // which a reading of plain text drops
	return s.ReadingOf(ctx, s.Path, s.Format, forLoss).Settings.System == ""
}

func (d *dataset) choosesPrompt() bool {
	return d.settings.Template.Prompt+d.settings.Template.Text == ""
}

func (d *dataset) lacksSystem() bool {
	return d.settings.System == "" && !d.table.MostRowsHave(func(key, text string) bool {
		return key == "system" && text != "" || (key == "role" || key == "from") && text == "system"
	})
}

// hasOwnWording reports whether templates do more than name the columns of a prompt, and so replace a model's instruction.
func hasOwnWording(t rowdecode.Template) bool {
	return t.Text != "" || rowdecode.HasFixedText(t.Prompt) || !InstructionIn(t).IsZero()
}

// lacksSystemFor reports whether the prompts in the files of s would be read without a system prompt of training that is not known.
func (m Model) lacksSystemFor(ctx context.Context, s data.Settings) bool {
	if !m.Lacks(SystemKey) {
		return false
	}
	d := readDatasets(ctx, config.Config{Data: s})[0]
	if d.table == nil { // an environment makes the prompts
		return slices.Contains(m.Settings, SystemKey)
	}
	return !d.isRendered() && d.lacksSystem()
}

// sharedTemplates returns the templates that all datasets get, or none if they differ.
func (m Model) sharedTemplates(datasets []*dataset) (shared map[string]string) {
	for i, d := range datasets {
		own := m.templates(d)
		if i > 0 && !maps.Equal(own, shared) {
			return nil
		}
		shared = own
	}
	return shared
}

// templates returns the run's own without their instruction, if the rows have their columns and need them.
func (m Model) templates(d *dataset) map[string]string {
	own := d.settings
	if m.Run == nil || d.table == nil || !d.choosesPrompt() || own.Template.Each != "" ||
		own.Rows != data.FormatAuto && own.Rows != columns.PreferenceRows {
		return nil
	}
	earlier, names := withoutInstruction(m.Run.Data.Template), d.layout()
	use := columns.Use{Rewards: d.train.Generates()}
	mapping := d.table.Map(columns.Names{Answers: names.Answers, Rejected: names.Rejected}, use)
	values := map[string]string{}
	switch {
	case d.hasColumns(earlier.Prompt) && reads(earlier.Prompt, names.Prompt) && (isChat(earlier.Prompt) || !d.holdsChats(names.Prompt)):
		values[PromptKey], values[eachKey] = earlier.Prompt, earlier.Each
	case earlier.Prompt == "" && isChat(earlier.Completion) && d.hasColumns(earlier.Completion) && !d.train.Generates() &&
		own.Template.Completion+own.Template.Chosen == "" && !d.train.UsesPairs():
		return map[string]string{completionKey: earlier.Completion} // whole chats
	default:
		return nil
	}
	// A worked solution and a short answer serve different objectives.
	keepsAnswer := m.Run.Train.Generates() == d.train.Generates() || reads(earlier.Completion, names.Answers)
	switch {
	case own.Template.Completion+own.Template.Chosen != "":
	case d.mayHavePairs() && d.hasColumns(earlier.Chosen) && d.hasColumns(earlier.Rejected):
		values[chosenKey], values[rejectedKey] = earlier.Chosen, earlier.Rejected
	case mapping.Rejected != "":
		values[chosenKey], values[rejectedKey] = m.separated(mapping.Answer), m.separated(mapping.Rejected)
	case d.train.UsesPairs():
		return nil
	case keepsAnswer && d.hasColumns(earlier.Completion):
		values[completionKey] = earlier.Completion
	case mapping.Answer != "":
		values[completionKey] = m.separated(mapping.Answer)
	case !d.train.Generates():
		return nil
	}
	maps.DeleteFunc(values, func(_, value string) bool { return value == "" })
	if !m.Instruction.IsZero() && onlyNamesLayout(config.Config{Data: own}.With(values).Data.Template) {
		return nil
	}
	return values
}

// separated starts the template of an answer with a space if that of training does, as after the cue of a plain prompt.
func (m Model) separated(answer string) string {
	if t := m.Run.Data.Template; answer != "" && answer[0] != ' ' && strings.HasPrefix(t.Completion+t.Chosen, " ") {
		return " " + answer
	}
	return answer
}

func (d *dataset) mayHavePairs() bool { return d.train.Objective == "" || d.train.UsesPairs() }

// layout returns the columns that the stage would read without templates.
func (d *dataset) layout() (names columns.Names) {
	if d.train.Generates() {
		g := d.table.Guess(names, true)
		if g.OwnPrompt {
			names.Prompt = d.table.PromptOf(g.Question)
		}
		if g.OwnAnswer {
			names.Answers = g.Answers
		}
		return names
	}
	layouts := columns.Layouts
	if d.mayHavePairs() {
		layouts = slices.Concat(columns.PairLayouts, layouts)
	}
	_, names, _ = d.table.Layout(layouts)
	return names
}

// hasColumns reports whether a template reads columns, and the rows have all of them.
func (d *dataset) hasColumns(template string) bool {
	paths := columns.PathsIn(template)
	isMissing := func(path string) bool { return !d.table.Has(path) && !d.table.Has(topColumn(path)) }
	return len(paths) > 0 && !slices.ContainsFunc(paths, isMissing)
}

// holdsChats reports whether the columns of a prompt have messages, or their settings.
func (d *dataset) holdsChats(prompt []string) bool {
	return prompt != nil && isChat(d.table.Map(columns.Names{Prompt: prompt}, columns.Use{Rewards: true}).Prompt)
}

// reads reports whether a template reads all of the columns.
func reads(template string, names []string) bool {
	paths := columns.PathsIn(template)
	return !slices.ContainsFunc(names, func(name string) bool {
		return !slices.ContainsFunc(paths, func(path string) bool { return topColumn(path) == topColumn(name) })
	})
}

func topColumn(path string) string {
	column, _, _ := strings.Cut(path, ".")
	return column
}

func isChat(template string) bool {
	t, err := columns.Compile(template)
	return err == nil && t.UsesFilter(columns.ChatFilter)
}
