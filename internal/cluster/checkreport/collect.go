// Package checkreport carries the files of a GPU check from a worker pod into an archive for
// a bug report. They travel in the Ray job's log, which needs no route to the worker. Both
// ends remove credentials, since each knows those of its own environment.
package checkreport

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/redact"
)

// ResultFile exists only if the check has run to its end.
const ResultFile = "gpu-check.json"

const (
	doctorFile = "doctor.txt"
	// driverTimeout bounds the probing of GPUs, which a broken driver can block.
	driverTimeout = 2 * time.Minute
	// killDelay is how long a program has to exit after SIGQUIT.
	killDelay = 5 * time.Second
)

var checkFiles = []string{"gpu-check.log", "gpu-check.md", "hardware.json", ResultFile}

// Collect runs doctor and gpu-check of the gofsdp at an absolute path. It writes the check's output
// and then the files to out, also if the check crashes or hangs. The error has the check's
// exit code.
func Collect(ctx context.Context, program string, flags []string, within time.Duration, out io.Writer) error {
	dir, err := os.MkdirTemp("", "gofsdp-check-report-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var doctor bytes.Buffer
	if err := run(ctx, driverTimeout, &doctor, dir, program, "doctor"); err != nil {
		fmt.Fprintln(&doctor, "gofsdp doctor:", err)
	}
	if err := encodeFile(out, doctorFile, doctor.Bytes()); err != nil { // first, in case the check takes the pod down
		return err
	}
	checkErr := run(ctx, within+driverTimeout, out, dir, program,
		slices.Concat([]string{"gpu-check", "--out", ".", "--within", within.String()}, flags)...)
	for _, name := range checkFiles {
		content, err := os.ReadFile(filepath.Join(dir, name))
		if err == nil {
			err = encodeFile(out, name, content)
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	if checkErr == nil {
		return nil
	}
	code := exit.Failure // also for a panic, whose 2 would mean a usage error
	if exited, ok := errors.AsType[*exec.ExitError](checkErr); ok && exited.ExitCode() == exit.NoResources {
		code = exit.NoResources
	}
	return exit.WithCode(fmt.Errorf("gpu-check: %v", checkErr), code)
}

// run runs a program in dir, and copies its output to out in whole lines, without credentials.
func run(ctx context.Context, timeout time.Duration, out io.Writer, dir, program string, args ...string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("timed out after %v", timeout))
	defer cancel()
	r, w := io.Pipe()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	cmd.Stdout = w
	cmd.Stderr = w
	cmd.WaitDelay = killDelay
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // Go prints its stacks
	go func() { w.CloseWithError(cmd.Run()) }()
	for lines := bufio.NewReader(r); ; {
		line, err := lines.ReadBytes('\n')
		if len(line) > 0 {
			fmt.Fprintln(out, redact.Text(string(bytes.TrimSuffix(line, []byte("\n")))))
		}
		if err == io.EOF {
			return nil
		} else if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
	}
}
