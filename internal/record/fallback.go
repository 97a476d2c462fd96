package record

// Fallback is a slower setting that a run took after a fault of its GPUs. It lasts, also across a resume.
type Fallback struct {
	Kind    string `json:"kind"`    // graphs, memory, overlap, pipeline, drafts, peer_access or nvls
	Change  string `json:"change"`  // "KEY: VALUE", or a description
	Error   string `json:"error"`   // that caused it
	Attempt int    `json:"attempt"` // which had that error
}
