// Package witness cross-checks package cuda against gorgonia.org/cu, an independent driver binding. Both must
// give the same device properties and the same results for allocations, copies, events and kernel launches, on
// the simulator and on a real driver. It needs the build tags cu and sim:
//
//	make witness
//
// It is a separate module because that binding pulls in about a hundred modules, needs cuda.h and libcuda to
// build, and terminates any program that starts without a driver.
//
// So that one test binary can use either driver, it links a generated libcuda.a (libcuda.sh) in which every
// function jumps through a slot. Simulate fills the slots from the simulator, and Open from a real driver. An
// empty slot returns CUDA_ERROR_NOT_SUPPORTED and is listed by Missed. The exception is cuInit, which succeeds
// because the binding calls it during package initialization.
//
// The binding lacks pinned memory, stream capture and graphs, so those are not cross-checked. The call that
// raises a kernel's shared memory limit above 48 KiB goes directly through the slots.
package witness
