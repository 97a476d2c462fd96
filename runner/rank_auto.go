package runner

import (
	"cmp"
	"context"
	"runtime/debug"

	"github.com/gofsdp/gofsdp/internal/hfcache"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/internal/remote/hub"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train"
)

// prepareAuto gives the ranks what only the launcher has: which keys the user left
// unset, and the hardware profile.
func (c *coordinator) prepareAuto() (err error) {
	s := c.spec
	s.Free, s.Unset = autoplan.Free(s.Config, c.sources), autoplan.Unset(s.Config, c.sources)
	s.Advise = c.options.Ray == nil // submit and deploy warn on the client
	c.configFile = autoplan.CommentOut(c.configFile, s.Free)
	s.Hardware, err = autoplan.Profile(s.Config.Scaling)
	return err
}

// chooseSettings fills in the free settings of work and r.place. Rank 0 chooses for all
// ranks, within the memory of the smallest.
func (r *rank) chooseSettings(ctx context.Context, work *train.Work) error {
	if r.place.Sharding.Overlap == "auto" {
		r.place.Sharding.Overlap = "full" // unless the search finds memory short
	}
	memory, err := r.smallestMemory()
	if err != nil {
		return err
	}
	var auto *record.Auto
	if r.start.Rank == 0 {
		if auto, err = r.solve(ctx, *work, memory); err != nil {
			return r.inputError(err)
		}
	}
	all, err := allGather(r, "settings", auto)
	if err != nil || all[0] == nil {
		return err
	}
	cfg, err := autoplan.Apply(*r.cfg, all[0].Settings)
	r.rec.Auto, work.Train = all[0], cfg.Train
	if cfg.Scaling.Workers > 1 {
		r.place.Sharding = cfg.Scaling.Layout()
	}
	return err
}

func (r *rank) smallestMemory() (autoplan.Memory, error) {
	size, ranks := r.backend.Device.Info().Memory, int64(r.place.HostRanks)
	m := autoplan.Memory{Host: size / ranks, HostOverhead: r.choice.HostOverhead(r.cfg.Scaling)}
	if limits := r.place.Apart; limits != nil {
		m.GPU, m.GPUOverhead, m.Host = size, limits.Besides, limits.Host/ranks
		// Use beyond this rank's overhead belongs to other processes.
		if room, ok := r.gpuRoom(); ok {
			m.GPU = min(size, room.Unused+limits.Besides)
		}
	}
	all, err := allGather(r, "memory", [2]int64{m.GPU, m.Host})
	minKnown := func(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }
	for _, peer := range all {
		m.GPU, m.Host = minKnown(m.GPU, peer[0]), minKnown(m.Host, peer[1])
	}
	return m, err
}

// solve makes and prints the choice. It returns nil if the configuration stays as it is.
func (r *rank) solve(ctx context.Context, work train.Work, memory autoplan.Memory) (*record.Auto, error) {
	name, err := fetch.Model(ctx, work.Model, work.Data.CacheDir, hub.Options{Revision: work.Revision, Log: r.logf})
	if err != nil {
		return nil, err
	}
	src, err := model.Resolve(hfcache.AtRevision(name, work.Revision))
	if err != nil {
		return nil, err
	}
	var saved *record.Auto
	if r.spec.Resume != nil {
		saved = r.spec.Resume.Auto
	}
	problem := autoplan.Problem{Config: *r.cfg, Free: r.spec.Free, Model: src.Config, Hardware: r.hardwareProfile(), Memory: memory}
	defer debug.FreeOSMemory() // steps allocate nothing, so the search's garbage would stay resident
	// A resumed run cannot change its precision, and a restarted one has already warned.
	if r.spec.Advise && r.spec.Resume == nil && r.start.Attempt == 0 {
		r.slowPlan = problem.SpeedWarning(r.spec.Unset)
	}
	if !r.spec.Free.Has(predict.Strategy) && r.choice.GPUs == nil && r.start.World == 1 {
		return nil, nil
	}
	auto, err := problem.Solve(saved)
	if err != nil {
		return nil, err
	}
	changes, choice := autoplan.Format(auto.Settings), autoplan.Describe(auto.Settings, r.spec.Free)
	switch fixed := !r.spec.Free.Has(predict.Strategy); {
	case fixed && changes == "":
		return nil, nil
	case fixed:
		r.printf("chosen for the available memory: %s\n", changes)
	case auto.FromCheckpoint:
		r.printf("strategy: auto keeps the checkpoint's %s\n", choice)
	default:
		r.printf("strategy: auto chose %s, using the hardware profile %s\n", choice, auto.Hardware)
	}
	return auto, nil
}

// hardwareProfile returns scaling.hardware if it is for this kind of device, so that a
// cluster's configuration also runs on a laptop.
func (r *rank) hardwareProfile() hardware.Profile {
	detected := hardware.ForCPU()
	if r.choice.GPUs != nil {
		detected = hardware.ForGPU(r.backend.Device.Info().Name)
	}
	named := cmp.Or(r.spec.Hardware, &detected)
	if named.Device != detected.Device {
		r.printf("ignoring scaling.hardware: %s is a %s profile, but this run uses %s\n", named.Name, named.Device, r.choice.Kind)
		return detected
	}
	return *named
}
