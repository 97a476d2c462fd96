package train

import (
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/decode"
)

// DeviceMemory has the limits of a device with its own memory, such as a GPU. Each rank has one such
// device, and all ranks of a machine share the host's memory.
type DeviceMemory struct {
	Overhead int64 // bytes of device memory that a rank uses outside its plan
	Process  int64 // bytes of host memory that its process uses outside its plan
	Host     int64 // bytes that the host has; 0 if unknown
	Ranks    int   // of the machine
	// Lacks says why the device cannot do an operation of a plan, nil where it can.
	Lacks func(device.Op) error
}

// Needs returns the bytes that a rank takes of its device's memory and of the
// host's.
func (m *DeviceMemory) Needs(p *fsdp.Plan) (own, host int64) {
	own, host = p.Apart()
	return own + m.Overhead, host + m.Process
}

// Supports returns an error where a device cannot do an operation of a plan: what
// Lacks says of it, without its place in the plan, which no user can change.
func (m *DeviceMemory) Supports(p *fsdp.Plan) error { return errors.Unwrap(p.Limits(m.Lacks)) }

// Check returns an error where a rank's device cannot run its plan, by its
// operations or by its memory, or where the host's memory does not hold what all
// ranks have there.
func (m *DeviceMemory) Check(p *fsdp.Plan, info device.Info) error {
	if err := m.Supports(p); err != nil {
		return err
	}
	need, host := m.Needs(p)
	if info.Memory > 0 && need > info.Memory {
		who, offload := "each rank", ", train.offload_activations or scaling.sharding.offload"
		if isPipeline(p) {
			who, offload = fmt.Sprintf("stage %d of the pipeline", p.Mesh.At(p.Rank, fsdp.Within)), " or scaling.sharding.offload=optimizer"
		}
		return fmt.Errorf("%s needs %s of GPU memory, including %s of overhead, but %s has %s: shard over more ranks, lower train.micro_batch or data.sequence_length, set train.recompute=block%s, or use a smaller model (gofsdp plan --verbose shows the breakdown)",
			who, text.Bytes(need), text.Bytes(m.Overhead), info.Name, text.Bytes(info.Memory), offload)
	}
	ranks := max(m.Ranks, 1)
	if all := int64(ranks) * host; m.Host > 0 && all > m.Host {
		fix := "offload less (scaling.sharding.offload, train.offload_activations) or use more nodes"
		if p.Reference && p.Adapter == nil {
			fix = "set train.grpo.beta to 0, which frees two copies of the weights, " + fix
		}
		return fmt.Errorf("%s on this machine %s %s of host memory, but it has %s: %s",
			text.Count(ranks, "rank"), map[bool]string{true: "needs", false: "need"}[ranks == 1], text.Bytes(all), text.Bytes(m.Host), fix)
	}
	return nil
}

// IsGPU reports whether a device is a GPU.
func IsGPU(info device.Info) bool { return info.Kind == "cuda" }

// PlanWithDrafts returns the plan of o with drafts and a GPU's wide prefill passes, or nil if drafts are off or do not fit.
func (env RankEnv) PlanWithDrafts(o fsdp.Options) (*fsdp.Plan, error) {
	if env.DraftsFit == nil {
		return nil, nil
	}
	if o.GPU {
		o.Decoding = o.Decoding.ForGPU()
	}
	fits := func(plan *fsdp.Plan) bool {
		return env.DraftsFit(plan) && (env.DeviceMemory == nil || env.DeviceMemory.Supports(plan) == nil)
	}
	if o.Strategy != fsdp.Pipeline {
		return decode.FitDrafts(o, fsdp.NewPlan, fits), nil
	}
	fullest := decode.FitDrafts(o, fsdp.FullestPlan, fits)
	if fullest == nil {
		return nil, nil
	}
	o.Decoding = fullest.Decoding
	return fsdp.NewPlan(o)
}

// NoteMissingDrafts logs a note if drafts are on, but the final plan had no memory for them.
func (env RankEnv) NoteMissingDrafts(plan *fsdp.Plan, log func(string, ...any)) {
	if env.DraftsFit != nil && decode.LacksDrafts(plan.Options) {
		log("note: %s", decode.DraftShortageNote)
	}
}

// WidenPrefill returns plan with a GPU's wide prefill passes, or plan itself if they do not fit.
// The stages of a pipeline differ in memory but must choose the same width, so the fullest decides.
func (env RankEnv) WidenPrefill(plan *fsdp.Plan, info device.Info) (*fsdp.Plan, error) {
	o := plan.Options
	if o.Decoding = o.Decoding.ForGPU(); !o.GPU || o.Decoding == plan.Decoding {
		return plan, nil
	}
	wide, err := fsdp.FullestPlan(o)
	if err != nil || env.CheckFit(wide, info) != nil {
		return plan, err
	}
	if isPipeline(plan) {
		return fsdp.NewPlan(o)
	}
	return wide, nil
}

// fullestOf returns the plan by which all ranks decide how to use spare memory.
func fullestOf(plan *fsdp.Plan) (*fsdp.Plan, error) {
	if plan.Mesh.Size() == 1 {
		return plan, nil
	}
	first := plan.Options
	first.Rank = 0
	return fsdp.FullestPlan(first)
}

// WidenForExperts is decode.WidenForExperts for this rank. A plan that trains gets only the rows that fit in the
// memory of its training activations, so that it stays as predicted.
func (env RankEnv) WidenForExperts(plan *fsdp.Plan) (*fsdp.Plan, error) {
	if !decode.HasExpertPrefill(plan.Options) {
		return plan, nil
	}
	fullest, err := fullestOf(plan)
	if err != nil {
		return nil, err
	}
	var spare int64
	if env.SpareBytes != nil && !plan.Train {
		spare = env.SpareBytes(fullest)
	}
	wide := decode.WidenForExperts(fullest, spare, fsdp.FullestPlan)
	if wide == fullest {
		return plan, nil
	} else if fullest == plan {
		return wide, nil
	}
	o := plan.Options
	o.Decoding = wide.Decoding
	return fsdp.NewPlan(o)
}

// keepImageActivations returns plan with the fullest rank's spare memory for a trained vision encoder's activations.
func (env RankEnv) keepImageActivations(plan *fsdp.Plan) (*fsdp.Plan, error) {
	if env.SpareBytes == nil || !plan.Images.Train {
		return plan, nil
	}
	o := plan.Options
	fullest, err := fullestOf(plan)
	if err != nil {
		return nil, err
	}
	o.Images.KeepBytes = env.SpareBytes(fullest)
	if o.Images.KeepBytes == 0 {
		return plan, nil
	}
	return fsdp.NewPlan(o)
}

// isPipeline reports whether ranks own different blocks.
func isPipeline(p *fsdp.Plan) bool { return p.Strategy == fsdp.Pipeline && p.Mesh.Size() > 1 }

// useSpareMemory returns plan with the drafts, wide prefill passes and kept activations for which the device has room.
func (env RankEnv) useSpareMemory(plan *fsdp.Plan, info device.Info, log func(string, ...any)) (*fsdp.Plan, error) {
	larger, err := env.PlanWithDrafts(plan.Options)
	if larger == nil && err == nil {
		larger, err = env.WidenPrefill(plan, info)
	}
	if err == nil {
		larger, err = env.WidenForExperts(larger)
	}
	if err == nil {
		larger, err = env.keepImageActivations(larger)
	}
	if err != nil {
		return nil, err
	}
	env.NoteMissingDrafts(larger, log)
	return larger, nil
}
