package initconfig

import (
	"context"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// chooseRowKeys chooses the columns, and gives the data section's other open keys the values of the model's training.
func (cf *columnFinder) chooseRowKeys(ctx context.Context) error {
	if cf.imported != nil {
		err := cf.chooseColumns(ctx, cf.Reader)
		cf.pinRecipeRows(ctx)
		return err
	}
	local, open := cf.localRows()
	flags := cf.options.Columns
	cf.addsInstruction = slices.Contains(open, trained.InstructionKey) && !cf.earlier.Instruction.IsZero()
	if cf.cfg.Data.Template.Prompt == "" { // an empty value only turns off the inheritance
		delete(cf.fixed, trained.PromptKey)
	}
	open = slices.DeleteFunc(open, func(key string) bool { // mapColumns writes the prompt
		return key == trained.PromptKey && (flags.Instruction != "" || flags.Prompt != nil) ||
			key == trained.InstructionKey && flags.Instruction != ""
	})
	if flags.Answers != nil {
		local.Data.Template.Completion = "{{ row }}" // stands in for the template that mapColumns writes
	}
	if _, err := cf.inherit(ctx, local, open); err != nil {
		return err
	}
	if err := cf.chooseColumns(ctx, cf.Reader); err != nil {
		return err
	}
	local, open = cf.localRows() // rows that looked like documents may have prompts now
	stage, err := cf.inherit(ctx, local, open)
	cf.Notes = append(cf.Notes, stage.Notes...)
	return err
}

// localRows returns the configuration with local data, and the keys of its data section that it may inherit.
func (cf *columnFinder) localRows() (local config.Config, open []string) {
	local = cf.cfg
	local.Data = cf.Reader.Settings
	if !cf.fixed["train.objective"] && !local.Train.Generates() {
		local.Train.Objective = "" // the rows decide
	}
	return local, slices.DeleteFunc(cf.openKeys(), func(key string) bool { return !strings.HasPrefix(key, "data.") })
}

// pinRecipeRows writes the keys that the run would inherit, since the recipe's trainer inherits none of them.
func (cf *columnFinder) pinRecipeRows(ctx context.Context) {
	local, open := cf.localRows()
	stage, err := cf.earlier.Inherit(ctx, local, open)
	_, inheritsChats := stage.Values["data.template.completion"]
	for _, key := range open {
		if _, inherits := stage.Values[key]; inherits && !strings.HasPrefix(key, "data.template.") ||
			(inherits || err != nil) && (key == trained.SystemKey || key == trained.InstructionKey || key == trained.PromptKey) ||
			inheritsChats && key == trained.PromptKey {
			cf.explain(key, "keeps the recipe's job")
		}
	}
}

// mapColumns returns the templates of a dataset's named columns.
func (cf *columnFinder) mapColumns(set *rowSet, use columns.Use) columns.Mapping {
	if (cf.addsInstruction || cf.cfg.Data.Instruction != "") && set.names.Instruction == "" {
		use.Plain = false // the instruction has any cue for the answer
	}
	return set.table.Map(set.names, use)
}
