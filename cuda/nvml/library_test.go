//go:build cgo && linux

package nvml

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/internal/record"
)

// childVariable makes the test binary print the report of the library that Override names. A child process
// is needed because a process binds to one library.
const (
	childVariable = "GOFSDP_TEST_NVML_CHILD"
	rootVariable  = "GOFSDP_TEST_NVML_ROOT"
)

func TestMain(m *testing.M) {
	if os.Getenv(childVariable) == "" {
		os.Exit(m.Run())
	}
	if err := printReport(); err != nil {
		fmt.Fprint(os.Stderr, err)
		os.Exit(1)
	}
}

// childOutput is the JSON that a child process prints.
type childOutput struct {
	Report Report
	NVLink bool
}

func printReport() error {
	l, err := Open(Sources{Root: os.Getenv(rootVariable)})
	if err != nil {
		return err
	}
	out := childOutput{Report: l.Report()}
	out.NVLink, err = l.HasNVLink([]string{"GPU-00000000-1111-2222-3333-444444444444", "GPU-55555555-6666-7777-8888-999999999999"})
	return errors.Join(err, json.NewEncoder(os.Stdout).Encode(out), l.Close())
}

// buildFakeNVML compiles the fake library in testdata and returns its path.
func buildFakeNVML(t *testing.T, flags ...string) string {
	t.Helper()
	if testing.Short() {
		t.Skip("it compiles C")
	}
	cc := strings.Fields(os.Getenv("CC"))
	if len(cc) == 0 {
		cc = []string{"cc"}
	}
	file := filepath.Join(t.TempDir(), soname)
	args := append(cc[1:], "-shared", "-fPIC", "-o", file, "testdata/nvml.c")
	if text, err := exec.Command(cc[0], append(args, flags...)...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	return file
}

// runChild runs a child process on the given library. If the child fails, the error is its stderr.
func runChild(t *testing.T, file string, environment ...string) (out childOutput, err error) {
	t.Helper()
	c := exec.Command(os.Args[0])
	c.Env = append(append(os.Environ(), childVariable+"=1", Override+"="+file), environment...)
	text, err := c.Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) && exit.ExitCode() == 1 {
		return out, errors.New(string(exit.Stderr))
	}
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out, nil
}

func TestNVLinkIsDetected(t *testing.T) {
	if got, err := runChild(t, buildFakeNVML(t, "-DNVLINK")); err != nil || !got.NVLink {
		t.Errorf("NVLink: %v, error: %v", got.NVLink, err)
	}
}

func TestReportCoversAllFieldsOfEachGPU(t *testing.T) {
	file := buildFakeNVML(t)
	got, err := runChild(t, file)
	if err != nil {
		t.Fatal(err)
	}
	clock := func(now, most int) record.Value[Clock] { return record.Known(Clock{now, most}) }
	first := Device{
		UUID: "GPU-00000000-1111-2222-3333-444444444444", PCI: "0000:38:00.0", Name: record.Known("NVIDIA L4"),
		Memory: record.Known(Memory{24000 << 20, 500 << 20}), SMClock: clock(210, 2040), MemoryClock: clock(405, 6251),
		Power: record.Known(Power{16.5, 72}), Temperature: record.Known(34), Slowed: record.Known([]string{"idle"}),
		ECC: record.Known(ECC{On: true}), MIG: record.Known(false),
		Link: record.Known(Link{1, 8, 4, 16}), Processes: record.Known([]Process{}),
	}
	second := first
	second.UUID = "GPU-55555555-6666-7777-8888-999999999999"
	second.PCI = "0000:3a:00.0"
	second.Memory = record.Known(Memory{24000 << 20, 600 << 20})
	second.Power = record.Unknown[Power]("nvmlDeviceGetPowerUsage: insufficient permissions")
	second.Slowed = record.Known([]string{"idle", "hardware's thermal slowdown", "reasons 0x1000"})
	second.ECC = record.Known(ECC{On: true, Corrected: 7, Uncorrected: 2})
	second.Processes = record.Known([]Process{{4242, 300 << 20}})
	want := childOutput{
		Report: Report{Library: file, Release: record.Known("580.95.05"), Devices: []Device{first, second}},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("(-want +got)\n%s", cmp.Diff(string(text(t, want)), string(text(t, got))))
	}
	if d, ok := got.Report.Find(second.UUID); !ok || d.PCI != second.PCI {
		t.Errorf("%+v, %v", d, ok)
	}
	if _, ok := got.Report.Find("GPU-none"); ok {
		t.Error("a GPU that is not there is found")
	}
}

