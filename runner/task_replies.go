package runner

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// repliesPartBytes keeps an event far below the limit of a control message.
const repliesPartBytes = 1 << 20

// repliesPart is a piece of record.TaskBeforeFile or record.TaskAfterFile.
type repliesPart struct {
	After       bool
	First, Last bool
	Content     []byte
}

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
	parts := slices.Collect(slices.Chunk(file.Bytes(), repliesPartBytes))
	for i, content := range parts {
		if err := r.send(event{Replies: &repliesPart{after, i == 0, i == len(parts)-1, content}}); err != nil {
			return err
		}
	}
	return nil
}

// collectTaskReplies writes the file once it is complete. A failure must not cost the run.
func (c *coordinator) collectTaskReplies(part *repliesPart) {
	if part.First {
		c.taskReplies = nil
	}
	c.taskReplies = append(c.taskReplies, part.Content...)
	if !part.Last {
		return
	}
	name := record.TaskBeforeFile
	if part.After {
		name = record.TaskAfterFile
	}
	c.writeTaskReplies(name, c.taskReplies)
	c.taskReplies = nil
}

func (c *coordinator) writeTaskReplies(name string, content []byte) {
	if err := record.WriteFileAtomic(filepath.Join(c.dir.Path(), name), content, 0o666); err != nil {
		c.warnf("%s was not written: %s", name, oneLine(err))
	}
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
		c.writeTaskReplies(record.TaskBeforeFile, content)
	}
}
