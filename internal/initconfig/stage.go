package initconfig

import (
	"context"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/planner/trained"
)

// chooseRowKeys chooses the columns, and gives the data section's other open keys the values of the model's training.
func (c *Config) chooseRowKeys(ctx context.Context) error {
	if c.imported != nil {
		err := c.chooseColumns(ctx, c.Reader)
		c.pinRecipeRows(ctx)
		return err
	}
	local, open := c.localRows()
	flags := c.options.Columns
	c.addsInstruction = slices.Contains(open, trained.PromptKey) && !c.earlier.Instruction.IsZero()
	if c.cfg.Data.Template.Prompt == "" { // an empty value only turns off the inheritance
		delete(c.fixed, trained.PromptKey)
	}
	if flags.Instruction != "" || flags.Prompt != nil && !c.earlier.Lacks(trained.PromptKey) { // mapColumns writes the prompt
		open = slices.DeleteFunc(open, func(key string) bool { return key == trained.PromptKey })
	}
	if flags.Answers != nil {
		local.Data.Template.Completion = "{{ row }}" // stands in for the template that mapColumns writes
	}
	if _, err := c.inherit(ctx, local, open); err != nil {
		return err
	}
	if err := c.chooseColumns(ctx, c.Reader); err != nil {
		return err
	}
	local, open = c.localRows() // rows that looked like documents may have prompts now
	stage, err := c.inherit(ctx, local, open)
	if stage.LacksInstruction {
		return exit.User(trained.ErrLacksInstruction)
	}
	c.Notes = append(c.Notes, stage.Notes...)
	return err
}

// localRows returns the configuration with local data, and the keys of its data section that it may inherit.
func (c *Config) localRows() (local config.Config, open []string) {
	local = c.cfg
	local.Data = c.Reader.Settings
	if !c.fixed["train.objective"] && !local.Train.Generates() {
		local.Train.Objective = "" // the rows decide
	}
	return local, slices.DeleteFunc(c.openKeys(), func(key string) bool { return key == trained.DropoutKey })
}

// pinRecipeRows writes the keys that the run would inherit, since the recipe's trainer inherits none of them.
func (c *Config) pinRecipeRows(ctx context.Context) {
	local, open := c.localRows()
	stage, err := c.earlier.Inherit(ctx, local, open)
	_, inheritsChats := stage.Values["data.template.completion"]
	for _, key := range open {
		if _, inherits := stage.Values[key]; inherits && !strings.HasPrefix(key, "data.template.") ||
			(inherits || err != nil) && (key == trained.SystemKey || key == trained.PromptKey) ||
			(inheritsChats || stage.LacksInstruction) && key == trained.PromptKey {
			c.explain(key, "keeps the recipe's job")
		}
	}
}

// inheritDropout follows the choice of the objective and of LoRA.
func (c *Config) inheritDropout(ctx context.Context) error {
	open := slices.DeleteFunc(c.openKeys(), func(key string) bool { return key != trained.DropoutKey })
	_, err := c.inherit(ctx, c.cfg, open)
	return err
}

func (c *Config) openKeys() []string {
	return trained.OpenKeys(c.cfg, c.cfg.Given(c.binding.Sources()))
}

// inherit assigns the inherited values, and the other keys are chosen around them.
func (c *Config) inherit(ctx context.Context, local config.Config, open []string) (trained.Stage, error) {
	stage, err := c.earlier.Inherit(ctx, local, open)
	for key, value := range stage.Values {
		c.set(key, value, trained.Reason)
		c.fixed[key] = true
	}
	c.Reader.Settings = config.Config{Data: c.Reader.Settings}.With(stage.Values).Data
	return stage, err
}

// mapColumns returns the templates of a dataset's named columns, and whether they have the instruction of the model's training.
func (c *Config) mapColumns(set *rowSet, use columns.Use) (_ columns.Mapping, hasInstruction bool) {
	if n := set.names; c.addsInstruction && n.Prompt != nil && n.Instruction == "" && !c.earlier.Instruction.IsIn(set.table) {
		if m, ok := c.earlier.MapWithInstruction(set.table, n, use); ok {
			return m, true
		}
	}
	return set.table.Map(set.names, use), false
}
