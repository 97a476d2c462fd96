package autoplan

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
)

const (
	// minSpeedup is the predicted gain that deserves a warning.
	minSpeedup = 1.25
	// minKeyGain is what a key must contribute to be named in it.
	minKeyGain = 1.02
	// minCPUSaving is in seconds per step. Below it, CPU steps are dominated by
	// overheads that the prediction omits.
	minCPUSaving = 0.01
)

// change is a way to speed a run up. The zero value leaves every key that the
// configuration fixes to the search.
type change struct{ key, value string }

var bf16Reductions = change{ReduceKey, "bf16"}

// changes lists those that apply. Lower precision is proposed only on GPUs, like auto.
func (p Problem) changes(unset predict.Setting) (list []change) {
	sharding, gpu := p.Config.Scaling.Sharding, p.Hardware.Device == hardware.CUDA
	add := func(applies bool, c change) {
		if applies {
			list = append(list, c)
		}
	}
	add(gpu && p.Config.Train.Precision != "bf16", change{PrecisionKey, "bf16"})
	add(gpu && p.Config.Scaling.Workers > 1 && sharding.ReduceDType != "bf16", bf16Reductions)
	add(sharding.Strategy != fsdp.AutoStrategy, change{keys[0].path, fsdp.AutoStrategy})
	add(slices.ContainsFunc(keys, func(k key) bool { return !unset.Has(k.setting) }), change{})
	return list
}

// alternative is a configuration after some changes.
type alternative struct {
	changes []change
	step    float64  // predicted seconds; infinite if it is invalid or does not fit
	set     []string // KEY=VALUE
}

// fastestStep searches without regard to tasks and samples, so only GRPO's generation counts.
func (p Problem) fastestStep(unset predict.Setting) (predict.Candidate, error) {
	p.Free = searched(p.Config, unset)
	if !p.Config.Train.Generates() {
		p.Free, p.Volume = p.Free&^predict.GatherOnce, nil
	}
	return p.best()
}

func (p Problem) try(changes []change, unset predict.Setting) alternative {
	a := alternative{changes: changes, step: math.Inf(1)}
	cfg, initial := p.Config, defaults()
	b := config.Bind(&p.Config)
	p.Config = cfg
	var released []key
	for _, c := range changes {
		if c != (change{}) {
			a.set = append(a.set, c.key+"="+c.value)
			b.Set(c.key + "=" + c.value)
			continue
		}
		for _, k := range keys {
			if !unset.Has(k.setting) {
				released, unset = append(released, k), unset|k.setting
				b.Set(k.path + "=" + k.in(initial))
			}
		}
	}
	best, err := p.fastestStep(unset)
	if err != nil || !best.Fits {
		return a
	}
	a.step = best.Prediction.Step
	for _, k := range released {
		if value := fmt.Sprint(k.value(&best.Plan.Options)); value != k.in(cfg.Tree()) {
			a.set = append(a.set, k.path+"="+value)
		}
	}
	return a
}

// SpeedWarning names the keys to set if another plan that fits is predicted to be at
// least 1.25 times as fast. Otherwise, or if the run itself does not fit, it returns "".
// p.Config has been through Resolve, and unset is the result of Unset.
func (p Problem) SpeedWarning(unset predict.Setting) string {
	if len(p.changes(unset)) == 0 {
		return ""
	}
	current, err := p.fastestStep(unset)
	if err != nil {
		return ""
	}
	return p.SpeedWarningFor(current, unset)
}

// Warnings joins GatherWarning and SpeedWarning, for a caller that has no plan.
func (p Problem) Warnings(unset predict.Setting) string {
	if !p.Config.Train.Generates() {
		return p.SpeedWarning(unset)
	}
	current, err := p.fastestStep(unset)
	if err != nil || !current.Fits {
		return ""
	}
	return strings.Trim(p.GatherWarning(current.Plan)+"\n"+p.SpeedWarningFor(current, unset), "\n")
}

// SpeedWarningFor is SpeedWarning for a caller that has already searched for the run's plan.
func (p Problem) SpeedWarningFor(current predict.Candidate, unset predict.Setting) string {
	changes, now := p.changes(unset), current.Prediction.Step
	if len(changes) == 0 || !current.Fits {
		return ""
	}
	// Its step may be slower on purpose, or faster by kept activations, which the alternatives lack.
	if current.CountsGeneration() || current.Plan.Images.KeepBytes > 0 {
		return p.SpeedWarning(unset)
	}
	// If only the reductions' type can change, the current plan with that type stands in for
	// a second search, which could only be faster.
	if slices.Equal(changes, []change{bf16Reductions}) {
		var err error
		if p.Config, err = Apply(p.Config, Settings(current.Plan.Options, unset)); err != nil {
			return ""
		}
		unset = 0
	}
	without := func(a alternative, c change) alternative {
		return p.try(slices.DeleteFunc(slices.Clone(a.changes), func(other change) bool { return other == c }), unset)
	}
	best := p.try(changes, unset)
	if !p.isClearGain(now, best.step) {
		return ""
	}
	limit := best.step * minKeyGain
	for _, c := range slices.Backward(best.changes) {
		if len(best.changes) == 1 {
			break // without it, this is the current plan
		}
		if fewer := without(best, c); fewer.step <= limit && p.isClearGain(now, fewer.step) {
			best = fewer
		}
	}
	return fmt.Sprintf("another plan is predicted to be %.2f times as fast on the hardware profile %s (%s per step instead of %s): --set %s selects it",
		now/best.step, p.Hardware.Name, predict.FormatSeconds(best.step), predict.FormatSeconds(now), strings.Join(best.set, " --set "))
}

// isClearGain reports whether shortening a step from now to then seconds deserves a warning.
func (p Problem) isClearGain(now, then float64) bool {
	return then*minSpeedup <= now && (p.Hardware.Device == hardware.CUDA || now-then >= minCPUSaving)
}

// UnusedWarning names a setting that has no effect in the plan, or returns "".
func UnusedWarning(p *fsdp.Plan) string {
	if p.SpreadBlocks && !predict.CanSpread(&p.Options) {
		return placementKey + ": spread has no effect, because the run is not a pipeline of a frozen hybrid model; remove the key"
	}
	if p.KeepAttention == 0 || p.RecomputeBlocks > 0 || p.Recompute == fsdp.RecomputeBlock {
		return ""
	}
	return "train.keep_attention_blocks has no effect, because no block is recomputed whole:\n  - set train.recompute: block\n  - or remove the key"
}
