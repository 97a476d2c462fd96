package runner

import (
	"context"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/report"
	"github.com/gofsdp/gofsdp/record"
)

// writeReport writes report.html from the concluded run's files, in which secrets are
// already redacted. It never changes the run's outcome.
func (c *coordinator) writeReport(ctx context.Context) {
	defer func() {
		if p := recover(); p != nil {
			c.warnf("report.html was not written: %v", p)
		}
	}()
	ctx = context.WithoutCancel(ctx) // an interrupted run gets a report too
	r, err := report.Open(ctx, c.dir.Path())
	if err == nil {
		_, err = r.WritePage(ctx, "")
	}
	if err != nil {
		c.warnf("report.html was not written: %s", oneLine(err))
	} else if r.State == record.Succeeded { // otherwise the cause stays the last line
		fmt.Fprintf(c.options.Stdout, "report: %s\n", c.location("report.html"))
	}
}
