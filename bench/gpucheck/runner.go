package gpucheck

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/nccl"
)

// Runner runs parts sequentially, each in its own process.
type Runner struct {
	// Command is the command line that runs a part. The part's name and the path of its Outcome file are appended.
	Command []string
	// Report lists the machine's CUDA libraries and GPUs. Simulated is set if the GPUs are simulated.
	Report    cuda.Report
	Simulated bool
	// Log receives the stdout and stderr of the parts.
	Log io.Writer
	// Within is the time limit for all parts together, or 0 for none. Parts that do not finish in it end as NotRun.
	Within time.Duration
	// Say prints progress messages.
	Say func(format string, args ...any)
}

// waitDelay is how long to wait for a part's process and its output pipes after it has exited or been killed.
const waitDelay = 5 * time.Second

// Run runs the parts and returns their results, which takes minutes. Failed parts are recorded in the result; Run
// returns an error only if ctx is done or the parts cannot be started.
func (r *Runner) Run(ctx context.Context, s Sizes, parts []Part) (*Result, error) {
	result := &Result{
		Format: Format, Time: time.Now().UTC().Truncate(time.Second), Host: record.ThisHost(), Build: record.ThisBuild(),
		Machine: r.Report, Simulated: r.Simulated,
	}
	dir, err := os.MkdirTemp("", "gofsdp-gpu-check-")
	if err != nil {
		return nil, fmt.Errorf("cannot create a temporary directory: %w; set TMPDIR to a writable directory", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	began := time.Now()
	noGPU := r.Report.State == cuda.Unusable
	if noGPU { // run the loader part even if it was not selected: it reports the cause
		others := slices.DeleteFunc(slices.Clone(parts), func(p Part) bool { return p.Name == loaderPart.Name })
		parts = append([]Part{loaderPart}, others...)
	}
	for _, p := range parts {
		if noGPU && p.Name != loaderPart.Name {
			o := Outcome{Name: p.Name, Claim: p.Claim, State: NotRun, Reason: "no usable GPU; see the " + loaderPart.Name + " part"}
			result.Parts = append(result.Parts, o)
			continue
		}
		left := p.Within
		if r.Within > 0 {
			left = r.Within - time.Since(began)
		}
		o := r.part(ctx, p, left, filepath.Join(dir, p.Name+".json"))
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		text := string(o.State)
		if o.State != OK {
			text += ": " + firstLine(o.Reason)
		}
		r.Say("%s: %s (%.1f s)", p.Name, text, o.Seconds)
		result.Parts = append(result.Parts, o)
	}
	if noGPU {
		r.Say("skipped all other parts: no usable GPU")
	}
	result.Seconds = time.Since(began).Seconds()
	result.evaluateGoals(s.Models)
	return result, nil
}

// part runs p in a child process, for at most left. It returns an outcome even if the process crashes or times out.
func (r *Runner) part(ctx context.Context, p Part, left time.Duration, file string) Outcome {
	partCtx, cancel := context.WithTimeout(ctx, min(p.Within, left))
	defer cancel()
	cmd := exec.CommandContext(partCtx, r.Command[0], append(append([]string{}, r.Command[1:]...), p.Name, file)...)
	end := &tailBuffer{}
	cmd.Stdout = io.MultiWriter(r.Log, end)
	cmd.Stderr = cmd.Stdout
	dir := filepath.Dir(file)
	ncclVariables, _ := nccl.Settings{}.RankEnvironment(dir, 0, os.Environ()) // the discarded warnings apply only if a network is required
	// Run removes dir, so a killed part leaves no temporary files, such as exported weights.
	cmd.Env = slices.Concat(os.Environ(), kernelCacheEnv(dir), ncclVariables, []string{"TMPDIR=" + dir})
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = waitDelay
	began := time.Now()
	err := cmd.Run()
	if cmd.Process != nil {
		_ = cmd.Cancel() // a part that crashed leaves its children, which would keep the GPUs busy
	}
	r.collectNCCLLogs(dir)
	o := Outcome{Name: p.Name, Claim: p.Claim, State: Failed, Seconds: time.Since(began).Seconds()}
	text, readErr := os.ReadFile(file)
	switch {
	case partCtx.Err() != nil && left < p.Within:
		o.State, o.Reason = NotRun, fmt.Sprintf("the overall time limit of %v was reached; repeat the check with --parts %s", r.Within, p.Name)
	case partCtx.Err() != nil:
		o.Reason = fmt.Sprintf("timed out after %v; last output: %s", p.Within, end.text())
	case readErr != nil:
		o.Reason = fmt.Sprintf("the process exited without a result (%v); last output: %s", err, end.text())
	default:
		took := o.Seconds
		if err := json.Unmarshal(text, &o); err != nil {
			o.State, o.Reason = Failed, fmt.Sprintf("cannot read the result: %v", err)
		}
		o.Seconds = took // includes process start-up
	}
	return o
}

// kernelCacheEnv points the driver's JIT cache into dir if the home directory is not writable. Otherwise every part
// would spend seconds recompiling the kernels.
func kernelCacheEnv(dir string) []string {
	const variable = "CUDA_CACHE_PATH"
	if os.Getenv(variable) != "" {
		return nil
	}
	if home, err := os.UserHomeDir(); err == nil && os.MkdirAll(filepath.Join(home, ".nv"), 0o700) == nil {
		return nil
	}
	return []string{variable + "=" + filepath.Join(dir, "compiled")}
}

// ncclLogs matches the debug logs that NCCL writes while a part runs.
const ncclLogs = "nccl.*.log"

// collectNCCLLogs appends NCCL's debug logs in dir to r.Log and deletes them.
func (r *Runner) collectNCCLLogs(dir string) {
	files, _ := filepath.Glob(filepath.Join(dir, ncclLogs)) // Glob fails only on a malformed pattern
	for _, file := range files {
		if text, err := os.ReadFile(file); err == nil && len(text) > 0 {
			// All processes of a part inherit the same rank in the file name; host and process ID identify them.
			fmt.Fprintf(r.Log, "=== %s\n%s", strings.Replace(filepath.Base(file), "rank-0000.", "", 1), text)
		}
		_ = os.Remove(file) // on failure, the log is merely repeated after the next part
	}
}

// WriteFile writes the outcome as JSON, for the Runner in the parent process to read.
func (o *Outcome) WriteFile(path string) error {
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}
	return record.WriteFileAtomic(path, text, 0o600)
}

// tailBuffer is a writer that keeps the last 8 KiB of a process's output.
type tailBuffer struct{ end []byte }

func (e *tailBuffer) Write(b []byte) (int, error) {
	e.end = append(e.end, b...)
	if limit := 8 << 10; len(e.end) > limit {
		e.end = append([]byte(nil), e.end[len(e.end)-limit:]...)
	}
	return len(b), nil
}

func (e *tailBuffer) text() string { return lastLines(string(e.end), 12) }

// start runs a program to completion, logs its output, and returns the last 12 lines.
func (c *check) start(ctx context.Context, program string, args ...string) (string, error) {
	all, err := c.output(ctx, program, args...)
	return lastLines(all, 12), err
}

// output runs a program to completion, and logs and returns its output.
func (c *check) output(ctx context.Context, program string, args ...string) (string, error) {
	var all bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), c.Environment...)
	cmd.Stdout = io.MultiWriter(&all, c.Log)
	cmd.Stderr = cmd.Stdout
	err := cmd.Run()
	return all.String(), errors.Join(err, ctx.Err())
}

// lastLines returns the last n lines of text.
func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(len(lines)-n, 0):], "\n")
}
