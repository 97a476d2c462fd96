// Package autoplan implements strategy: auto. It turns a configuration into a
// predict.Search, and the result back into configuration values. It probes no hardware:
// callers supply the profile and the memory.
package autoplan

import (
	"cmp"
	"fmt"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/record"
)

// Memory is what one rank has and what it needs beyond its plan, in bytes. A size of 0
// is unknown, and limits nothing.
type Memory struct {
	GPU, GPUOverhead   int64
	Host, HostOverhead int64
	// FlatGPUOverhead replaces GPUOverhead on a mesh of one row, which has fewer communicators.
	FlatGPUOverhead int64
}

// GPUOverheadOn returns the GPU memory that a rank of the mesh needs beyond its plan.
func (m Memory) GPUOverheadOn(mesh fsdp.Mesh) int64 {
	if mesh.Along(fsdp.Across) == 1 {
		return cmp.Or(m.FlatGPUOverhead, m.GPUOverhead)
	}
	return m.GPUOverhead
}

// Problem is a run whose free settings are to be chosen.
type Problem struct {
	Config   config.Config
	Free     predict.Setting
	Model    model.Config
	Hardware hardware.Profile
	Memory   Memory
}

// Profile loads the profile that scaling.hardware names. It returns nil if there is none.
func Profile(s config.Scaling) (*hardware.Profile, error) {
	if s.Hardware == "" {
		return nil, nil
	}
	p, err := hardware.Load(s.Hardware)
	if err != nil {
		return nil, fmt.Errorf("scaling.hardware: %w", err)
	}
	return &p, nil
}

func options(cfg config.Config, shape model.Config) (fsdp.Options, error) {
	o, err := cfg.Train.OptionsOver(cfg.Scaling.Workers, 0, cfg.Scaling.Layout(), shape, cfg.Data.SequenceLength)
	o.SharePrefixes = o.SharePrefixes || cfg.Data.SharePrefixes
	if cfg.Scaling.Workers == 1 { // a single rank runs without prefetch, even if it offloads
		o.Prefetch = 0
	}
	return o, err
}

// SmallestPlan returns the plan that decides whether a run can fit at all: with
// strategy: auto, the smallest one that it need not offload for.
func SmallestPlan(cfg config.Config, free predict.Setting, shape model.Config) (*fsdp.Plan, error) {
	o, err := options(cfg, shape)
	if err != nil {
		return nil, err
	}
	var smallest *fsdp.Plan
	for _, o := range free.Smallest(o) {
		p, err := fsdp.NewPlan(o)
		if err != nil {
			return nil, err
		}
		if smallest == nil || p.Bytes() < smallest.Bytes() {
			smallest = p
		}
	}
	return smallest, nil
}

// SmallestPlanWithin is SmallestPlan, with the least offloading that brings it within
// gpuBytes if a search may add that. If none does, it returns the plan that comes closest.
func SmallestPlanWithin(cfg config.Config, free predict.Setting, shape model.Config, gpuBytes int64) (*fsdp.Plan, error) {
	onGPU := func(p *fsdp.Plan) int64 {
		bytes, _ := p.Apart()
		return bytes
	}
	smallest, err := SmallestPlan(cfg, free, shape)
	if err != nil || !free.Has(predict.Offload) || gpuBytes <= 0 {
		return smallest, err
	}
	for _, offload := range []fsdp.Offload{fsdp.OffloadOptimizer, fsdp.OffloadAll} {
		o := smallest.Options
		if o.Offload = offload; onGPU(smallest) <= gpuBytes || o.CheckCompression() != nil {
			break
		}
		cfg.Scaling.Sharding.Offload = string(offload)
		p, err := SmallestPlan(cfg, free, shape)
		if err != nil {
			return nil, err
		}
		if onGPU(p) < onGPU(smallest) {
			smallest = p
		}
	}
	return smallest, nil
}

