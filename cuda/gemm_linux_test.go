//go:build cgo && linux

package cuda

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestMatMulMapsToColumnMajorCuBLAS(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	d, c := testDevice(t, Options{})
	s := d.NewStream("compute")
	if n := strings.Count(c.calls(), "cuMemAlloc_v2 4194304\n"); n != 1 {
		t.Errorf("%d workspaces for a stream", n)
	}
	ran := 0
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for range 2 {
			for _, x := range optest.Cases(t, rng, typ) {
				if _, ok := x.Op.(*device.MatMul); !ok {
					continue
				}
				t.Run(fmt.Sprintf("%v/%s", typ, x.Name), func(t *testing.T) {
					memory := optest.NewMemory(t, rng)
					want := memory.Clone(x.Op)
					bounds := memory.Bounds(want)
					want.Reference()
					got := memory.Clone(x.Op)
					onDevice := device.Clone(got)
					for _, o := range device.Operands(onDevice) { // the fake driver's device memory is host memory
						host := *o.T
						o.T.Addr = alloc(t, d, host.Bytes(), device.Local).Addr
						copy(optest.Bytes(*o.T), optest.Bytes(host))
					}
					s.Launch(onDevice)
					if err := s.Sync(); err != nil {
						t.Fatal(err)
					}
					copy(optest.Bytes(got.(*device.MatMul).C), optest.Bytes(onDevice.(*device.MatMul).C))
					if err := optest.Compare(got, want, bounds); err != nil {
						t.Error(err)
					}
				})
				ran++
			}
		}
	}
	if ran != 16 {
		t.Errorf("%d products", ran)
	}
}

func TestGEMMBiasIsAddedToEveryRow(t *testing.T) {
	d, _ := testDevice(t, Options{})
	s := d.NewStream("compute")
	for _, c := range []struct {
		operands, result device.DType
		off              int64 // bytes by which the output is misaligned
		fused            bool
	}{
		{device.F32, device.F32, 0, true},
		{device.BF16, device.BF16, 0, true},
		{device.BF16, device.F32, 0, false},
		{device.F32, device.F32, 4, false},
		{device.BF16, device.BF16, 2, false},
	} {
		const m, n = 2*onesRows + 300, 3
		b, typ := alloc(t, d, 1<<19, device.Local), c.operands
		op := &device.MatMul{
			A: b.In(typ, 4096, m), B: b.In(typ, 0, n), Bias: b.In(typ, 2048, n), C: b.In(c.result, 1<<17+c.off, m*n), M: m, N: n, K: 1,
		}
		for i := range n {
			optest.Set(op.Bias, i, float64(i+1))
		}
		s.Launch(op)
		if err := s.Sync(); err != nil {
			t.Fatal(err)
		}
		for i := range m * n {
			if got := optest.At(op.C, i); got != float64(i%n+1) {
				t.Fatalf("%v: element %d is %v", c, i, got)
			}
		}
		parts := d.(*gpu).lowered[op].calls
		if _, fused := parts[0].(*ltGEMM); fused != c.fused || fused != (len(parts) == 1) {
			t.Errorf("%v: made by %d calls, the first a %T", c, len(parts), parts[0])
		}
	}
	if fused, unfused, err := d.(*gpu).Epilogues(); fused != 2 || unfused != 2 || err != nil {
		t.Error(fused, unfused, err)
	}
}

