// Package launcher starts and supervises the processes of one training run. It
// must not know tensors, models or collectives.
//
// The launcher (Run) starts one agent per node, through a Placer or a
// ClusterPlacer. An agent (RunAgent) starts the node's ranks and relays their
// messages and output. A rank (Join) is one process with one device. Agents reach
// the launcher by gRPC under TLS with a pinned key; ranks reach their agent through
// an inherited socket. Nodes that do not share the run directory upload files to it.
//
// Ranks start once all agents have registered. Every process then sends
// heartbeats, and any failure ends the run. The root cause is the first failure
// that is not a consequence of another: exit code 6 marks a consequence, and a lost
// peer (5) or a timeout (4) yields to a more specific cause that arrives later.
//
// On Linux the kernel kills a process when its parent dies, so nothing outlives a
// kill -9. Elsewhere closed sockets and heartbeat timeouts do the same, more slowly.
package launcher