// OffloadReserve returns the RAM that a rank must have beyond its needs for a search of
// cfg to choose the plan. It is 0 unless the search would have to add the plan's offloading.
func OffloadReserve(cfg config.Config, plan *fsdp.Plan) int64 {
	if string(plan.Offload) == cfg.Scaling.Sharding.Offload {
		return 0
	}
	_, host := plan.Apart()
	return predict.HostMemoryToOffload(plan) - host
}

// Search returns the search over the problem's free settings.
func (p Problem) Search() (predict.Search, error) {
	s := p.Config.Scaling
	base, err := options(p.Config, p.Model)
	if s.Workers == 1 {
		p.Free &^= predict.Schedule
	}
	if p.Memory.GPU == 0 && p.Memory.Host == 0 { // nothing would stop these from growing
		p.Free &^= predict.MicroBatch | predict.HeadRows | predict.GatherOnce
	}
	search := predict.Search{Base: base, Free: p.Free, Hardware: p.Hardware, RanksPerNode: s.Workers / s.Nodes, Fill: p.fill}
	if host := cmp.Or(p.Memory.Host, p.Hardware.HostMemory/int64(search.RanksPerNode)); host > 0 {
		search.HostMemory = max(host-p.Memory.HostOverhead, 1)
	}
	return search, err
}

func (p Problem) fill(plan *fsdp.Plan) float64 {
	share := func(need, size int64) float64 {
		if size == 0 {
			return 0
		}
		return float64(need) / float64(size)
	}
	m := p.Memory
	if p.Hardware.Device == hardware.CPU {
		return share(plan.Bytes()+m.HostOverhead, m.Host)
	}
	gpu, host := plan.Apart()
	return max(share(gpu+m.GPUOverheadOn(plan.Mesh), m.GPU), share(host+m.HostOverhead, m.Host))
}

func (p Problem) best() (predict.Candidate, error) {
	search, err := p.Search()
	if err != nil {
		return predict.Candidate{}, err
	}
	return search.Best()
}

// Solve chooses the free settings, or the smallest ones if nothing fits. saved is the
// choice in the checkpoint being resumed, or nil. It is kept on the same mesh if it
// still fits, because other settings would change the summation order.
func (p Problem) Solve(saved *record.Auto) (_ *record.Auto, err error) {
	c, kept := p.keep(saved)
	if !kept {
		if c, err = p.best(); err != nil {
			return nil, err
		}
	}
	choice := &record.Auto{
		Mesh: c.Plan.Mesh.String(), Settings: Settings(c.Plan.Options, p.Free), FromCheckpoint: kept,
		Hardware: p.Hardware.Name, PredictedStepSeconds: c.Prediction.Step,
	}
	for _, r := range p.Hardware.Rates() {
		if !r.Measured {
			choice.AssumedRates = append(choice.AssumedRates, r.Key)
		}
	}
	return choice, nil
}

// keep evaluates a saved choice, and reports whether it still applies.
func (p Problem) keep(saved *record.Auto) (c predict.Candidate, ok bool) {
	if saved == nil {
		return c, false
	}
	settings := map[string]string{}
	for _, k := range keys {
		if !p.Free.Has(k.setting) {
			continue
		}
		if settings[k.path], ok = saved.Settings[k.path]; ok {
			continue
		}
		if k.setting != predict.Offload {
			return c, false
		}
		settings[k.path] = string(fsdp.OffloadNone) // earlier releases did not choose it
	}
	// CPU ranks have laid out their shared memory for the configured mesh.
	if mesh, ok := saved.Settings[meshKey]; ok && p.Free.Has(predict.Mesh) && p.Hardware.Device == hardware.CUDA {
		settings[meshKey] = mesh
	}
	var err error
	if p.Config, err = Apply(p.Config, settings); err != nil {
		return c, false
	}
	p.Free &= predict.GatherOnce // it changes no bits
	c, err = p.best()
	return c, err == nil && c.Fits && c.Plan.Mesh.String() == saved.Mesh
}
