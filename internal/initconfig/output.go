package initconfig

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/export/serving"
	"github.com/gofsdp/gofsdp/internal/record"
)

// WriteNextSteps prints what the user must know and do once the configuration is in file.
// An empty file means that it went to standard output.
func (c *Config) WriteNextSteps(w io.Writer, file string) error {
	var b strings.Builder
	if file != "" && c.undecided != nil {
		fmt.Fprintf(&b, "wrote %s, with %s in place of its templates\n", file, placeholder)
	} else if file != "" {
		fmt.Fprintf(&b, "wrote %s: %s\n", file, c.Summary)
	}
	if c.imported != nil {
		b.WriteString(c.imported.Report(c.Steps))
	}
	for _, note := range c.Notes {
		fmt.Fprintf(&b, "note: %s\n", note)
	}
	for _, todo := range c.todo {
		fmt.Fprintf(&b, "before training: %s\n", todo)
	}
	if file != "" && c.undecided == nil {
		local := c.findLocalRun()
		if local.note != "" {
			fmt.Fprintf(&b, "note: %s\n", local.note)
		}
		chat := ""
		if c.Chats {
			chat = " --chat"
		}
		if c.Data != nil && c.Data.Stats.VideoFiles > 0 {
			chat += " --video FILE"
		} else if c.Data != nil && c.Data.Images.Len() > c.Data.Stats.Videos {
			chat += " --image FILE"
		}
		for _, tool := range c.cfg.Train.GRPO.Tools {
			chat += " --tool " + shellWord(tool)
		}
		prompt := " -p 'Hello'"
		if c.hasEpisodeFunction() {
			chat = " --episode " + shellWord(c.cfg.Train.GRPO.Episode)
			prompt = " --input ROWS.jsonl"
		} else if c.hasEnvironment() { // reset needs a row
			chat = strings.TrimPrefix(chat, " --chat") + " --environment " + shellWord(c.cfg.Train.GRPO.EnvironmentFactory)
			prompt = " --input ROWS.jsonl"
		}
		if c.decodesGreedily() {
			prompt += " --temperature 0"
		}
		fmt.Fprintf(&b, `next, from this directory:
  gofsdp data inspect %[1]s  # show the tokens that are trained
  gofsdp train %[1]s%-7[4]s  # on %[5]s
  gofsdp deploy run %[1]s    # or as a RayJob on Kubernetes
  gofsdp generate runs/NAME/%[3]s%[2]s
`, shellWord(file), chat+prompt, c.result(), local.flags, local.place)
		if c.result() == "adapter" && !c.cfg.Train.LoRA.Merge {
			fmt.Fprintf(&b, "  %s  # merge the adapter into its base, without a GPU\n", mergeCommand)
		}
	}
	_, err := io.WriteString(w, b.String()+c.firstExample())
	return err
}

// decodesGreedily reports whether the run's serving commands will.
func (c *Config) decodesGreedily() bool {
	episodes := len(c.cfg.Train.GRPO.Tools) > 0 || c.hasEnvironment()
	return serving.IsGreedy(serving.Survey(c.Data, episodes, record.Serving{}))
}

// shellWord quotes a file name for a command line.
func shellWord(file string) string {
	if strings.HasPrefix(file, "-") {
		file = "./" + file
	}
	return text.ShellJoin(file)
}

// command returns the user's command line with other columns, and with further assignments.
func (c *Config) command(n columns.Names, set ...string) string {
	o := c.options
	if c.imported != nil {
		o = c.imported.flags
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
	if !c.fixed["data.images.column"] {
		add("--image-column", n.Image)
	}
	add("--instruction", n.Instruction)
	add("--prompt-column", n.Prompt...)
	add("--answer-column", n.Answers...)
	add("--rejected-column", n.Rejected)
	add("--preference-column", n.Preference)
	if c.imported != nil {
		line += c.imported.recipeArguments()
	}
	return line
}

// firstExample shortens what data inspect shows of the first example of each source. It is empty while
// the data is read with stand-ins, and with tools, which only a run adds to the prompts.
func (c *Config) firstExample() string {
	const maxLines, head, tail = 8, 240, 360
	var report, out strings.Builder
	if c.Data == nil || c.hasStandIns() || c.hasTools() || c.Data.Inspect(&report, 1) != nil {
		return ""
	}
	for _, section := range strings.Split(report.String(), "\n\n")[1:] {
		lines := strings.Split(strings.TrimSuffix(section, "\n"), "\n")
		title, isExample := strings.CutSuffix(lines[0], " tokens:")
		if !isExample {
			continue
		}
		lines[0] = title + " tokens, as the model sees it:"
		if n := len(lines); n > maxLines {
			lines = slices.Replace(lines, maxLines/2, n-maxLines/2, "  ...")
		}
		for _, line := range lines {
			if r := []rune(line); len(r) > head+tail {
				line = string(r[:head]) + " ... " + string(r[len(r)-tail:])
			}
			out.WriteString(line + "\n")
		}
	}
	return out.String()
}
