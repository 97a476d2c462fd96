package initconfig

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
)

// shellWord quotes a file name for a command line.
func shellWord(file string) string {
	if strings.HasPrefix(file, "-") {
		file = "./" + file
	}
	return text.ShellJoin(file)
}

// command returns the user's command line with other columns, and with further assignments.
func (dr *draft) command(n columns.Names, set ...string) string {
	o := dr.options
	if dr.imported != nil {
		o = dr.imported.flags
	}
	line := "gofsdp init -"
	if o.File != "-" {
		line = "gofsdp init " + shellWord(cmp.Or(o.File, "gofsdp.yaml")) + " --force"
	}
	add := func(flag string, values ...string) {
		for _, v := range values {
			if strings.HasPrefix(v, "-") {
				line += " " + flag + "=" + text.ShellJoin(v)
			} else if v != "" {
				line += " " + flag + " " + text.ShellJoin(v)
			}
		}
	}
	add("--model", o.Model)
	add("--data", o.Data...)
	if o.Format != data.FormatAuto {
		add("--format", o.Format)
	}
	if o.Replay {
		line += " --replay"
	}
	if o.LoRA {
		line += " --lora"
	}
	if o.TrainVision {
		line += " --train-vision"
	}
	add("--chat-template", o.ChatTemplate)
	add("--reward", o.Rewards...)
	add("--tool", o.Tools...)
	add("--environment", o.Environment)
	add("--episode", o.Episode)
	add("--set", slices.Concat(o.Set, set)...)
	if !dr.fixed["data.images.column"] {
		add("--image-column", n.Image)
	}
	add("--instruction", n.Instruction)
	add("--prompt-column", n.Prompt...)
	add("--answer-column", n.Answers...)
	add("--rejected-column", n.Rejected)
	add("--preference-column", n.Preference)
	if dr.imported != nil {
		line += dr.imported.recipeArguments()
	}
	return line
}

// recipeArguments ends a command of init with the recipe's flags and words.
func (i *imported) recipeArguments() (line string) {
	if n := i.flags.Recipe.GPUs; n > 0 {
		line = fmt.Sprint(" --recipe-gpus ", n)
	}
	for _, key := range i.flags.Recipe.Ignore {
		line += " --ignore " + text.ShellJoin(key)
	}
	return line + " -- " + text.ShellJoin(i.words...)
}
