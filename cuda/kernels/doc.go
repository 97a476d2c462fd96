// Package kernels holds the CUDA sources and their generated PTX. [Lower] turns a device
// operation into kernel launches: entry point, grid and argument bytes. The package does
// not use the driver, so the same launches run on a GPU and on the simulator.
package kernels
