package autoplan

import (
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/model"
)

// mayNeedRowsOfOneTable reports whether LoRA trains only one of the embedding and the LM head in full. A pipeline
// then rejects token rows in the other. Those depend on the data and the weights, which a run reads after choosing.
func mayNeedRowsOfOneTable(o *fsdp.Options) bool {
	return o.Adapter != nil && o.Trains(model.EmbedName) != o.Trains(o.Model.HeadName())
}

// pipelineMeshes lists the meshes on which a run that starts on the configured mesh can switch to
// the pipeline, longest ring first.
func (p Problem) pipelineMeshes(configured fsdp.Mesh) (meshes []fsdp.Mesh) {
	s := p.Config.Scaling
	if s.Workers == 1 || p.AvoidPipeline {
		return nil
	}
	if s.Sharding.Mesh != "" || s.Nodes == 1 {
		return []fsdp.Mesh{configured}
	}
	// CPU ranks have laid out their shared memory for the configured groups. Nx1 and 1xN have the same.
	if p.Hardware.Device == hardware.CUDA || s.Workers == s.Nodes {
		meshes = append(meshes, fsdp.Mesh{Across: 1, Within: s.Workers})
	}
	if p.Free.Has(predict.Mesh) { // this is not the pipeline's default, so Settings must name it
		meshes = append(meshes, configured)
	}
	return meshes
}
