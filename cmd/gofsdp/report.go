package main

import (
	"errors"
	"fmt"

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
	Location string `arg:"" name:"run" help:"Run directory or s3:// URI."`
	reportFormat
	Out    string `placeholder:"FILE" help:"Write the page here instead of RUN/report.html, and leave the run directory unchanged."`
	MLflow bool   `name:"mlflow" help:"Also upload the run to the MLflow server that MLFLOW_TRACKING_URI names."`
}

// Run prints the summary even if the page cannot be written.
func (c *reportCommand) Run(a *app) error {
	r, err := report.Open(a.ctx, c.Location)
	if err != nil {
		return exit.User(err)
	}
	page, pageErr := r.WritePage(a.ctx, c.Out)
	if err := report.Print(a.out, r, c.Format); err != nil {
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
	if c.Out == "" {
		c.writeServingFiles(a)
	}
	return nil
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
	A string `arg:"" name:"run-a" help:"Baseline run: a directory or s3:// URI."`
	B string `arg:"" name:"run-b" help:"Run to compare with it."`
	reportFormat
}

// Run succeeds whether or not the runs differ.
func (c *diffCommand) Run(a *app) error {
	first, errA := report.Open(a.ctx, c.A)
	second, errB := report.Open(a.ctx, c.B)
	if err := errors.Join(errA, errB); err != nil {
		return exit.User(err)
	}
	defaults := report.Defaults{
		Config:     config.Bind(new(config.Config)).Marshal(),
		MicroBatch: func(batch, seqLen int) int { return train.Settings{Batch: batch}.Micro(seqLen) },
	}
	return report.Print(a.out, report.Compare(first, second, defaults), c.Format)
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
