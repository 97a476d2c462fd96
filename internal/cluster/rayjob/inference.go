package rayjob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/preflight"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
)

// Preview prints the manifest that Run would create to out, and its warnings, upload and predicted time to
// warn. It contacts no cluster.
func Preview(ctx context.Context, r Request, out, warn io.Writer) error {
	onS3, err := checkRemoteInputs(ctx, r)
	if err != nil {
		return err
	}
	r.Render.Attended = true
	r.localFiles = workload.LocalFiles(r.Config, r.Render, r.Exclude)
	m, err := workload.RenderWithFiles(r.Config, r.Binding, r.Render, r.localFiles, onS3...)
	if err != nil {
		return exit.User(err)
	}
	for _, warning := range m.Warnings {
		fmt.Fprintln(warn, "warning:", warning)
	}
	if workload.UploadsInputs(r.Render) {
		files, err := bundle.NewWithoutBinary(r.upload(r.Config))
		if err == nil {
			err = files.CheckCredentials()
		}
		if err != nil {
			return exit.User(err)
		}
		files.WriteList(warn)
	}
	if estimate, err := r.estimate(ctx, onS3); err == nil {
		estimate.Write(warn)
		r.warnOfDuration(estimate, warn)
	} else if err := r.explainEstimate(ctx, err, warn); err != nil {
		return err
	}
	_, err = out.Write(m.YAML)
	return err
}

// explainEstimate returns the error of a failed estimate if the job would end with it too, and otherwise prints it.
func (r Request) explainEstimate(ctx context.Context, err error, out io.Writer) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if errors.As(err, new(preflight.InputError)) && !r.NoCheck && r.Render.Package == "" && !errors.Is(err, videofile.ErrNoDecoder) {
		return exit.User(explainLocalCache(err))
	}
	if errors.As(err, new(preflight.ShortageError)) { // no error, because the cluster's GPUs may be larger
		fmt.Fprintf(out, "warning: %v\n", err)
		return nil
	}
	fmt.Fprintf(out, "the job's time cannot be predicted on this machine: %v\n", explainLocalCache(err))
	return nil
}

// lacksOutput reports whether the job is an inference job, and its main result is not among the files.
func (s *session) lacksOutput(got fetched) bool {
	cfg := s.job.config()
	return cfg.Train.Infers() && !got.has(inference.ResultFile(cfg))
}

// printOutput names the results of an inference job.
func (s *session) printOutput(got fetched) {
	for _, result := range [][2]string{{"replies:", inference.RepliesFile}, {"reply: ", inference.TextFile}, {"score: ", inference.ScoreFile}} {
		if got.has(result[1]) {
			s.printf("%s %s", result[0], filepath.Join(got.dir, result[1]))
		}
	}
	if got.run == nil || !got.run.Resumable || !got.has(inference.RepliesFile) ||
		!inference.AnswersRows(s.job.config()) || !hasEnded(got.run) {
		return
	}
	if l := s.job.location(); !l.durable() {
		s.printf("some rows have no reply; with run.storage_path on S3 or --volume-claim, a later job could continue with them")
	} else {
		s.printf("some rows have no reply; to answer only those, repeat the command with %s", text.ShellJoin("--set", "run.name="+l.name))
	}
}