// Each cuBLASLt function fails repeatedly. The fake cuBLAS has a small pool of objects, so any
// descriptor leaked on an error path changes the error.
func TestCuBLASLtErrorsAreReportedWithoutLeaks(t *testing.T) {
	for call, where := range map[string]string{
		"cublasLtMatmulDescCreate": "device 0", "cublasLtMatmulDescSetAttribute": "device 0", "cublasLtMatrixLayoutCreate": "device 0",
		"cublasLtMatmulPreferenceCreate": "device 0", "cublasLtMatmulPreferenceSetAttribute": "device 0",
		"cublasLtMatmulAlgoGetHeuristic": "device 0", "cublasLtMatmulPreferenceDestroy": "device 0", "cublasLtMatmul": "stream compute",
	} {
		t.Run(call, func(t *testing.T) {
			s, _ := testDriver(t)
			buildLibrary(t, s.env(OverrideBLAS), "libraries/cublas.c", "-DFAIL=\""+call+"\"")
			driver, err := Open(s)
			if err != nil {
				t.Fatal(err)
			}
			d, err := New(driver, Options{})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = d.Close() })
			stream, b := d.NewStream("compute"), alloc(t, d, 1<<14, device.Local)
			for range 30 {
				op := &device.MatMul{
					A: b.In(device.BF16, 0, 30), B: b.In(device.BF16, 1024, 3),
					Bias: b.In(device.BF16, 2048, 3), C: b.In(device.BF16, 4096, 90), M: 30, N: 3, K: 1,
				}
				stream.Launch(op)
				var e *Error
				if err := stream.Sync(); !errors.As(err, &e) || e.Call != call || e.Name != "CUBLAS_STATUS_ALLOC_FAILED" || e.Op != op ||
					!strings.Contains(err.Error(), where+": MatMul: "+call+": CUBLAS_STATUS_ALLOC_FAILED (3): ") || !strings.HasSuffix(err.Error(), "m 3, n 30, k 1, transposed 0 0, types 14 14") {
					t.Fatal(err)
				}
				if _, made := d.(*gpu).lowered[op]; made != (call == "cublasLtMatmul") {
					t.Fatal("what is left of it:", made)
				} else if made {
					break // the lowered operation stays cached for the next launch
				}
			}
		})
	}
}

