// Package cuda implements device.Device on NVIDIA GPUs. GEMMs run in cuBLAS. Other
// operations run as the kernels of package kernels, which the driver compiles from
// PTX. The package knows nothing of models or ranks.
//
// The driver and cuBLAS are loaded at run time and called through function tables
// (table.h, blas.h), which the simulator can also fill. Building, and running on a
// CPU, need no NVIDIA software.
//
// [Sources.Find] reports the installed libraries and GPUs, [Open] loads the driver,
// and [New] opens one GPU. Each device owns an OS thread on which the GPU's primary
// context is current. That thread issues all calls in submission order and does not
// synchronize with the GPU during a step; Sync blocks only its caller. An operation
// is lowered to driver calls on its first launch and again only if it changes, so a
// steady-state step allocates nothing.
//
// Device addresses are integers (device.Addr, CUdeviceptr), never Go pointers. The
// host can access only Pinned buffers.
package cuda
