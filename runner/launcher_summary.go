package runner

import (
	"cmp"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// printSummary starts the last block of a successful run's output, with the score and the exports.
// The lines that name the serving guide and the report follow when those files are written.
func (c *coordinator) printSummary() {
	if c.rec.Outcome.State != record.Succeeded {
		return
	}
	out := c.options.Stdout
	fmt.Fprintln(out)
	if line := mainScore(c.rec); line != "" {
		fmt.Fprintln(out, "score:", line)
	}
	if c.spec.Cluster || c.location() != c.dir.Path() {
		return // the exports are named once they are fetched or uploaded
	}
	for _, export := range exportsIn(c.dir.Path()) {
		fmt.Fprintln(out, text.Safef("%s: %s", export.name, c.location(export.name)))
	}
}

// mainScore describes the most direct measure of the model's quality that a run has, or returns "".
func mainScore(run *record.Run) string {
	if run.Task != nil {
		return taskScore(run.Task)
	}
	if after := cmp.Or(run.GRPO.Exported, run.GRPO.After); after != nil {
		line := fmt.Sprintf("mean reward of %.4f on %s", after.Metrics["reward"], text.Count(after.Prompts, "held-out prompt"))
		if before := run.GRPO.Before; before != nil {
			line += fmt.Sprintf(", from %.4f at step %d", before.Metrics["reward"], before.Step)
		}
		return line
	}
	if accuracy, ok := run.Figures.HeldOutRewardAccuracy.Get(); ok {
		return fmt.Sprintf("reward accuracy of %.1f%% on the held-out pairs", 100*accuracy)
	}
	if loss, ok := run.Figures.HeldOutLoss.Get(); ok {
		return fmt.Sprintf("loss of %.4f on the held-out data", loss)
	}
	return ""
}

// taskScore prefers the score with partial credit, because a good sentence or list need not match exactly.
func taskScore(task *record.Task) string {
	examples := text.Count(task.Examples, "example")
	if g := task.Graded; g != nil {
		line := fmt.Sprintf("%s of %s on %s", g.Metric, score.Format(g.Metric, g.Value), examples)
		if g.Before != nil {
			line += fmt.Sprintf(", from %s before training", score.Format(g.Metric, *g.Before))
		}
		return line
	}
	line := fmt.Sprintf("accuracy of %.1f%% on %s", 100*task.Score.Accuracy, examples)
	if task.Before != nil {
		line += fmt.Sprintf(", from %.1f%% before training", 100*task.Before.Accuracy)
	}
	return line
}
