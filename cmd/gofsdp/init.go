package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/initconfig"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/record"
)

type initCommand struct {
	File             string   `arg:"" default:"gofsdp.yaml" help:"Output file, or - for standard output."`
	Command          []string `arg:"" optional:"" help:"After --, another trainer's command, whose job the configuration then describes: llamafactory-cli train, swift sft or rlhf, trl sft, dpo or grpo, verl or EasyR1, which are read, not run; or a Python script or notebook for TRL or transformers' Trainer, which is run up to train()."`
	Model            string   `placeholder:"MODEL" help:"Model to fine-tune: a Hub name or a directory. With --data, init measures both and writes a short configuration for them."`
	Data             []string `sep:"none" placeholder:"PATH" help:"Training file, directory, glob or URI; may be repeated."`
	PromptColumn     []string `sep:"none" placeholder:"COLUMN" help:"Column or dotted path that is part of the prompt: text, messages or options. May be repeated; the parts keep their order. In a path, * stands for each item of a list, which gives an example per item."`
	AnswerColumn     []string `sep:"none" placeholder:"COLUMN" help:"Column or dotted path with the reply, or with GRPO's expected answer. An index or a label of the options becomes a letter. If repeated, columns of 0 and 1 give the names of those that are set, and others a JSON object."`
	RejectedColumn   string   `placeholder:"COLUMN" help:"Column or dotted path with the worse answer of a preference pair; selects DPO."`
	PreferenceColumn string   `placeholder:"COLUMN" help:"Column or dotted path that says whether --answer-column or --rejected-column has the better reply in each row."`
	ImageColumn      string   `placeholder:"COLUMN" help:"Column or dotted path with each row's images, as bytes or paths, or with its videos (default: found by its content)."`
	Instruction      string   `placeholder:"TEXT" help:"Literal text that starts every prompt."`
	ChatTemplate     string   `placeholder:"SOURCE" help:"Jinja file, or a model whose chat template to use (default: the model's own, or else that of its instruct version)."`
	LoRA             bool     `name:"lora" help:"Train LoRA adapters instead of all weights, which needs far less memory."`
	TrainVision      bool     `help:"Also train the vision encoder, which helps on images unlike those of pretraining."`
	Replay           bool     `help:"Also train on the model's own replies to general prompts, so that it keeps answering them. Leave it out to teach a style for every reply."`
	Reward           []string `sep:"none" placeholder:"REWARD" help:"Train on prompts with GRPO, with this reward: answer, json, pattern:REGEX, length, iou, point or FILE.py:FUNCTION. May be repeated."`
	Tool             []string `sep:"none" placeholder:"FILE.py:FUNCTION" help:"Python function that the model may call, without a sandbox; selects GRPO. May be repeated."`
	Environment      string   `placeholder:"FILE.py:NAME" help:"Environment written for TRL, whose methods the model may call; selects GRPO. With get_reward, it needs no --reward; if reset makes the tasks, no --data."`
	Episode          string   `placeholder:"FILE.py:FUNCTION" help:"Your own agent loop, which calls the model and returns a reward; selects GRPO. If it makes its own tasks, it needs no --data."`
	Format           string   `default:"auto" enum:"auto,text,jsonl,json,csv,tsv,parquet,arrow,xlsx" help:"File format (data.format): auto, text, jsonl, json, csv, tsv, parquet, arrow or xlsx."`
	Set              []string `sep:"none" placeholder:"KEY=VALUE" help:"Set a config key, such as data.text_key=body or train.epochs=1; init chooses the others to suit it. May be repeated."`
	RecipeGPUs       int      `name:"recipe-gpus" placeholder:"N" help:"Number of GPUs that the trainer's command ran on, which its batch depends on (default: from its launcher or variables)."`
	Ignore           []string `placeholder:"KEY" help:"Train without a key of the trainer's command that init refuses. May be repeated."`
	Force            bool     `help:"Overwrite the output file if it exists."`
}

// Run writes a configuration for a model and its data, or else one with all defaults.
func (c *initCommand) Run(a *app) error {
	if err := c.findCommand(a.args); err != nil {
		return exit.User(err)
	}
	if c.File != "-" {
		if err := c.checkOutput(); err != nil {
			return exit.User(err)
		}
	}
	if c.Command != nil ||
		c.Model != "" || c.Data != nil || c.ChatTemplate != "" || c.LoRA || c.Reward != nil || c.Set != nil || c.Format != data.FormatAuto ||
		c.TrainVision || c.Replay || c.Tool != nil || c.Environment != "" || c.Episode != "" || c.columns().ShapesText() || c.ImageColumn != "" {
		return c.writeStarter(a)
	}
	if err := c.write(a, autoplan.Template()); err != nil || c.File == "-" {
		return err
	}
	a.printf("wrote %s; set data.path in it, then: gofsdp train %s\n", c.File, c.File)
	return nil
}

