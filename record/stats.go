package record

// Phase is the time that an attempt has spent in one phase. The names are, in order:
// place, register, prepare, connect, load, train, export and evaluate.
type Phase struct {
	Name    string  `json:"name"`
	Seconds float64 `json:"seconds"`
}

// RankStats is one rank's timing and memory in an attempt, as last reported.
type RankStats struct {
	Rank  int `json:"rank"`
	Node  int `json:"node"`
	Steps int `json:"steps"` // completed in this attempt
	// StepSeconds is the mean wall time of a step. Ranks synchronize, so it is nearly
	// the same on all of them.
	StepSeconds Value[float64] `json:"step_seconds"`
	// ComputeSeconds is the mean time per step in kernels, excluding collectives and
	// waits for them. A straggler has the highest.
	ComputeSeconds Value[float64] `json:"compute_seconds"`
	HostMemory     Memory         `json:"host_memory"`         // measured as peak RSS
	GPUMemory      Memory         `json:"gpu_memory,omitzero"` // measured by the driver; zero on CPUs
}

// Memory compares a rank's planned memory, including estimated overhead, with its peak use.
type Memory struct {
	Planned  int64        `json:"planned_bytes"`
	Measured Value[int64] `json:"measured_bytes"`
}

// Sample is text that the final model generated.
type Sample struct {
	Prompt string `json:"prompt"`
	Text   string `json:"text"` // without the prompt
}
