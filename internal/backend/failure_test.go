package backend

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/nccl"
)

func TestClassifyCPUFailures(t *testing.T) {
	late := &collective.Error{Missing: []int{1}, Err: collective.ErrDeadline}
	gone := &collective.Error{Missing: []int{1}, Err: errors.New("its connection ended")}
	passed := &collective.Error{Err: errors.New("rank 1 says: the disk is full")}
	hangs := &collective.Error{Err: fmt.Errorf("rank 1 says: %w", collective.ErrDeadline)}
	after := &collective.Error{Err: gone} // what it ended on the same rank
	for what, x := range map[string]struct {
		err  error
		code int
	}{
		"a peer that does not come":            {late, exit.Hung},
		"a peer that is gone":                  {fmt.Errorf("step 3: %w", gone), exit.Lost},
		"another's reason":                     {passed, 6},
		"another's deadline":                   {hangs, 6},
		"one stream before the other":          {errors.Join(gone, passed), exit.Lost},
		"one stream behind the other":          {fmt.Errorf("step 3: %w", errors.Join(passed, gone)), exit.Lost},
		"only what the failed stream ended":    {after, exit.Lost},
		"a deadline of others beside one lost": {errors.Join(hangs, gone), exit.Lost},
		"no collective":                        {errors.New("the disk is full"), 0},
	} {
		code := 0
		var coded interface{ ExitCode() int }
		if errors.As(Choice{}.Classify(context.Background(), x.err), &coded) {
			code = coded.ExitCode()
		}
		if code != x.code {
			t.Errorf("%s: exit code %d, want %d", what, code, x.code)
		}
	}
}

func TestCancellationTakesExitCodeOfCause(t *testing.T) {
	for _, cause := range []struct {
		error
		code int
	}{{launcher.Stopped{Reason: "rank 0 was killed"}, 6}, {exit.Signal(syscall.SIGTERM), exit.Terminated}} {
		ctx, cancel := context.WithCancelCause(context.Background())
		cancel(cause.error)
		if code := exit.Code(ctx, fmt.Errorf("a sample: %w", context.Canceled)); code != cause.code {
			t.Errorf("stopped by %q, the exit code is %d, want %d", cause, code, cause.code)
		}
	}
}

func TestClassifyGPUFailures(t *testing.T) {
	ended, end := context.WithCancelCause(t.Context())
	stopped := launcher.Stopped{Reason: "rank 1 was killed"}
	end(stopped)
	gather := func(err error) error {
		return fmt.Errorf("step 3: %w", &collective.Error{Rank: 0, Kind: "all-gather", Name: "block 1", Err: err})
	}
	remote, usage := &nccl.Error{Call: "ncclCommGetAsyncError", Code: 6}, &nccl.Error{Call: "ncclCommInitRankConfig", Code: 5}
	for name, c := range map[string]struct {
		ctx  context.Context
		err  error
		code int
	}{
		"a peer is gone":         {t.Context(), gather(remote), exit.Lost},
		"a peer does not come":   {t.Context(), gather(fmt.Errorf("after 10s: %w", collective.ErrDeadline)), exit.Hung},
		"not all have joined":    {t.Context(), fmt.Errorf("after 10s: %w", collective.ErrDeadline), exit.Hung},
		"two ranks have one GPU": {t.Context(), usage, exit.Failure},
		"the device is lost": {
			t.Context(),
			fmt.Errorf("step 2: %w", &cuda.Error{Call: "cuEventSynchronize", Code: 719}),
			exit.Lost,
		},
		"memory is short":                           {t.Context(), &cuda.Error{Call: "cuMemAlloc", Code: 2}, exit.Failure},
		"another reason":                            {t.Context(), errors.New("a file is gone"), exit.Failure},
		"a collective, when the run has failed":     {ended, gather(remote), stopped.ExitCode()},
		"a deadline, when the run has failed":       {ended, fmt.Errorf("after 10s: %w", collective.ErrDeadline), stopped.ExitCode()},
		"the launcher's word is what ended a group": {ended, gather(stopped), stopped.ExitCode()},
		"another reason, when the run has failed":   {ended, errors.New("a file is gone"), exit.Failure},
		"numbers that are not finite":               {t.Context(), &train.NotFinite{Step: 3}, exit.Failure},
		"the same elsewhere":                        {t.Context(), &train.NotFinite{Step: 3, Elsewhere: true}, stopped.ExitCode()},
	} {
		if code := exit.Code(t.Context(), Choice{GPUs: new(GPUs)}.Classify(c.ctx, c.err)); code != c.code {
			t.Errorf("%s: exit code %d, want %d", name, code, c.code)
		}
	}
}

func TestNCCLHostAllocationIsNotGPUOutOfMemory(t *testing.T) {
	const (
		generic = "Cuda failure 2 'out of memory'\n"
		host    = "Failed to CUDA host alloc 4096 bytes\n"
		device  = "Failed to CUDA calloc 4096 bytes\n"
	)
	path := filepath.Join(t.TempDir(), "nccl.log")
	t.Setenv("NCCL_DEBUG_FILE", path)
	for _, c := range []struct {
		last, log string
		want      bool
	}{
		{generic, "", true},
		{"", generic + device, true},
		{host, generic + host, false},
		{generic, generic + host, false},
		{device, generic + host + generic + device, true},
		{"", "", false},
	} {
		if err := os.WriteFile(path, []byte(c.log), 0o666); err != nil {
			t.Fatal(err)
		}
		if got := IsOutOfMemory(&nccl.Error{Name: "ncclUnhandledCudaError", Detail: c.last}); got != c.want {
			t.Errorf("last error %q, log %q: got %v", c.last, c.log, got)
		}
	}
}