// findCommand takes all words after -- as the trainer's command, of which the parser may have made the first the file.
func (c *initCommand) findCommand(args []string) error {
	at := slices.Index(args, "--")
	switch words := args[at+1:]; {
	case at >= 0 && len(words) == len(c.Command)+1 && len(c.Command) > 0:
		c.File, c.Command = defaultConfigFile, words
	case at >= 0 && len(words) == len(c.Command) && len(words) > 0:
	case len(c.Command) > 0:
		return fmt.Errorf("unexpected argument %s; put -- before another trainer's command, and init's own flags before that", c.Command[0])
	case c.RecipeGPUs != 0 || c.Ignore != nil:
		return errors.New("--recipe-gpus and --ignore describe another trainer's command; add it after --")
	default:
		c.Command = nil
	}
	return nil
}

const defaultConfigFile = "gofsdp.yaml"

func (c *initCommand) columns() columns.Names {
	return columns.Names{
		Instruction: c.Instruction, Prompt: c.PromptColumn, Answers: c.AnswerColumn,
		Rejected: c.RejectedColumn, Preference: c.PreferenceColumn, Image: c.ImageColumn,
	}
}

func (c *initCommand) writeStarter(a *app) error {
	if c.Command == nil && c.Model != "" && c.Data == nil && (c.Environment != "" || c.Episode != "") {
		return c.writeStarterWithTasks(a)
	}
	if c.Command == nil && (c.Model == "" || c.Data == nil) {
		return exit.User(errors.New("init needs both --model and --data to choose settings; without flags, it writes all defaults"))
	}
	cfg, err := initconfig.New(a.ctx, initconfig.Options{
		Args: a.args, File: c.File, Model: c.Model, Data: c.Data, Format: c.Format, ChatTemplate: c.ChatTemplate,
		LoRA: c.LoRA, Replay: c.Replay, Rewards: c.Reward, Set: c.Set, Columns: c.columns(),
		Tools: c.Tool, Environment: c.Environment, Episode: c.Episode, TrainVision: c.TrainVision,
		Recipe: initconfig.RecipeOptions{Command: c.Command, GPUs: c.RecipeGPUs, Ignore: c.Ignore, Force: c.Force, Output: a.err},
	}, a.notef)
	if err != nil {
		return err
	}
	defer cfg.Close()
	if err := c.write(a, cfg.YAML()); err != nil {
		return err
	}
	cfg.NoteClusterJob(progress.WithLog(a.ctx, a.notef))
	if c.File == "-" {
		return cfg.WriteNextSteps(a.err, "")
	}
	return cfg.WriteNextSteps(a.out, c.File)
}

func (c *initCommand) write(a *app, text []byte) error {
	if c.File == "-" {
		_, err := a.out.Write(text)
		return err
	}
	return exit.User(record.WriteFileAtomic(c.File, text, 0o644))
}

// checkOutput returns an error if init may not write its file.
func (c *initCommand) checkOutput() error {
	switch info, err := os.Lstat(c.File); {
	case err != nil || !info.Mode().IsRegular():
		return vacant(c.File)
	case slices.ContainsFunc(c.Data, func(path string) bool { return isLikeData(c.File, info, path) }):
		return fmt.Errorf("%s looks like data, and init would replace it with the configuration; "+
			"name another output file, and repeat --data or quote a glob to read several files", c.File)
	case !c.Force:
		return fmt.Errorf("%s exists already; name another file, or add --force", c.File)
	}
	return nil
}

// isLikeData reports whether a file is the data at path, or has its extension, as the second match of an unquoted glob does.
func isLikeData(file string, info os.FileInfo, path string) bool {
	other, err := os.Stat(path)
	return err == nil && os.SameFile(info, other) || filepath.Ext(file) != "" && filepath.Ext(file) == filepath.Ext(path)
}

// vacant returns an error where no new file can be made at path.
func vacant(path string) error {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("%s exists already; name another file", path)
	}
	dir := filepath.Dir(path)
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return fmt.Errorf("%s cannot be written: there is no directory %s", path, dir)
	}
	return nil
}

type configCommand struct {
	Schema schemaCommand `cmd:"" help:"Print the configuration's JSON Schema, for editors."`
}

type schemaCommand struct{}

// Run prints the schema.
func (schemaCommand) Run(a *app) error {
	_, err := a.out.Write(config.Bind(new(config.Config)).JSONSchema())
	return err
}
