package defaults

import (
	"cmp"
	"context"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
)

// taskLength returns a sequence length that holds each row of train.task.path, or 0 without such
// files on this machine. The run reports their errors.
func (c *Chooser) taskLength(ctx context.Context, s data.Settings, d *data.Data) (length int) {
	task := c.cfg.Train.Task
	if task.UsesHeldOut() && task.Prompt+task.Answer != "" { // any row may be held out, and be longer with these templates
		task.Path = s.TrainingPaths()
	}
	if len(task.Path) == 0 {
		return 0
	}
	for q, err := range (data.QuestionReader{Images: d.Images}).Read(ctx,
		data.TaskRows{Path: task.Path, Prompt: task.Prompt, Answer: task.Answer}.Settings(ctx, s), d.Tokenizer) {
		if err != nil {
			break
		}
		tokens := len(q.PromptIDs) + len(d.Tokenizer.Encode(nil, cmp.Or(q.Reply, q.Answer)))
		length = max(length, (tokens/stepsize.LengthUnit+2)*stepsize.LengthUnit) // a reply may be longer than the answer
	}
	return length
}
