package workload

import (
	"cmp"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

// publishedHardware is the profile of the published example's nodes.
const publishedHardware = hardware.DefaultInstance

// clusterProfile returns scaling.hardware, or else the profile of the published example's
// nodes or of CPUs.
func clusterProfile(s config.Scaling, gpu bool) (hardware.Profile, error) {
	kind, fallback := hardware.CPU, hardware.CPU
	if gpu {
		kind, fallback = hardware.CUDA, publishedHardware
	}
	profile, err := hardware.Load(cmp.Or(s.Hardware, fallback))
	if err != nil || profile.Device != kind { // the file may exist only in the pods
		return hardware.Load(fallback)
	}
	return profile, nil
}

// SpeedWarning names the keys to set if another plan is predicted to be much faster on
// a cluster with or without GPUs. It returns "" if there is no such plan, or the model's
// shape is unknown.
func SpeedWarning(cfg config.Config, sources map[string]config.Source, gpu bool) string {
	source, known, _ := resolveModel(&cfg)
	s := cfg.Scaling
	profile, err := clusterProfile(s, gpu)
	var o fsdp.Options
	if !known || cfg.Train.Infers() || err != nil || s.Layout().Over(s.Workers, &o) != nil {
		return ""
	}
	derived, err := derive.Assume(cfg, sources, gpu)
	if err != nil {
		return ""
	}
	p := autoplan.Problem{Config: derived.Config, Model: source.Config, Hardware: profile}
	if cfg.Train.TrainsVision() { // its memory rules out some plans
		p.Images = imagefeed.Assume(source, cfg.Data, true)
	}
	p.Quick = cfg.Train.Generates() // every GRPO job needs this search, and its lengths are only assumed
	if gpu {
		p.Memory = backend.ForProfile(profile).SearchMemory(s, o.Mesh, profile.Memory)
	} else {
		p.Memory.Host = profile.Memory / int64(s.Workers/s.Nodes)
	}
	return p.Warnings(derived.Open.Unset)
}