func text(t *testing.T, v any) []byte {
	t.Helper()
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// A function that the library lacks must not be called; its value is reported as unknown.
func TestValuesMissingFromOlderDriverAreUnknown(t *testing.T) {
	got, err := runChild(t, buildFakeNVML(t, "-DOLD"))
	if err != nil {
		t.Fatal(err)
	}
	if len(got.Report.Devices) != 2 {
		t.Fatalf("%+v", got)
	}
	d := got.Report.Devices[0]
	for function, reason := range map[string]string{
		"nvmlDeviceGetCurrentClocksThrottleReasons": d.Slowed.Reason(), "nvmlDeviceGetMigMode": d.MIG.Reason(),
		"nvmlDeviceGetComputeRunningProcesses_v3": d.Processes.Reason(),
	} {
		if want := "this driver has no " + function; reason != want {
			t.Errorf("%q, want %q", reason, want)
		}
	}
	if c, ok := d.SMClock.Get(); !ok || c.Max != 2040 {
		t.Errorf("what it has is not told: %v", d.SMClock)
	}
}

func TestUnusableLibraryErrorGivesCause(t *testing.T) {
	if _, err := runChild(t, buildFakeNVML(t, "-DFAILS")); err == nil || !strings.HasSuffix(err.Error(), "/libnvidia-ml.so.1: nvmlInit: driver not loaded (9)") {
		t.Error(err)
	}
	none := filepath.Join(t.TempDir(), soname)
	env := func(name string) string { return map[string]string{Override: none}[name] }
	if _, err := Open(Sources{Env: env}); err == nil || errors.Is(err, ErrNoLibrary) ||
		!strings.Contains(err.Error(), "set it to the library's path, or unset it") {
		t.Error(err)
	}
	if err := os.WriteFile(none, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(Sources{Env: env}); !errors.Is(err, ErrNoLibrary) || !strings.Contains(err.Error(), none) {
		t.Error(err)
	}
}

func TestMissingLibraryIsReportedAsUnavailable(t *testing.T) {
	l, err := Open(Sources{Root: t.TempDir(), Env: func(string) string { return "" }})
	if err == nil {
		t.Skip("this machine has the library: " + l.Report().Release.String())
	}
	if !errors.Is(err, ErrNoLibrary) || !strings.Contains(err.Error(), "NVML is part of NVIDIA's driver") {
		t.Error(err)
	}
}

func TestLibrarySearchPrefersUnpackedImageRoot(t *testing.T) {
	root := t.TempDir()
	if err := os.MkdirAll(root+"/usr/lib64", 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(root+"/usr/lib64/"+soname, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	s := Sources{Root: root, Env: func(string) string { return "" }}
	if files, err := s.files(); err != nil || !slices.Equal(files, []string{root + "/usr/lib64/" + soname, soname}) {
		t.Error(files, err)
	}
	s.Root = t.TempDir()
	if files, err := s.files(); err != nil || !slices.Equal(files, []string{soname}) {
		t.Error(files, err)
	}
}

// Some machines mount the driver in a directory that the dynamic loader does not search.
func TestLibraryIsFoundOutsideLoaderSearchPath(t *testing.T) {
	root := t.TempDir()
	for _, folder := range []string{"/usr/lib64", "/usr/local/nvidia/lib64"} {
		if err := os.MkdirAll(root+folder, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(root+"/usr/lib64/"+soname, []byte("no library"), 0o644); err != nil {
		t.Fatal(err)
	}
	file := root + "/usr/local/nvidia/lib64/" + soname
	if err := os.Rename(buildFakeNVML(t), file); err != nil {
		t.Fatal(err)
	}
	out, err := runChild(t, "", rootVariable+"="+root)
	if err != nil || out.Report.Library != file {
		t.Errorf("%q is opened, want %q (%v)", out.Report.Library, file, err)
	}
}

func TestHarmlessThrottleReasons(t *testing.T) {
	for reason, want := range map[string]bool{"idle": true, "power limit": true, "hardware slowdown": false, "reasons 0x1000": false} {
		if Harmless(reason) != want {
			t.Errorf("%s: %v", reason, !want)
		}
	}
}
