package model

import "github.com/gofsdp/gofsdp/device"

// AdapterOperands is what a plan gives the model to emit the adapters' operations.
type AdapterOperands struct {
	Modules map[string]AdapterModule // by name

	// Join lets adapters with the same input share the GEMMs of their A matrices, where those are adjacent.
	Join bool
	// KeepLowRank makes a block that is recomputed whole reuse each x·Aᵀ of its forward pass.
	KeepLowRank bool

	// Lookups and Slots, both [rows] I32, route the embedding's gradient to EmbedRows. A
	// row of the batch whose token is EmbedRows[j] has its own index and j. Any other row
	// has the number of rows, which reads as zero, and 0. Absent without EmbedRows.
	Lookups, Slots device.Tensor

	// Head names the trained rows that the LM head uses, if any. Columns, [head chunk rows,
	// trained rows] I32, holds the indices of their logits in a flattened chunk.
	Head    string
	Columns device.Tensor
}
