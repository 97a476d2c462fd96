// Package nccl implements collective.Comm with NVIDIA's NCCL. The library is loaded
// at run time and called through a function table (table.h), which the simulator
// can also fill, so building needs no NVIDIA software.
//
// [Open] loads the library. [Library.Connect] creates one communicator per group, so
// that an all-gather and a reduction can overlap. Bind returns operations that run
// in place on the stream they are launched on. Each communicator has a watchdog
// that detects asynchronous errors and timeouts, aborts the communicator, and
// reports which collective failed. The package knows nothing of models, plans,
// meshes or kernels.
//
// # Verifying the transport
//
// Start each rank with [Settings.RankEnvironment]. After Connect, each rank parses
// its NCCL log with [ReadTransport], and [Settings.Verify] checks the results of all
// ranks against the required network.
//
// # Reduction order
//
// Package collective sums in rank order, in fp32, and rounds once. NCCL sums along
// a ring or tree, in an order that depends on the collective and on the position in
// the tensor, and rounds to the tensor's type at every hop. Sums over n ranks can
// therefore differ by the rounding error of n-1 additions, both from the CPU
// transports and between sharding strategies. An all-reduce gives every rank the
// same bits. Runs repeat bit for bit if the machines, the NCCL version and its
// choice of algorithm (NCCL_ALGO, NCCL_PROTO) stay the same.
//
// # Requirements on callers
//
//   - All ranks bind and launch collectives in the same order, across all
//     communicators. The device thread blocks until NCCL has enqueued each one.
//   - A communicator is used on one stream at a time, and never in a CUDA graph
//     (LaunchAll rejects it): the watchdog could not observe it there, and NCCL
//     cannot destroy a communicator that a graph references.
//   - Binding a communicator's first all-to-all connects every pair of its ranks,
//     and its first shift in each direction connects the neighbors. That allocates
//     GPU memory, so bind them before the first step.
//   - Abort unblocks only this rank. Its peers time out, see a network error, or
//     are stopped by the launcher. If NCCL's abort itself hangs, Close returns an
//     error after the timeout and the process must exit.
//   - Use one process per GPU, as NCCL's authors recommend.
package nccl
