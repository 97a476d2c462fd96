// Package doctor checks whether a machine meets the requirements of a training run
// and suggests a fix for each problem. It covers memory, resource limits, NVIDIA
// libraries, GPUs, network adapters, and NCCL and libfabric settings.
//
// [Sources.Find] reads system files, queries the NVIDIA libraries and runs fi_info.
// It changes nothing and launches no GPU work. [Machine.Check] compares the result
// with the caller's [Needs]; the package knows nothing of configs or models. It does
// not measure speed or prove which network a run will use.
package doctor
