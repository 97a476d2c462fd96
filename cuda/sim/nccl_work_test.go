//go:build sim && cgo && linux

package sim_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/cuda/sim"
)

func TestNCCLCollectiveMismatchIsReported(t *testing.T) {
	for name, second := range map[string]func(r *ncclRig, at uint64) int{
		"counts": func(r *ncclRig, at uint64) int {
			return r.AllReduce(at, at, 2, f32, 0, r.comms[1], r.streams[1])
		},
		"collectives": func(r *ncclRig, at uint64) int {
			return r.Broadcast(at, at, 1, f32, 0, r.comms[1], r.streams[1])
		},
		"types": func(r *ncclRig, at uint64) int {
			return r.AllReduce(at, at, 1, i32, 0, r.comms[1], r.streams[1])
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := ranks(t, 2, sim.Config{})
			r.on(0)
			a := r.upload(make([]byte, 8))
			r.started(0, r.AllReduce(a, a, 1, f32, 0, r.comms[0], r.streams[0]))
			r.on(1)
			r.wantNCCL(second(r, r.upload(make([]byte, 8))), sim.NCCLInProgress)
			for _, k := range []int{1, 0} { // poll rank 1 first, to advance its non-blocking call
				state := int32(0)
				for tries := 0; sim.NCCLResult(state) != sim.NCCLInvalidUsage && tries < 10000; tries++ {
					time.Sleep(time.Millisecond)
					r.ncclOK(r.CommGetAsyncError(r.comms[k], &state))
				}
				r.wantNCCL(int(state), sim.NCCLInvalidUsage)
				r.want(r.StreamQuery(r.streams[0]), sim.NotReady) // the collective stays pending until an abort
			}
			r.ncclOK(r.CommAbort(r.comms[1]))
			r.on(0)
			r.ncclOK(r.CommAbort(r.comms[0]))
			r.m.Wait()
			if all := r.m.Faults(); len(all) != 2 || !strings.Contains(all[0].Error(), "message truncated: collective 0 is ncclAllReduce of 1 of type 7") {
				t.Errorf("%v", all)
			}
			r.on(0)
			r.ok(r.StreamSynchronize(r.streams[0]))
		})
	}
}

func TestNCCLAbortUnblocksOnlyItsOwnRank(t *testing.T) {
	r := ranks(t, 2, sim.Config{})
	var at [2]uint64
	for k := range 2 {
		r.on(k)
		at[k] = r.upload(encode(f32, 1))
	}
	r.on(0)
	r.started(0, r.AllReduce(at[0], at[0], 1, f32, 0, r.comms[0], r.streams[0]))
	r.started(0, r.AllReduce(at[0], at[0], 1, f32, 0, r.comms[0], r.streams[0]))
	r.ncclOK(r.CommAbort(r.comms[0]))
	r.ok(r.StreamSynchronize(r.streams[0]))
	r.expect(at[0], encode(f32, 1))
	r.wantNCCL(r.AllReduce(at[0], at[0], 1, f32, 0, r.comms[0], r.streams[0]), sim.NCCLInvalidArgument)
	r.wantNCCL(r.CommGetAsyncError(r.comms[0], new(int32)), sim.NCCLInvalidArgument)
	r.on(1)
	r.started(1, r.AllReduce(at[1], at[1], 1, f32, 0, r.comms[1], r.streams[1]))
	r.want(r.StreamQuery(r.streams[1]), sim.NotReady) // the aborted rank's collectives were withdrawn
	r.m.Disconnect(0)
	var state int32
	r.ncclOK(r.CommGetAsyncError(r.comms[1], &state))
	r.wantNCCL(int(state), sim.NCCLRemoteError)
	r.want(r.StreamQuery(r.streams[1]), sim.NotReady)
	r.wantNCCL(r.AllReduce(at[1], at[1], 1, f32, 0, r.comms[1], r.streams[1]), sim.NCCLRemoteError)
	r.ncclOK(r.CommAbort(r.comms[1]))
	r.ok(r.StreamSynchronize(r.streams[1]))
	r.noFaults()
}

func TestNCCLTeardownWithWrongContextIsReported(t *testing.T) {
	r := ranks(t, 2, sim.Config{})
	r.on(1)
	r.wantNCCL(r.CommFinalize(r.comms[0]), sim.NCCLInProgress)
	r.settled(0, sim.NCCLSuccess)
	r.ncclOK(r.CommDestroy(r.comms[0]))
	r.ok(r.CtxSetCurrent(0))
	r.ncclOK(r.CommAbort(r.comms[1]))
	all := r.m.Faults()
	if len(all) != 3 {
		t.Fatalf("%v", all)
	}
	for i, call := range []string{"ncclCommFinalize", "ncclCommDestroy", "ncclCommAbort"} {
		if all[i].Call != call || !strings.Contains(all[i].Error(), "would make a context on device 0") {
			t.Error(all[i])
		}
	}
}

