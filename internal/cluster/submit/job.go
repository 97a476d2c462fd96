package submit

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/ray"
)

// Job is a job on a cluster.
type Job struct {
	Client *ray.Client
	ID     string
}

// command returns a gofsdp job command line for the user to copy.
func (j Job) command(verb string, flags ...string) string {
	return text.ShellJoin(append([]string{"gofsdp", "job", verb, j.ID, "--address", j.Client.Address}, flags...)...)
}

// PrintCommands tells the user how to follow and stop the job.
func (j Job) PrintCommands(out io.Writer) {
	fmt.Fprintf(out, "follow it: %s\nstop it:   %s\n", j.command("logs", "--follow"), j.command("stop"))
}

// lookUp returns the job's state, or explains a wrong address, token or ID.
func (j Job) lookUp(ctx context.Context) (ray.Job, error) {
	if err := probe(ctx, j.Client); err != nil {
		return ray.Job{}, err
	}
	state, err := j.Client.Job(ctx, j.ID)
	if j.ID == "" || StatusCode(err) == http.StatusNotFound {
		return state, exit.User(fmt.Errorf("the Ray cluster at %s has no job %q; use the ID that gofsdp submit printed", j.Client.Address, j.ID))
	}
	return state, err
}

// Status prints the job's state and, if it is pending or failed, Ray's explanation.
func (j Job) Status(ctx context.Context, out io.Writer) error {
	state, err := j.lookUp(ctx)
	if err != nil {
		return err
	}
	report := j.ID + " " + string(state.Status)
	if state.Status == ray.Failed || state.Status == ray.Pending {
		report += "\n" + strings.TrimSpace(state.Message)
	}
	_, err = fmt.Fprintln(out, report)
	return err
}

// Logs prints the job's output so far or, with follow, behaves like Follow.
func (j Job) Logs(ctx context.Context, out io.Writer, follow bool) error {
	if _, err := j.lookUp(ctx); err != nil {
		return err
	}
	if follow {
		return j.Follow(ctx, out)
	}
	log, err := j.Client.Logs(ctx, j.ID)
	if err != nil {
		return fmt.Errorf("reading the log of Ray job %s: %w", j.ID, err)
	}
	_, err = io.WriteString(out, log)
	return err
}

// Stop stops the job and, if it is running, waits for it to end.
func (j Job) Stop(ctx context.Context, out io.Writer) error {
	state, err := j.lookUp(ctx)
	if err != nil {
		return err
	}
	if state.Status.Done() {
		fmt.Fprintf(out, "%s has already ended: %s\n", j.ID, state.Status)
		return nil
	}
	if err := j.Client.Stop(ctx, j.ID); err != nil {
		return fmt.Errorf("stopping Ray job %s: %w", j.ID, err)
	}
	if state.Status == ray.Pending {
		fmt.Fprintf(out, "%s has not started; Ray will stop it as soon as it does\n", j.ID)
		return nil
	}
	fmt.Fprintf(out, "stopping %s\n", j.ID)
	if state, err = j.wait(ctx, func(ray.Job) error { return nil }); err == nil {
		fmt.Fprintln(out, j.ID, state.Status)
	}
	return j.withAdvice(err)
}

// uploadedCommand returns an entrypoint for a program in the working directory.
// Older Ray versions drop the executable bit. Without exec, the shell would hide
// the program from the signals that Ray sends when its node shuts down.
func uploadedCommand(words ...string) string {
	return "chmod +x " + text.ShellJoin(words[0]) + " && exec " + text.ShellJoin(words...)
}
