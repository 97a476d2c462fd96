package gpucheck

// CompareResults lets tests replace compareResults.
var CompareResults = &compareResults

// SetBlockModel replaces the model whose first block is timed.
func SetBlockModel(s *Sizes, model string) { s.blocks[0].Model = model }
