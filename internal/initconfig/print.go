package initconfig

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/export/serving"
	"github.com/gofsdp/gofsdp/internal/record"
)

// nextSteps is what init prints after it has written the configuration.
type nextSteps struct {
	wrote    string // the first line, or ""
	recipe   string // how the job differs from an imported one
	notes    []string
	todo     []string
	commands *nextCommands // nil without a file, or if it cannot be trained yet
	example  string
}

// nextCommands has the arguments of the commands that use the file.
type nextCommands struct {
	file          string
	local         localRun
	result        string // see draft.result
	generateFlags string // with a leading space
	defersMerge   bool
}

func newNextSteps(dr *draft, measured measurement, file string) nextSteps {
	n := nextSteps{notes: dr.Notes, todo: dr.todo, example: firstExample(dr)}
	if dr.imported != nil {
		n.recipe = dr.imported.Report(dr.Steps)
	}
	switch {
	case file == "":
	case measured.undecided != nil:
		n.wrote = fmt.Sprintf("wrote %s, with %s in place of its templates\n", file, placeholder)
	default:
		n.wrote = fmt.Sprintf("wrote %s: %s%s\n", file, dr.Summary, heldOutNote(dr))
		n.commands = &nextCommands{
			file: file, local: findLocalRun(dr), result: dr.result(), generateFlags: generateFlags(dr),
			defersMerge: dr.result() == "adapter" && !dr.cfg.Train.LoRA.Merge,
		}
	}
	return n
}

func (n nextSteps) String() string {
	var b strings.Builder
	b.WriteString(n.wrote + n.recipe)
	for _, note := range n.notes {
		fmt.Fprintf(&b, "note: %s\n", note)
	}
	for _, todo := range n.todo {
		fmt.Fprintf(&b, "before training: %s\n", todo)
	}
	if c := n.commands; c != nil {
		if c.local.note != "" {
			fmt.Fprintf(&b, "note: %s\n", c.local.note)
		}
		fmt.Fprintf(&b, `next, from this directory:
  gofsdp data inspect %[1]s  # show the tokens that are trained
  gofsdp train %[1]s%-7[4]s  # on %[5]s
  gofsdp deploy run %[1]s    # or as a RayJob on Kubernetes
  gofsdp generate runs/NAME/%[3]s%[2]s
`, shellWord(c.file), c.generateFlags, c.result, c.local.flags, c.local.place)
		if c.defersMerge {
			fmt.Fprintf(&b, "  %s  # merge the adapter into its base, without a GPU\n", mergeCommand)
		}
	}
	return b.String() + n.example
}

// generateFlags returns the flags with which gofsdp generate tries the result.
func generateFlags(dr *draft) string {
	chat := ""
	if dr.Chats {
		chat = " --chat"
	}
	if dr.Data != nil && dr.Data.Stats.VideoFiles > 0 {
		chat += " --video FILE"
	} else if dr.Data != nil && dr.Data.Images.Len() > dr.Data.Stats.Videos {
		chat += " --image FILE"
	}
	for _, tool := range dr.cfg.Train.GRPO.Tools {
		chat += " --tool " + shellWord(tool)
	}
	prompt := " -p 'Hello'"
	if dr.hasEpisodeFunction() {
		chat = " --episode " + shellWord(dr.cfg.Train.GRPO.Episode)
		prompt = " --input ROWS.jsonl"
	} else if dr.hasEnvironment() { // reset needs a row
		chat = strings.TrimPrefix(chat, " --chat") + " --environment " + shellWord(dr.cfg.Train.GRPO.EnvironmentFactory)
		prompt = " --input ROWS.jsonl"
	}
	if decodesGreedily(dr) {
		prompt += " --temperature 0"
	}
	return chat + prompt
}

// localRun is how gofsdp train runs the configuration on this machine.
type localRun struct {
	flags string // with a leading space
	place string // follows "on"
	note  string // why it leaves GPUs unused, or ""
}

// findLocalRun uses as many of this machine's GPUs as it can. Its flags require them, so that the run cannot fall
// back to the CPU. They stay out of the file, which must also suit a laptop and a cluster.
func findLocalRun(dr *draft) localRun {
	run, s := localRun{place: backend.ThisHost}, dr.cfg.Scaling
	if s.Device != backend.Auto && s.Device != backend.CUDA {
		return run
	}
	gpus, _ := backend.Find(backend.CUDA, backend.Slot{}) // only the simulator fails
	if why := gpus.Obstacle(1); why != "" {
		return localRun{" --set scaling.device=cpu", "this machine's CPU", "this machine's GPUs are unusable: " + why}
	}
	ranks, all := gpus.MostRanks(dr.cfg), gpus.Matching()
	if ranks == 0 {
		return run
	}
	if dr.fixed["scaling.num_workers"] {
		ranks = min(ranks, s.Workers)
	} else if ranks < all {
		run.note = fmt.Sprintf("the batch does not divide among this machine's %d GPUs; to use all, repeat init with --set scaling.num_workers=%[1]d", all)
	}
	if why := gpus.Obstacle(ranks); why != "" {
		run.note = fmt.Sprintf("only 1 GPU is usable; before --ranks %d can work, fix this: %s", ranks, why)
		ranks = 1
	}
	run.flags = fmt.Sprint(" --ranks ", ranks)
	if s.Nodes > 1 {
		run.flags += " --nodes 1"
	}
	run.flags += " --set scaling.device=cuda"
	run.place = text.Safef("%d × %s", ranks, gpus.Report.Devices[0].Name)
	return run
}

// decodesGreedily reports whether the run's serving commands will.
func decodesGreedily(dr *draft) bool {
	episodes := len(dr.cfg.Train.GRPO.Tools) > 0 || dr.hasEnvironment()
	return serving.IsGreedy(serving.Survey(dr.Data, episodes, record.Serving{}))
}

// firstExample shortens what data inspect shows of the first example of each source. It is empty while
// the data is read with stand-ins, and with tools, which only a run adds to the prompts.
func firstExample(dr *draft) string {
	const maxLines, head, tail = 8, 240, 360
	var report, out strings.Builder
	if dr.Data == nil || dr.hasStandIns() || dr.hasTools() || dr.Data.Inspect(&report, 1) != nil {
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

// heldOutNote explains why an import's summary counts more rows than the trainer's log.
func heldOutNote(dr *draft) string {
	if _, heldOut, _ := dr.Counts(); dr.imported != nil && heldOut > 0 {
		return fmt.Sprintf("; %s%d held out", dr.About(), heldOut)
	}
	return ""
}
