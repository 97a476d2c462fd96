// Package runner executes one training run, from a configuration to a run directory.
// It must not know flags, signals, Ray or Kubernetes.
//
// [Train] is the launcher: it validates the configuration, supervises the ranks and is
// the only writer of run metadata. It probes no hardware and reads no inputs, so it
// can run on a small machine without GPUs. A single local rank runs inside Train's
// process. Otherwise Train starts one [Agent] process per node, which starts the
// node's [Rank] processes.
//
// All ranks run the same phases, each ended by a barrier:
//
//	register  probe the hardware and negotiate the device
//	prepare   download and tokenize, once per node, and compare the nodes' inputs
//	connect   create the communicators and verify the transport
//	load      allocate memory and read the weights
//	train     run the steps and evaluations
//	export    write the model, through the launcher if storage is not shared
//
// Files named launcher* run in the launcher's process and rank* in a rank's; spec.go has
// the messages between them. Each process chooses its storage once, in openStorage or
// newRankStorage.
//
// Barriers have no timeout. A rank that makes no progress fails the run after
// run.processes.stall_timeout.
package runner
