package runner

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/report"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/train"
)

// finish records how the run ended. A run that was interrupted before training, or
// rejected without involving a cluster, leaves no directory unless NCCL's logs explain why.
func (c *coordinator) finish(ctx context.Context, err error) (Result, error) {
	if errors.Is(err, errLauncherBlocked) {
		return Result{}, err
	}
	code, attempted := exit.Code(ctx, err), c.monitor.state.Phase != ""
	rejected := code == exit.Usage || code == exit.NoResources
	harmless := rejected || code == exit.Interrupted || code == exit.Terminated
	if c.dir == nil && attempted && !harmless {
		_ = c.createDir() // err matters more than a missing record
	}
	if c.dir == nil {
		return Result{}, err
	}
	defer c.dir.release()
	if err := c.dir.checkOwner(); err != nil {
		return Result{}, err
	}
	if rejected && c.spec.Cluster && attempted && !mayHaveTrained(c.previous) {
		harmless = false    // the record is the only evidence of what the nodes had
		_ = c.writeConfig() // a reopened run still has the earlier one
	}
	c.dir.releaseReserve()
	if c.previous != nil && harmless { // a rejected resume leaves the record as it was
		return Result{}, errors.Join(err, c.dir.Conclude(c.previous, c.previous.Attempts))
	}
	_, connecting := c.rec.Device.Get()
	if c.metrics == nil && !c.inference.started && len(c.rec.Attempts) == 1 && harmless && !(connecting && c.dir.hasEvidence()) {
		c.dir.discard()
		return Result{}, err
	}
	c.log.open(c.dir)
	if c.metrics != nil {
		c.metrics.SetVideoDamage(c.rec.VideoDamage())
		c.copyEarlierReplies(ctx)
		err = errors.Join(err, c.metrics.WriteHeadline(c.rec), c.metrics.Close())
		c.mergeTrace()
	}
	if c.exported && exit.Cause(code, err) == exit.CauseInterrupted && c.hasLastCheckpoint() {
		c.rec.Resumable = true // for the evaluations that follow the export
	}
	rewardFailed := c.spec.Cluster && exit.Cause(code, err) == exit.CauseReward // gofsdp train prints the whole command
	if c.rec.Resumable && (rewardFailed || code == exit.Lost || code == exit.Hung || code == exit.NoResources) {
		if saved, _ := checkpoint.List(context.WithoutCancel(ctx), c.location()); len(saved) > 0 {
			fmt.Fprintf(c.options.Stdout, text.ResumePrefix+"%s, repeat the command with run.name set to %q\n", saved[0], filepath.Base(c.dir.Path()))
		}
	}
	if flights, _ := c.dir.ReadFlights(); len(flights) > 0 && (!c.inProcess() || c.location() != c.dir.Path()) {
		fmt.Fprintf(c.options.Stdout, "last operations of each rank: gofsdp flight %s\n", c.location())
	}
	c.checkpoints.reportFailures(context.WithoutCancel(ctx), c.location())
	c.rec.End(outcomeOf(exit.Code(ctx, err), err, c.sources))
	if !c.spec.Config.Train.Infers() {
		defer c.writeReport(ctx) // after Conclude
		defer c.writeServingFiles(ctx)
		defer c.printSummary()
	}
	shared, _ := c.rec.SharedStorage.Get()
	return Result{Dir: c.dir.Path(), SharedStorage: shared, Record: c.rec}, errors.Join(err, c.dir.Conclude(c.rec, c.rec.Attempts))
}

// requireWeights returns the run's error, or one of its own if a run that seems to have succeeded has neither its
// export nor a checkpoint of its last step. On S3, storage.close reports an export that was not uploaded.
func (c *coordinator) requireWeights(err error) error {
	if err != nil || c.dir == nil {
		return err
	}
	isLocal := c.location() == c.dir.Path()
	if c.exported && (!isLocal || len(exportsIn(c.dir.Path())) > 0) || c.hasLastCheckpoint() {
		return nil
	}
	return fmt.Errorf("the weights of step %d are lost: %s has neither their export nor their checkpoint; "+
		"check that nothing removes files there, and resume the run or start it again", c.lastStep(), c.location())
}

func (c *coordinator) lastStep() int { return max(c.attempt().LastStep, c.attempt().ResumedStep) }

// hasLastCheckpoint reports whether the attempt's last step is saved.
func (c *coordinator) hasLastCheckpoint() bool {
	step, isLocal := c.lastStep(), c.location() == c.dir.Path()
	return c.checkpoints.newest == step && (!isLocal || hfcache.Exists(c.location(checkpoint.Name(step))))
}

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
		fmt.Fprintln(c.options.Stdout, text.Safef("report: %s", c.location("report.html")))
	}
}

// mergeTrace joins the ranks' traces and prints a summary.
func (c *coordinator) mergeTrace() {
	w, out := traceWindow(&c.spec.Config), c.options.Stdout
	if w == (train.Window{}) {
		return
	}
	switch t, err := c.dir.MergeTrace(); {
	case err != nil:
		fmt.Fprintf(out, "no trace: %s\n", oneLine(err))
	case t == nil:
		fmt.Fprintf(out, "no trace: the run ended before step %d\n", w.First)
	default:
		fmt.Fprint(out, traceTable(t, c.location(record.At("").TraceFile())))
	}
}

// traceTable shows where the time of a trace's steps went, by rank.
func traceTable(t *record.Trace, path string) string {
	var out strings.Builder
	fmt.Fprintf(&out, "trace of %s", text.Count(t.World, "rank"))
	if n := len(t.Ranks); n < t.World {
		fmt.Fprintf(&out, ", of which %d left one", n)
	}
	fmt.Fprintf(&out, ": %s (open it at ui.perfetto.dev)\n", path)
	w := tabwriter.NewWriter(&out, 0, 0, 2, ' ', tabwriter.AlignRight)
	shifts := slices.ContainsFunc(t.Ranks, func(r record.TraceRank) bool { return r.Mean().Shift > 0 })
	fmt.Fprintf(w, "rank\tsteps\tseconds/step\tcompute\tall-gather wait\treduce wait\tall-reduce\thost\tlaunch\t")
	if shifts {
		fmt.Fprintf(w, "shift wait\t")
	}
	fmt.Fprintf(w, "\n")
	for _, r := range t.Ranks {
		s := r.Mean()
		fmt.Fprintf(w, "%d\t%d\t%.4g\t", r.Rank, len(r.Steps), s.Seconds)
		for _, share := range []float64{s.Compute, s.Gather, s.Reduce, s.Agree, s.Host, s.Start} {
			fmt.Fprintf(w, "%.1f%%\t", 100*share)
		}
		if shifts {
			fmt.Fprintf(w, "%.1f%%\t", 100*s.Shift)
		}
		fmt.Fprintf(w, "\n")
	}
	w.Flush()
	return out.String()
}
