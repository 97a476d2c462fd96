package workload

import (
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/model"
)

// ExampleHeadRoom is the room for results on the published example's head node, in bytes.
const ExampleHeadRoom = exampleResults

// ResultSizes returns the bytes of one checkpoint, of the exports, and of the run directory at
// its largest. Unlike the head's disk request, they always include a merged model that cfg asks for.
func ResultSizes(cfg config.Config, plan *fsdp.Plan, source model.Source) (state, export, peak int64) {
	trainable, params, copied := modelSizes(&cfg, plan, source)
	state = checkpoint.Size(len(plan.States()), trainable)
	peak, export = resultBytes(&cfg, state, trainable, params, copied)
	if lora := &cfg.Train.LoRA; lora.Rank > 0 && cfg.Train.ExportsModel() && export == 4*trainable {
		lora.Rank = 0
		_, merged := resultBytes(&cfg, state, params, params, copied)
		peak, export = peak+merged, export+merged
	}
	return state, export, peak
}

// modelSizes counts the trained parameters, those that an exported model has in its own type, and the bytes that it copies from source.
func modelSizes(cfg *config.Config, plan *fsdp.Plan, source model.Source) (trainable, params, copied int64) {
	copied = copiedBytes(cfg, source)
	tower := imagefeed.TowerParams(plan.Options)
	trainable = imagefeed.TrainableParams(plan.Options)
	if cfg.Train.TrainsVision() && tower == 0 { // a built-in shape stands in for the model, so only this bound is known
		tower = copied / 2
		if plan.Adapter == nil || !cfg.Train.Vision.Train {
			trainable += tower
		}
	}
	params = plan.Model.NumParams() + tower
	return trainable, params, max(copied-2*tower, 0)
}

// ResultsOnVolume reports whether the run directory is on the volume claim.
func ResultsOnVolume(cfg *config.Config, o deploy.Options) bool {
	return onVolume(o, o.StoragePath(cfg.Run.StoragePath))
}

// Profile returns the hardware for which a RayJob is planned.
func Profile(s config.Scaling, o deploy.Options) (hardware.Profile, error) {
	if i, known := Instance(s, o); known && s.Hardware == "" {
		return i.Profile(), nil
	}
	return clusterProfile(s, s.Device != hardware.CPU)
}

// SetDefaultSize sets the ranks and nodes that cfg leaves open, as Render does. b is bound to cfg.
func SetDefaultSize(cfg *config.Config, b *config.Binding, o deploy.Options) {
	i, _ := Instance(cfg.Scaling, o)
	setDefaultSize(cfg, b, i.GPUs)
}
