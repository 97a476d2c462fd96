// Package bench measures hardware limits (peak FLOP/s and memory bandwidth) and
// how close operations, collectives and training steps come to them.
//
// Limits are measured in the same process just before and after the workload, so
// utilization stays meaningful on a noisy or throttled machine. Results are
// medians with min and max. No verdict depends on an absolute time.
//
// Operations are timed inside a real training step and then again in isolation.
// Multi-rank benchmarks run one [Member] per process and interleave their cases;
// Results aggregates the samples of all ranks, and Times returns them
// unaggregated. Weights and tokens can be supplied so that losses are comparable
// with another program's. A CPU collective's limit is a concurrent, uncached
// memory copy of the bytes that each rank reads from its peers.
//
// On a GPU the peak is that of a large cuBLAS GEMM, the bandwidth that of a
// device-to-device copy, and times and memory use come from the driver.
//
// The caller chooses the device and starts the processes.
package bench
