//go:build cgo

package main

import (
	"bytes"
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
)

// testDriver holds the paths of fake libraries: the CUDA driver of package cuda's tests, and a cuBLAS and an NCCL
// that only report their versions. older is NCCL 2.26; lackingBLAS and lackingNCCL lack required symbols.
type testDriver struct{ driver, blas, nccl, older, lackingBLAS, lackingNCCL string }

// driverControl configures the fake driver. It is the header of the driver's control file.
type driverControl struct{ Version, Init, Devices, Major int32 }

// file returns the control file's contents, padded beyond the size that the driver maps.
func (c driverControl) file() []byte {
	var control bytes.Buffer
	if err := binary.Write(&control, binary.LittleEndian, c); err != nil {
		panic(err) // of four numbers
	}
	return append(control.Bytes(), make([]byte, 2<<20-control.Len())...)
}

// compileMock builds a shared library from a source in cuda/testdata.
func compileMock(t testing.TB, out, source string, arguments ...string) {
	t.Helper()
	mustSucceed(t, os.MkdirAll(filepath.Dir(out), 0o777))
	cc := strings.Fields(os.Getenv("CC"))
	if len(cc) == 0 {
		cc = []string{"cc"}
	}
	cmd := append(cc, "-shared", "-fPIC", "-pthread", "-I../../cuda", "-o", out, "../../cuda/testdata/"+source)
	if text, err := exec.Command(cmd[0], append(cmd[1:], arguments...)...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
}

// newTestDriver compiles the fake libraries and points gofsdp at them.
func newTestDriver(t *testing.T) testDriver {
	t.Helper()
	if testing.Short() {
		t.Skip("compiles C, which is too slow for -short")
	}
	dir := t.TempDir()
	compile := func(name, source string, arguments ...string) string {
		t.Helper()
		out := filepath.Join(dir, name)
		compileMock(t, out, source, arguments...)
		return out
	}
	const version, blas, complete = "libraries/version.c", "-DPROPERTY=cublasGetProperty", "-DCOMPLETE"
	d := testDriver{
		driver:      compile("libcuda.so.535.161.08", "driver/driver.c"),
		blas:        compile("libcublas.so.12", version, blas, "-DMAJOR=12", complete),
		nccl:        compile("libnccl.so.2", version, "-DNCCL=22907", complete),
		older:       compile("libnccl.so.2.26.5", version, "-DNCCL=22605", complete),
		lackingBLAS: compile("lacking/libcublas.so.12", version, blas, "-DMAJOR=12"),
		lackingNCCL: compile("libnccl.so.2.28.5", version, "-DNCCL=22805"),
	}
	compile("libcublasLt.so.12", version, "-DPROPERTY=cublasLtGetProperty", "-DMAJOR=12")
	compile("lacking/libcublasLt.so.12", version, "-DPROPERTY=cublasLtGetProperty", "-DMAJOR=12")
	t.Setenv(cuda.OverrideBLAS, d.blas)
	t.Setenv(cuda.OverrideDriver, d.driver)
	t.Setenv(cuda.OverrideNCCL, d.nccl)
	return d
}

// is reconfigures the fake driver.
func (d testDriver) is(t *testing.T, what driverControl) {
	t.Helper()
	// The driver has mapped the file, so it must be rewritten in place.
	f, err := os.OpenFile(d.driver+".control", os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Write(what.file()); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}
