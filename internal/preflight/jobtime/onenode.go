package jobtime

import "fmt"

// OneNode is the prediction for a job of several nodes if it ran on one of them.
type OneNode struct {
	GPUs       int     `json:"gpus"`
	Seconds    float64 `json:"total_seconds"`
	GPUSeconds float64 `json:"gpu_held_seconds"`
}

// OneNodeNote advises the flags for e.OneNode, which must not be nil.
func (e Estimate) OneNodeNote() string {
	one := e.OneNode
	saved := 1 - float64(one.GPUs)*one.GPUSeconds/(float64(e.GPUs)*e.GPUSeconds)
	return fmt.Sprintf("note: one node is enough: the job is predicted to take %s there, with %.0f%% fewer GPU-minutes; use --ranks %d --nodes 1",
		Format(one.Seconds), 100*saved, one.GPUs)
}
