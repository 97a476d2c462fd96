// Package calls wraps the C function tables of the driver, cuBLAS and NCCL in Go
// methods, because test files cannot use cgo. It records which functions were called
// and what they returned, and works with any implementation of the tables. It needs
// the build tag sim, cgo and Linux.
package calls
