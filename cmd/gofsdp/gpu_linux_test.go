//go:build cgo

package main

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// TestWhatARunOnGPUsLacksIsNamedWithTheRemedy starts runs on machines whose driver
// is that of package cuda's tests.
func TestWhatARunOnGPUsLacksIsNamedWithTheRemedy(t *testing.T) {
	there := newTestDriver(t)
	for name, c := range map[string]struct {
		is   driverControl
		env  map[string]string
		args []string
		want []string // in what it says
	}{
		"too old a driver": {
			driverControl{11080, 0, 1, 8},
			nil,
			[]string{"--ranks", "1"},
			[]string{"scaling.device: cuda, and this machine has no usable GPU: libcuda.so.535.161.08", "is too old; a driver for CUDA 12.2 (R535) or newer is needed", "cuda-compat"},
		},
		"no device": {
			driverControl{12040, 100, 0, 8},
			nil,
			[]string{"--ranks", "1"},
			[]string{"found no GPU; give the container GPUs"},
		},
		"a device without bf16": {
			driverControl{12040, 0, 1, 7},
			nil,
			[]string{"--ranks", "1"},
			[]string{"device 0 (Test GPU 0) has compute capability 7.9 and no bf16; 8.0 or newer (A100, L4, H100) is needed"},
		},
		"no cuBLAS": {
			driverControl{12040, 0, 1, 8},
			map[string]string{cuda.OverrideBLAS: "/nowhere/libcublas.so.13"},
			[]string{"--ranks", "1"},
			[]string{"GEMMs need cuBLAS: GOFSDP_LIBCUBLAS: /nowhere/libcublas.so.13: no such file or directory; set it to the library's path, or unset it"},
		},
		"no NCCL for two": {
			driverControl{12040, 0, 2, 8},
			map[string]string{cuda.OverrideNCCL: "/nowhere"},
			[]string{"--ranks", "2"},
			[]string{"rank 0 on this machine has no usable GPU: GOFSDP_LIBNCCL: /nowhere: no such file or directory"},
		},
		"a cuBLAS that is none": {
			driverControl{12040, 0, 1, 8},
			map[string]string{cuda.OverrideBLAS: there.lackingBLAS},
			[]string{"--ranks", "1"},
			[]string{"GEMMs need cuBLAS: libcublas.so.12 (" + there.lackingBLAS + ", version 12.1.2) has no ", "cuBLAS 12 or 13 is needed: install it (pip install -U --target ~/.local/share/gofsdp/cublas nvidia-cublas-cu12==12.8.4.1) and unset GOFSDP_LIBCUBLAS, or set GOFSDP_LIBCUBLAS to its path"},
		},
		"fewer GPUs than ranks": {
			driverControl{12040, 0, 2, 8},
			nil,
			[]string{"--ranks", "4"},
			[]string{"rank 2 on this machine has no usable GPU: 2 GPUs for 4 ranks; lower scaling.num_workers or check CUDA_VISIBLE_DEVICES"},
		},
		"too little memory": {
			driverControl{12040, 0, 1, 8},
			nil,
			[]string{"--ranks", "1", "--set", "model=qwen2.5-7b"},
			[]string{"each rank needs ", " of GPU memory, ", "but Test GPU 0 has 24 GiB: shard over more ranks, lower train.micro_batch"},
		},
		"an older NCCL": {
			driverControl{12040, 0, 2, 8},
			map[string]string{cuda.OverrideNCCL: there.older},
			[]string{"--ranks", "2"},
			[]string{"libnccl.so.2.26.5 (" + there.older + ") is NCCL 2.26.5, which is not supported; NCCL 2.27 or newer is needed: install it"},
		},
		"an NCCL that is none": {
			driverControl{12040, 0, 2, 8},
			map[string]string{cuda.OverrideNCCL: there.lackingNCCL},
			[]string{"--ranks", "2"},
			[]string{"libnccl.so.2.28.5 (" + there.lackingNCCL + ") is missing ", "NCCL 2.27 or newer is needed: install it (pip install -U --target ~/.local/share/gofsdp/nccl nvidia-nccl-cu12==2.29.7) and unset GOFSDP_LIBNCCL, or set GOFSDP_LIBNCCL to its path"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			there.is(t, c.is)
			for name, value := range c.env {
				t.Setenv(name, value)
			}
			var stdout, stderr bytes.Buffer
			cmd := exec.Command("gofsdp", append([]string{"train", "quickstart", "--set", "scaling.device=cuda", "--set", "run.storage_path=" + t.TempDir()}, c.args...)...)
			cmd.Stdout, cmd.Stderr = &stdout, &stderr
			cmd.Run() // its error is the exit code
			if code := cmd.ProcessState.ExitCode(); code != exit.Usage || strings.Contains(stdout.String(), "step ") {
				t.Errorf("exit code %d, want %d; it said\n%s", code, exit.Usage, &stdout)
			}
			for _, want := range c.want {
				if !strings.Contains(stderr.String(), want) {
					t.Errorf("it says %q, want in it %q", &stderr, want)
				}
			}
		})
	}
}
