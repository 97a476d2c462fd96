package runner

import (
	"bytes"
	"context"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// sendTaskReplies sends rank 0's newest replies to the launcher, without the credentials that they may quote.
func (r *preparedRank) sendTaskReplies(after bool) error {
	if r.start.Rank != 0 {
		return nil
	}
	var file bytes.Buffer
	if err := record.WriteReplies(&file, redact.Value(r.run.TakeTaskReplies())); err != nil {
		r.logf("warning: the task's replies are not saved: %s", oneLine(err))
		return nil
	}
	if file.Len() == 0 {
		return nil
	} else if after {
		return r.sendFile(record.TaskAfterFile, file.Bytes())
	}
	return r.sendFile(record.TaskBeforeFile, file.Bytes())
}

// copyEarlierReplies gives a run that continues another run's checkpoint that run's replies before training.
func (c *coordinator) copyEarlierReplies(ctx context.Context) {
	from := &c.spec.Resume
	if _, err := os.Stat(filepath.Join(c.dir.Path(), record.TaskBeforeFile)); err == nil || from.Step == 0 || c.rec.Task == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), earlierMetricsTimeout)
	defer cancel()
	if content, err := store.ReadFile(ctx, store.Join(parentOf(from.Dir), record.TaskBeforeFile)); err == nil && c.rec.Task.Before != nil {
		c.writeFile(record.TaskBeforeFile, content)
	}
}