// The test lowers more GEMMs than the fake cuBLAS has descriptors, both with and without a cuBLASLt
// algorithm, so a leak makes it fail.
func TestCuBLASLtDescriptorsAreFreedWithOperations(t *testing.T) {
	d, _ := testDevice(t, Options{})
	s := d.NewStream("compute")
	for i := range 60 {
		b, err := d.Alloc(1<<14, device.Local)
		if err != nil {
			t.Fatal(err)
		}
		s.Launch(&device.MatMul{
			A: b.In(device.BF16, int64(i%2)*2, 30), B: b.In(device.BF16, 1024, 3),
			Bias: b.In(device.BF16, 2048, 3), C: b.In(device.BF16, 4096, 90), M: 30, N: 3, K: 1,
		})
		if err := errors.Join(s.Sync(), d.Free(b)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestSyncReportsUnsupportedGEMMAndWorkspaceFailure(t *testing.T) {
	d, c := testDevice(t, Options{})
	s := d.NewStream("compute")
	b := alloc(t, d, 8*300, device.Local)
	op := &device.MatMul{A: b.In(device.F64, 0, 100), B: b.In(device.F64, 800, 100), C: b.In(device.F64, 1600, 100), M: 10, N: 10, K: 10}
	s.Launch(op)
	if err := s.Sync(); err == nil || !strings.HasPrefix(err.Error(), "stream compute: cuda: MatMul: unsupported operand type f64") {
		t.Error(err)
	}
	c.fail("cuMemAlloc_v2", 2, 0)
	s = d.NewStream("other")
	c.fail("", 0, 0)
	f32 := &device.MatMul{A: b.In(device.F32, 0, 100), B: b.In(device.F32, 400, 100), C: b.In(device.F32, 800, 100), M: 10, N: 10, K: 10}
	for range 2 {
		s.Launch(f32)
		if err := s.Sync(); err == nil || !strings.HasPrefix(err.Error(), "stream other: device 0: cuMemAlloc: CUDA_ERROR_OUT_OF_MEMORY (2): out of memory: 4194304 bytes of workspace for cuBLAS") {
			t.Error(err)
		}
	}
}

func TestCuBLASWorkspaceIsLargerOnHopper(t *testing.T) {
	for major, want := range map[int]int{8: 4 << 20, 9: 32 << 20, 10: 32 << 20} {
		if got := int(Workspace(major)); got != want {
			t.Errorf("%d.x: %d bytes", major, got)
		}
	}
}

// All memory for GEMMs is allocated when the stream is created.
func TestGEMMDoesNotAllocateDeviceMemory(t *testing.T) {
	d, c := testDevice(t, Options{})
	s := d.NewStream("compute")
	b := alloc(t, d, 1<<14, device.Local)
	c.calls()
	s.Launch(&device.MatMul{
		A: b.In(device.BF16, 0, 300), B: b.In(device.BF16, 1024, 3),
		Bias: b.In(device.BF16, 2048, 3), C: b.In(device.BF16, 4096, 900), M: 300, N: 3, K: 1,
	})
	if err := s.Sync(); err != nil || strings.Contains(c.calls(), "Alloc") {
		t.Error(err, c.calls())
	}
}

// The device synchronizes once per new GEMM shape, regardless of operand addresses and stream.
func TestDeviceSynchronizesBeforeNewGEMMShape(t *testing.T) {
	d, c := testDevice(t, Options{})
	s, other := d.NewStream("compute"), d.NewStream("other")
	b := alloc(t, d, 1<<14, device.Local)
	matmul := func(m, off int64, bias bool) *device.MatMul {
		o := &device.MatMul{
			A: b.In(device.BF16, off, m), B: b.In(device.BF16, 1024, 3),
			C: b.In(device.BF16, 4096, 3*m), M: int(m), N: 3, K: 1,
		}
		if bias {
			o.Bias = b.In(device.BF16, 2048, 3)
		}
		return o
	}
	for _, step := range []struct {
		name  string
		s     device.Stream
		op    *device.MatMul
		waits int
	}{
		{"the first", s, matmul(10, 0, false), 1},
		{"the same shape", s, matmul(10, 16, false), 0},
		{"another stream", other, matmul(10, 32, false), 0},
		{"another alignment", s, matmul(10, 2, false), 1},
		{"other rows", s, matmul(11, 0, false), 1},
		{"a bias, for which an algorithm is asked", s, matmul(10, 0, true), 2},
		{"the same again", other, matmul(10, 32, true), 0},
		{"a bias for which there is none: it is a product too, and what adds to it", s, matmul(13, 2, true), 3},
		{"the same again", s, matmul(13, 2, true), 0},
	} {
		c.calls()
		step.s.Launch(step.op)
		if err := step.s.Sync(); err != nil {
			t.Fatalf("%s: %v", step.name, err)
		}
		if got := strings.Count(c.calls(), "cuCtxSynchronize"); got != step.waits {
			t.Errorf("%s: waited %d times, want %d", step.name, got, step.waits)
		}
	}
	c.fail("cuCtxSynchronize", 700, 0)
	s.Launch(matmul(12, 0, false))
	if err := s.Sync(); err == nil || !strings.Contains(err.Error(), "cuCtxSynchronize: CUDA_ERROR_ILLEGAL_ADDRESS (700)") {
		t.Error(err)
	}
	c.fail("", 0, 0)
}

func TestNewFailsWithoutCuBLAS(t *testing.T) {
	s, _ := testDriver(t)
	none := filepath.Join(t.TempDir(), "libcublas.so.12")
	if err := os.WriteFile(none, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	d, err := Open(Sources{Root: s.Root, Env: func(name string) string {
		return map[string]string{OverrideDriver: s.env(OverrideDriver), OverrideBLAS: none}[name]
	}})
	if err != nil {
		t.Fatal(err)
	}
	_, err = New(d, Options{})
	if !errors.Is(err, ErrNoLibrary) || !strings.HasPrefix(err.Error(), "cuda: GEMM needs cuBLAS: no library: ") ||
		!strings.Contains(err.Error(), "GOFSDP_LIBCUBLAS: "+none+": file too short; set it to the library's path, or unset it") {
		t.Error(err)
	}
}

func TestMissingCuBLASSymbolsAreReported(t *testing.T) {
	s, _ := testDriver(t)
	old := filepath.Join(t.TempDir(), "libcublas.so.12")
	buildLibrary(t, old, "libraries/version.c", "-DPROPERTY=cublasGetProperty", "-DMAJOR=12")
	d, err := Open(Sources{Root: s.Root, Env: func(name string) string {
		return map[string]string{OverrideDriver: s.env(OverrideDriver), OverrideBLAS: old}[name]
	}})
	if err != nil {
		t.Fatal(err)
	}
	want := "cuda: libcublas.so.12 (" + old + ", version 12.1.2) has no cublasCreate_v2, cublasDestroy_v2, cublasSetStream_v2, cublasSetWorkspace_v2, 12 more; cuBLAS 12 or 13 is needed: install it (pip install -U --target ~/.local/share/gofsdp/cublas nvidia-cublas-cu12==12.8.4.1) and unset GOFSDP_LIBCUBLAS, or set GOFSDP_LIBCUBLAS to its path"
	if _, err := New(d, Options{}); err == nil || err.Error() != want {
		t.Errorf("%v\nwant %s", err, want)
	}
}

// This test uses the cuBLAS that GOFSDP_LIBCUBLAS names, or else the one installed for the PyTorch
// benchmarks.
func TestRealCuBLASReportsNotInitializedWithoutGPU(t *testing.T) {
	const venv = "../.venv/peers"
	if found, _ := filepath.Glob(venv + "/lib/python3*/site-packages/nvidia/cu13/lib/libcublas.so.13"); len(found) == 0 && os.Getenv(OverrideBLAS) == "" {
		t.Skip("there is none; make bench-peers or make e2e-image installs it")
	}
	// A library stays loaded for the life of the process, and dlopen would return it for the sonames
	// that later tests expect not to find. So load the real one in a child process.
	const childVariable = "GOFSDP_TEST_CUBLAS_CHILD"
	if os.Getenv(childVariable) == "" {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), childVariable+"=1")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	s, c := testDriver(t)
	c.Version = 13000
	d, err := Open(Sources{Root: s.Root, Env: func(name string) string {
		return map[string]string{OverrideDriver: s.env(OverrideDriver), OverrideBLAS: os.Getenv(OverrideBLAS), "VIRTUAL_ENV": venv}[name]
	}})
	if err != nil || d.noBLAS != nil {
		t.Fatal(err, d.noBLAS)
	}
	dev, err := New(d, Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Close()
	b := alloc(t, dev, 4*300, device.Local)
	queue := dev.NewStream("compute")
	queue.Launch(&device.MatMul{
		A: b.In(device.F32, 0, 100),
		B: b.In(device.F32, 400, 100),
		C: b.In(device.F32, 800, 100),
		M: 10,
		N: 10,
		K: 10,
	})
	var e *Error
	if err := queue.Sync(); !errors.As(err, &e) || e.Call != "cublasCreate" || !strings.Contains(e.Error(), "CUBLAS_STATUS_NOT_INITIALIZED") {
		t.Error(err)
	}
	// Descriptors need no GPU, so cuBLASLt accepts every call up to the heuristic, which needs a
	// handle.
	bias := &device.MatMul{
		A: b.In(device.F32, 0, 100), B: b.In(device.F32, 400, 100),
		Bias: b.In(device.F32, 0, 10), C: b.In(device.F32, 800, 100), M: 10, N: 10, K: 10,
	}
	g := dev.(*gpu)
	err = g.Do(func() error {
		_, err := g.lowerMatMul(bias, queue.(*stream))
		return err
	})
	if !errors.As(err, &e) || e.Call != "cublasLtMatmulAlgoGetHeuristic" || !strings.Contains(e.Error(), "CUBLAS_STATUS_NOT_INITIALIZED") {
		t.Error(err)
	}
}
