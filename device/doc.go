// Package device defines the compute interface ([Device], [Stream], [Event],
// [Buffer]), the closed set of operations, and a Go reference implementation that
// specifies each operation. Packages cpu and cuda implement the interface.
//
// An operation is an immutable struct of tensors and sizes, built once and launched
// many times. Values that change between steps, such as the learning rate and
// token ids, are read from device memory.
//
// [NewHost] builds a Device from any executor of operations. [Wrap] and [NewNaNFinder] wrap any
// Device. An [Observer] is notified when operations start and finish.
//
// Tensors are contiguous and row-major. T is the number of tokens in a micro-batch.
// An operation reads and writes F32 or BF16, computes in fp32 (the reference in
// float64) and rounds once, to nearest even.
package device