func TestNCCLGroupLaunchesAtOutermostGroupEnd(t *testing.T) {
	r := ranks(t, 2, sim.Config{})
	var at [2]uint64
	for k := range 2 {
		r.on(k)
		at[k] = r.upload(encode(i32, float64(10*k+1), float64(10*k+2)))
		r.ok(r.StreamSynchronize(r.streams[k]))
		r.ncclOK(r.GroupStart())
		r.ncclOK(r.GroupStart())
		r.ncclOK(r.Broadcast(at[k], at[k], 1, i32, 0, r.comms[k], r.streams[k]))
		r.ncclOK(r.Broadcast(at[k]+4, at[k]+4, 1, i32, 1, r.comms[k], r.streams[k]))
		r.ncclOK(r.GroupEnd())
		r.ok(r.StreamQuery(r.streams[k]))
		r.started(k, r.GroupEnd())
	}
	for k := range 2 {
		r.on(k)
		r.expect(at[k], encode(i32, 1, 12))
	}
	// If one call in a group is rejected, none is launched.
	r.ncclOK(r.GroupStart())
	r.ncclOK(r.AllReduce(at[1], at[1], 1, i32, 0, r.comms[1], r.streams[1]))
	r.wantNCCL(r.AllReduce(at[1], at[1], 1, 99, 0, r.comms[1], r.streams[1]), sim.NCCLInvalidArgument)
	r.wantNCCL(r.AllReduce(at[1], at[1], 1000, i32, 0, r.comms[1], r.streams[1]), sim.NCCLInvalidArgument)
	r.wantNCCL(r.GroupEnd(), sim.NCCLInvalidArgument)
	r.ok(r.StreamQuery(r.streams[1]))
	r.noFaults()
}

func TestNCCLReportsOverlappingUninitializedOrFreedBuffers(t *testing.T) {
	r := ranks(t, 2, sim.Config{})
	for name, do := range map[string]func(k int, at uint64) int{
		"what is sent (4 bytes at": func(k int, at uint64) int { // the in-place offset would be 4k
			return r.AllGather(at+uint64(4-4*k), at, 1, i32, r.comms[k], r.streams[k])
		},
		"and nobody has written it": func(k int, at uint64) int {
			return r.AllReduce(at+8, at+8, 1, i32, 0, r.comms[k], r.streams[k])
		},
	} {
		before := len(r.m.Faults())
		for k := range 2 {
			r.on(k)
			at := r.alloc(16)
			r.ok(r.MemsetD8Async(at, 0, 8, r.streams[k]))
			r.started(k, do(k, at))
		}
		r.m.Wait()
		all := r.m.Faults()[before:]
		if len(all) == 0 || !strings.Contains(all[0].Error(), name) {
			t.Errorf("%s: %v", name, all)
		}
		for _, f := range all {
			if f.Result != sim.Success { // a real GPU would not detect this
				t.Error(f)
			}
		}
	}
	// A freed buffer faults the context of the rank that uses it.
	var at [2]uint64
	for k := range 2 {
		r.on(k)
		at[k] = r.upload(make([]byte, 8))
		r.ok(r.StreamSynchronize(r.streams[k]))
	}
	release := r.hold()
	for k := range 2 {
		r.on(k)
		r.started(k, r.AllReduce(at[k], at[k], 1, i32, 0, r.comms[k], r.streams[k]))
	}
	r.ok(r.MemFree(at[1]))
	before := len(r.m.Faults())
	release()
	for tries := 0; len(r.m.Faults()) == before && tries < 10000; tries++ {
		time.Sleep(time.Millisecond)
	}
	r.on(0)
	r.want(r.StreamQuery(r.streams[0]), sim.NotReady) // the faulted rank never joins, so its peer keeps waiting
	r.ncclOK(r.CommAbort(r.comms[0]))
	r.fault(sim.IllegalAddress, "was freed while work that uses it was queued")
}

func TestGraphReplaysCapturedCollective(t *testing.T) {
	r := ranks(t, 2, sim.Config{})
	var at [2]uint64
	var exec [2]uintptr
	for k := range 2 {
		r.on(k)
		at[k] = r.upload(encode(i32, 1))
		var g uintptr
		r.ok(r.StreamBeginCapture(r.streams[k], 1))
		r.started(k, r.AllReduce(at[k], at[k], 1, i32, 0, r.comms[k], r.streams[k]))
		r.ok(r.StreamEndCapture(r.streams[k], &g))
		r.ok(r.GraphInstantiate(&exec[k], g, 0))
	}
	for range 3 {
		for k := range 2 {
			r.on(k)
			r.ok(r.GraphLaunch(exec[k], r.streams[k]))
		}
	}
	for k := range 2 {
		r.on(k)
		if b := r.download(at[k], 4); !bytes.Equal(b, encode(i32, 8)) {
			t.Errorf("rank %d: %x", k, b)
		}
	}
	r.noFaults()
}

func TestNCCLCallsFailAfterMachineIsClosed(t *testing.T) {
	r := ranks(t, 1, sim.Config{})
	r.m.Close()
	r.wantNCCL(r.GroupStart(), sim.NCCLUnhandledCudaError)
	r.wantNCCL(r.GetVersion(new(int32)), sim.NCCLUnhandledCudaError)
	r.wantNCCL(r.CommAbort(r.comms[0]), sim.NCCLUnhandledCudaError)
}
