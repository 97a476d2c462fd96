package workload

import (
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/adapter"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/trainstate"
	"github.com/gofsdp/gofsdp/model"
)

// ExampleHeadRoom is the room for results on the published example's head node, in bytes.
const ExampleHeadRoom = exampleResults

// ResultSizes returns the bytes of one checkpoint, of the exports, and of the run directory at
// its largest. If the exports pass through the head, they omit a merged model for which the
// published example has no room.
func ResultSizes(cfg config.Config, plan *fsdp.Plan, source model.Source, throughHead bool) (checkpoint, export, peak int64) {
	params, trainable, copied := plan.Model.NumParams(), adapter.TrainableParams(plan.Adapter, plan.Model), copiedBytes(&cfg, source)
	checkpoint = trainstate.Size(len(plan.States()), trainable)
	peak, export = resultBytes(&cfg, checkpoint, trainable, params, copied)
	if lora := &cfg.Train.LoRA; lora.Rank > 0 && lora.Merge && !throughHead && export == 4*trainable {
		lora.Rank = 0
		_, merged := resultBytes(&cfg, checkpoint, params, params, copied)
		peak, export = peak+merged, export+merged
	}
	return checkpoint, export, peak
}

// ResultsOnVolume reports whether the run directory is on the volume claim.
func ResultsOnVolume(cfg *config.Config, o deploy.Options) bool {
	return onVolume(o, o.StoragePath(cfg.Run.StoragePath))
}

// Profile returns the hardware for which a RayJob is planned.
func Profile(s config.Scaling) (hardware.Profile, error) {
	return clusterProfile(s, s.Device != hardware.CPU)
}
