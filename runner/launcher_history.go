package runner

import (
	"context"
	"path/filepath"
	"time"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/report"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// earlierMetricsTimeout bounds the wait for files that only the report needs.
const earlierMetricsTimeout = 30 * time.Second

// readEarlierMetrics reads the metrics that precede another run's checkpoint. A checkpoint that
// was moved out of its run has none.
func (c *coordinator) readEarlierMetrics(ctx context.Context) {
	from := &c.spec.Resume
	c.earlierMetrics = nil
	if from.Step == 0 || from.OwnBytes > 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, earlierMetricsTimeout)
	defer cancel()
	if read, err := store.Files(ctx, parentOf(from.Dir)); err == nil {
		c.earlierMetrics = report.EarlierMetrics(read, from.Step, from.Metrics["loss"], c.spec.Config.Train.EvalPacks)
	}
}

func (c *coordinator) writeEarlierMetrics() {
	if c.earlierMetrics == nil {
		return
	}
	if err := record.WriteFileAtomic(filepath.Join(c.dir.Path(), report.EarlierMetricsFile), c.earlierMetrics, 0o666); err != nil {
		c.warnf("the report will lack the steps before the checkpoint: %s", oneLine(err))
	}
}
