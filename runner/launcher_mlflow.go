package runner

import (
	"context"
	"fmt"
	"time"

	"github.com/gofsdp/gofsdp/internal/report/mlflow"
)

// Limits on the last upload to MLflow. A run that was told to stop has little time.
const (
	mlflowTimeout     = 30 * time.Second
	mlflowStopTimeout = 5 * time.Second
)

// connectMLflow checks the tracking server, if there is one, before any node starts.
func (c *coordinator) connectMLflow(ctx context.Context) (err error) {
	if !c.spec.Config.Run.MLflow {
		return nil
	}
	tracker, err := mlflow.Connect(ctx, mayHaveTrained(c.previous), c.warnf)
	if err != nil {
		return fmt.Errorf("run.mlflow: %w", err)
	}
	c.tracker = tracker
	return nil
}

// finishMLflow uploads the concluded run. It never changes the run's outcome.
func (c *coordinator) finishMLflow(ctx context.Context, result Result, failure error) {
	if c.tracker == nil || result.Dir == "" {
		return
	}
	timeout := mlflowTimeout
	if ctx.Err() != nil {
		timeout = mlflowStopTimeout
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	if page, err := c.tracker.Finish(ctx, c.location()); err != nil {
		c.warnf("%v; to upload the rest, run: gofsdp report %s --mlflow", err, c.location())
	} else if failure == nil { // otherwise the cause stays the last line
		fmt.Fprintf(c.options.Stdout, "mlflow: %s\n", page)
	}
}
