// Package gpucheck tests the correctness and performance of gofsdp on a machine's
// GPUs and writes a report. It covers library loading, kernels, GEMMs, CUDA graphs,
// collectives, memory use, training steps, and speed relative to PyTorch.
//
// A check consists of parts, each of which ends as ok, failed or not run. A part
// whose prerequisite is missing, such as PyTorch or a second GPU, is not run and
// never counts as passed. [Runner] starts each part in its own process, because a
// GPU fault leaves a process unusable.
//
// Utilization is relative to roofline limits measured on the same GPU: the
// bandwidth of a copy larger than the caches, and the throughput of a large cuBLAS
// GEMM. Data sheet values are labeled as such.
//
// The caller supplies the GPUs, NCCL and problem sizes, so tests can run every part
// on the simulator.
package gpucheck
