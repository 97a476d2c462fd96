// Package cpu implements device.Device on the host. Streams are goroutines, and
// operations are C kernels that run on a thread pool.
//
// On amd64, kernels are compiled for four instruction sets, one of which is selected
// at run time. On arm64 the only level is [Generic], which uses NEON.
//
// In fp32, results are bitwise identical across instruction sets and thread
// counts, because the summation order depends only on shapes. In bf16, kernels
// compute in fp32 and round once on output; matrix multiplications use the
// AVX-512 bf16 dot product where available, which changes the low bits.
//
// Kernels trust the sizes that an operation's Check has validated. Indices (token
// ids, targets, positions, attention masks) are checked at each launch, and an
// invalid one fails the stream with a device.IndexError. NaNs always propagate.
//
// Without cgo, or on architectures other than amd64 and arm64, the same API runs the
// Go reference implementations. The package must build without special compiler flags.
//
// [New] opens a device.
package cpu
