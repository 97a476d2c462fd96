//go:build sim && cgo && linux

package sim_test

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/cuda/sim/calls"
)

// When all tests run, TestMain also fails unless every function in the tables has both succeeded and failed
// at least once.
func TestMain(m *testing.M) {
	code := m.Run()
	all := true
	for _, name := range []string{"test.run", "test.skip", "test.list", "test.fuzz"} {
		all = all && flag.Lookup(name).Value.String() == ""
	}
	if code == 0 && all {
		counts := calls.Counts()
		maps.Copy(counts, calls.BLASCounts())
		maps.Copy(counts, calls.NCCLCounts())
		if missing := untested(counts); len(missing) > 0 {
			fmt.Println("FAIL: functions of the tables that no test calls:", strings.Join(missing, ", "))
			code = 1
		}
	}
	os.Exit(code)
}

// untested lists the functions that never succeeded or never failed.
func untested(counts map[string]calls.Count) []string {
	var missing []string
	for name, c := range counts {
		if c.Succeeded == 0 {
			missing = append(missing, name+" (with success)")
		}
		if c.Refused == 0 {
			missing = append(missing, name+" (with an error)")
		}
	}
	slices.Sort(missing)
	return missing
}

func TestCoverageCheckListsUntestedFunctions(t *testing.T) {
	if n, m := len(calls.Counts()), len(calls.BLASCounts()); n < 50 || m < 6 {
		t.Fatalf("%d functions of the driver and %d of cuBLAS are counted", n, m)
	}
	got := untested(map[string]calls.Count{"cuA": {Succeeded: 1, Refused: 1}, "cuB": {Succeeded: 1}, "cuC": {Refused: 2}})
	if want := []string{"cuB (with an error)", "cuC (with success)"}; !slices.Equal(got, want) {
		t.Errorf("untested: %q, want %q", got, want)
	}
}

// rig is a simulated machine that a test calls from one locked OS thread.
type rig struct {
	testing.TB
	calls.Driver
	m      *sim.Machine
	stream uintptr
}

// start starts a machine that is closed at the end of the test.
func start(t testing.TB, c sim.Config) *rig {
	t.Helper()
	runtime.LockOSThread()
	m, err := sim.Start(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		m.Close()
		runtime.UnlockOSThread()
	})
	return &rig{TB: t, Driver: calls.Use(m.Table()), m: m}
}

// small returns an L4 with little memory, so that a buggy test cannot use much host memory.
func small() sim.Device {
	d := sim.L4()
	d.Memory = 64 << 20
	return d
}

// ready starts a machine, by default with one small device, makes the first device's context current and
// creates a stream.
func ready(t testing.TB, c sim.Config) *rig {
	t.Helper()
	if c.Devices == nil {
		c.Devices = []sim.Device{small()}
	}
	r := start(t, c)
	r.ok(r.Init(0))
	r.enter(0)
	r.stream = r.newStream()
	return r
}

// enter makes a device's context current.
func (r *rig) enter(device int32) {
	r.Helper()
	var context uintptr
	r.ok(r.DevicePrimaryCtxRetain(&context, device))
	r.ok(r.CtxSetCurrent(context))
}

// ok checks that a driver call succeeded.
func (r *rig) ok(result int) {
	r.Helper()
	r.want(result, sim.Success)
}

// want checks a driver call's result.
func (r *rig) want(result int, want sim.Result) {
	r.Helper()
	if got := sim.Result(result); got != want {
		why := "no call was refused"
		if all := r.m.Refused(); len(all) > 0 {
			why = "the last refusal: " + all[len(all)-1]
		}
		r.Fatalf("got %v (%d), want %v (%d); %s", got, got, want, want, why)
	}
}

// why checks that the latest rejection's reason contains part.
func (r *rig) why(part string) {
	r.Helper()
	if all := r.m.Refused(); len(all) == 0 || !strings.Contains(all[len(all)-1], part) {
		r.Errorf("refused: %q; the last one should say %q", all, part)
	}
}

func (r *rig) newStream() (s uintptr) {
	r.Helper()
	r.ok(r.StreamCreateWithPriority(&s, 1, 0))
	return s
}

func (r *rig) newEvent() (e uintptr) {
	r.Helper()
	r.ok(r.EventCreate(&e, 0))
	return e
}

func (r *rig) alloc(bytes uint64) (address uint64) {
	r.Helper()
	r.ok(r.MemAlloc(&address, bytes))
	return address
}

// pinned allocates pinned memory and returns it as both a pointer and a slice.
func (r *rig) pinned(n uint64) (unsafe.Pointer, []byte) {
	r.Helper()
	var p unsafe.Pointer
	r.ok(r.MemHostAlloc(&p, n, 0))
	return p, unsafe.Slice((*byte)(p), n)
}

// upload copies bytes to new device memory.
func (r *rig) upload(b []byte) uint64 {
	r.Helper()
	address := r.alloc(uint64(len(b)))
	r.ok(r.MemcpyHtoDAsync(address, unsafe.Pointer(&b[0]), uint64(len(b)), r.stream))
	return address
}

// download returns n bytes of device memory.
func (r *rig) download(address uint64, n int) []byte {
	r.Helper()
	b := make([]byte, n)
	r.ok(r.MemcpyDtoHAsync(unsafe.Pointer(&b[0]), address, uint64(n), r.stream))
	return b
}

// expect checks the contents of device memory.
func (r *rig) expect(address uint64, want []byte) {
	r.Helper()
	if got := r.download(address, len(want)); !bytes.Equal(got, want) {
		r.Fatalf("at %#x: %x, want %x", address, got, want)
	}
}

// hold keeps queued work from starting until release is called or the test ends.
func (r *rig) hold() (release func()) {
	release = r.m.Hold()
	r.Cleanup(release)
	return release
}

// busy queues many small operations on a stream, which take a while under the slow configuration.
func (r *rig) busy(stream uintptr) {
	r.Helper()
	at := r.alloc(4)
	for range 40 {
		r.ok(r.MemsetD8Async(at, 0, 4, stream))
	}
}

// slow is a configuration in which busy's work takes about 200 ms.
var slow = sim.Config{Seed: 7, Pause: 40 * time.Millisecond}

// noFaults waits for all work and checks that none faulted.
func (r *rig) noFaults() {
	r.Helper()
	r.m.Wait()
	for _, f := range r.m.Faults() {
		r.Error(f)
	}
}

// fault checks that the latest fault has the given result and that its message contains part.
func (r *rig) fault(result sim.Result, part string) *sim.Fault {
	r.Helper()
	r.m.Wait()
	all := r.m.Faults()
	if len(all) == 0 {
		r.Fatalf("no fault; it should be %v, with %q", result, part)
	}
	f := all[len(all)-1]
	if f.Result != result || !strings.Contains(f.Error(), part) {
		r.Fatalf("fault %v; it should be %v, with %q", f, result, part)
	}
	return f
}
