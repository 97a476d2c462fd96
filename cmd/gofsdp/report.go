package main

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/export/serving"
	"github.com/gofsdp/gofsdp/internal/report"
	"github.com/gofsdp/gofsdp/internal/report/mlflow"
	"github.com/gofsdp/gofsdp/internal/train"
)

type reportFormat struct {
	Format string `default:"text" enum:"text,markdown,json" help:"Output format: text, markdown or json."`
}

type reportCommand struct {
	Location string `arg:"" name:"run" help:"Run directory or s3:// URI, or a file from eval --replies."`
	reportFormat
	Out       string `placeholder:"FILE" help:"Write the page here instead of RUN/report.html, and leave the run directory unchanged."`
	Full      bool   `help:"Print the whole report, and not only what fits 50 lines. Markdown and JSON are always whole."`
	Replies   uint   `placeholder:"N" help:"Print only the N worst replies to the task, with their differences from the expected answers."`
	Regressed bool   `help:"Print only the replies that training made worse; 20 unless --replies gives the number."`
	MLflow    bool   `name:"mlflow" help:"Also upload the run to the MLflow server that MLFLOW_TRACKING_URI names."`
}

// Run prints the summary even if the page cannot be written.
func (c *reportCommand) Run(a *app) error {
	r, err := report.Open(a.ctx, c.Location)
	if err != nil {
		return exit.User(err)
	}
	if c.Replies > 0 || c.Regressed {
		return c.printReplies(a, r)
	}
	if c.MLflow && r.IsRepliesFile() {
		return exit.User(errors.New("--mlflow uploads a run; name its directory"))
	}
	page, pageErr := r.WritePage(a.ctx, c.Out)
	var doc report.Document = r
	if c.Format == "text" && !c.Full {
		doc = r.Brief()
	}
	if err := report.Print(a.out, doc, c.Format); err != nil {
		return err
	}
	if c.MLflow {
		link, err := mlflow.Upload(a.ctx, c.Location)
		if err != nil {
			return exit.User(fmt.Errorf("--mlflow: %w", err))
		}
		if c.Format == "text" {
			defer a.printf("mlflow: %s\n", report.EscapeControls(link))
		}
	}
	if pageErr != nil {
		return exit.User(fmt.Errorf("%w; choose another location with --out", pageErr))
	}
	if c.Format == "text" {
		a.printf("\nwrote %s\n", report.EscapeControls(page))
	}
	if c.Out == "" && !r.IsRepliesFile() {
		c.writeServingFiles(a)
	}
	return nil
}

// printReplies writes no file.
func (c *reportCommand) printReplies(a *app, r *report.Report) error {
	const defaultReplies = 20
	if c.Full || c.Out != "" || c.MLflow {
		return exit.User(errors.New("--replies and --regressed only print replies; leave out --full, --out and --mlflow"))
	}
	replies, err := r.Replies(cmp.Or(int(min(c.Replies, math.MaxInt32)), defaultReplies), c.Regressed)
	if err != nil {
		return exit.User(err)
	}
	return report.Print(a.out, replies, c.Format)
}

// writeServingFiles only warns of a failure, because a damaged run still has a report.
func (c *reportCommand) writeServingFiles(a *app) {
	written, kept, err := serving.WriteFiles(a.ctx, c.Location, false)
	if err != nil {
		fmt.Fprintf(a.console().Err, "warning: the serving files were not written: %s\n", report.EscapeControls(err.Error()))
	}
	if c.Format != "text" {
		return
	}
	for _, file := range written {
		a.printf("wrote %s\n", report.EscapeControls(file))
	}
	for _, file := range kept {
		a.printf("kept %s, which was edited; delete it to get a new one\n", report.EscapeControls(file))
	}
}

type diffCommand struct {
	Runs []string `arg:"" name:"run" help:"Two or more run directories, s3:// URIs or files from eval --replies. Of two, the first is the baseline, and all inputs and results are compared."`
	reportFormat
	Out string `placeholder:"FILE" help:"Also write an HTML page with the same comparison, the overlaid curves and more of the changed rows."`
}

// Run succeeds whether or not the runs differ.
func (c *diffCommand) Run(a *app) error {
	if len(c.Runs) < 2 {
		return exit.User(errors.New("diff needs at least two runs; gofsdp report describes one"))
	}
	reports, err := report.OpenAll(a.ctx, c.Runs)
	if err != nil {
		return exit.User(err)
	}
	all := report.Compare(reports, report.Defaults{
		Config:     config.Bind(new(config.Config)).Marshal(),
		MicroBatch: func(batch, seqLen int) int { return train.Settings{Batch: batch}.Micro(seqLen) },
	})
	if err := report.Print(a.out, all.Document(), c.Format); err != nil || c.Out == "" {
		return err
	}
	if err := all.WritePage(a.ctx, c.Out); err != nil {
		return exit.User(fmt.Errorf("--out: %w", err))
	}
	if c.Format == "text" {
		a.printf("\nwrote %s\n", report.EscapeControls(c.Out))
	}
	return nil
}

type runsCommand struct {
	Path string `arg:"" optional:"" default:"runs" help:"Directory or s3:// URI that holds the runs (run.storage_path)."`
	reportFormat
}

// Run lists the runs, oldest first.
func (c *runsCommand) Run(a *app) error {
	list, err := report.List(a.ctx, c.Path)
	if err != nil {
		return exit.User(err)
	}
	return report.Print(a.out, list, c.Format)
}
