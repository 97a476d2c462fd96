// Package collective defines the collective operations (all-gather,
// reduce-scatter, all-reduce, all-to-all, shift, broadcast, barrier) and
// implements them for host memory: in process, over shared memory and over TCP.
// Package nccl implements them for GPUs.
//
// A [Comm] binds a collective to device operations, which run asynchronously in
// stream order. The transports here reduce in rank order, so their results are
// bitwise identical.
//
// A [World] lists the process groups and which ranks share memory. [Connect] joins
// a rank's groups, using shared memory within a node, TCP between nodes, and a
// two-level algorithm for groups that need both.
//
// The package does not depend on models, plans or how processes are started.
package collective
