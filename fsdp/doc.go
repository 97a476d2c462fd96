// Package fsdp implements fully sharded data parallel training as a static plan and
// an engine that executes it.
//
// A [Plan] is a pure function of the model shape, batch, precision, mesh and
// sharding strategy. It lists every buffer with its size and offset, and every
// operation and collective in order, and is verified when it is built. An [Engine]
// binds a Plan to device memory once, so the training loop allocates nothing. A
// [Flight] records an engine's most recent operations for diagnosing failures.
//
// With [Options].Adapter, the model is frozen and only LoRA adapters are trained.
// With the [Pipeline] strategy, ranks own whole blocks and exchange activations.
//
// The package reaches hardware only through device.Device and collective.Comm.
package fsdp
