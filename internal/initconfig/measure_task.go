package initconfig

import (
	"context"
	"iter"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

const (
	// classifiedRows is the number of answers of each split that decide their kind.
	classifiedRows = 1000
	// taskCacheTokens bounds the KV caches that the task adds to a rank's memory.
	taskCacheTokens = 16 * 2048
)

// chooseTask turns on train.task.held_out if d has answers. Free text is scored only if the model
// is to imitate it, which a supervised run does, and if it varies, or may vary outside a sample.
func (ms *measurer) chooseTask(ctx context.Context, s data.Settings, d *data.Data, supervised bool) {
	task := &ms.cfg.Train.Task
	if len(task.Path) > 0 || ms.fixed["train.task.held_out"] {
		return
	}
	var answers, calls []string
	collect := func(questions iter.Seq2[data.Question, error], limit int) {
		for q, err := range questions {
			if limit--; err != nil || limit < 0 { // a source of plain text has no answers
				return
			}
			answers, calls = append(answers, q.Answer), append(calls, q.ToolCalls)
		}
	}
	collect(data.QuestionReader{ToolTurns: true}.HeldOut(ctx, s, d), classifiedRows)
	if answers == nil {
		return
	}
	kind := score.Classify(answers, calls)
	if kind == score.Text { // in a few rows, labels do not repeat
		if len(s.Sources) == 0 {
			collect(data.QuestionReader{Images: d.Images}.Read(ctx, s, d.Tokenizer), classifiedRows)
		}
		for i := range s.Sources {
			collect(data.QuestionReader{Images: d.Images}.Read(ctx, s.OfSource(i), d.Tokenizer), classifiedRows/len(s.Sources))
		}
		if score.Classify(answers, calls) == score.Labels {
			kind = score.Labels
		} else if _, repeats := score.MostFrequent(answers); !supervised || repeats == len(answers) && !sample.ScaleOf(ctx).Sampled() {
			return
		}
	}
	ms.set("train.task.held_out", true, "the answers are %s, so held-out rows are scored before and after training", kind)
	if batch := max(taskCacheTokens/s.SequenceLength, 1); batch < task.Batch {
		ms.set("train.task.batch", batch, "replies at once; each needs a KV cache of a long sequence")
	}
}
