package preflight

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/model"
)

// suggestedRank is the rank of the adapters that a report suggests.
const suggestedRank = 16

// alternative is a kind of training that needs less memory than the configured one.
type alternative struct {
	Name   string   `json:"name"`     // LoRA, LoRA on an int8 base, or QLoRA
	Set    []string `json:"settings"` // arguments of --set
	Needed int64    `json:"memory_needed_bytes"`
	Fits   bool     `json:"fits"`
	// HostNeeded is the RAM that a node must have if strategy: auto has to offload, and otherwise 0.
	HostNeeded int64 `json:"offload_host_bytes,omitempty"`

	memory string // the need, with its scope
}

func (a alternative) String() string {
	memory := a.memory
	if a.HostNeeded > 0 {
		memory += fmt.Sprintf(" when offloading, which takes %s of RAM per node", text.Bytes(a.HostNeeded))
	}
	if !a.Fits {
		return fmt.Sprintf("%s would not fit either: at least %s", a.Name, memory)
	}
	return fmt.Sprintf("%s would fit, in %s: --set %s", a.Name, memory, strings.Join(a.Set, " --set "))
}

// findAlternatives tries LoRA, an int8 base and QLoRA for a run that does not fit, until one does
// without offloading. An int8 base is listed only if it fits. It returns the last one tried, with its assignments.
func (r *Report) findAlternatives() (other Report, set []string) {
	other = *r
	lora := &other.problem.Config.Train.LoRA
	if lora.Rank == 0 {
		lora.Rank, set = suggestedRank, []string{fmt.Sprint("train.lora.rank=", suggestedRank)}
		if other.problem.Config.Train.Vision.LR > 0 { // a rate for all weights would barely move adapters
			set = append(set, "train.vision.lr=0")
		}
		if r.tryAlternative(other, "LoRA", set) {
			return other, set
		}
	}
	if lora.Base != peft.NF4 && lora.Base != peft.Int8 {
		lora.Base = peft.Int8
		if r.tryAlternative(other, "LoRA on an int8 base", append(slices.Clip(set), "train.lora.base=int8")) {
			return other, set
		}
		r.alternatives = slices.DeleteFunc(r.alternatives, func(a alternative) bool {
			return !a.Fits && slices.Contains(a.Set, "train.lora.base=int8")
		})
	}
	if lora.Base != peft.NF4 {
		lora.Base = peft.NF4
		set = append(set, "train.lora.base=nf4")
		r.tryAlternative(other, "QLoRA", set)
	}
	return other, set
}

// tryAlternative plans other as it is configured and, if that is too large, with all that
// strategy: auto could change. It reports whether either fits without added offloading.
func (r *Report) tryAlternative(other Report, name string, set []string) bool {
	a := alternative{Name: name, Set: set}
	other.cfg, other.budgets = &other.problem.Config, append([]budget(nil), r.budgets...)
	plan := func() bool {
		p, err := &other.problem, error(nil)
		if other.plan, err = p.SmallestPlanWithin(p.Memory.GPU - p.Memory.GPUOverhead); err != nil || other.setNeeds() != nil {
			return false
		}
		memory := other.budgets[0]
		a.Needed = memory.need
		a.Fits = other.Err() == nil
		a.memory = text.Bytes(memory.need) + " " + memory.scope
		if reserve := autoplan.OffloadReserve(p.Config, other.plan); reserve > 0 {
			a.HostNeeded = other.hostBudget().need + int64(r.ranksPerNode())*reserve
			limit := cmp.Or(other.hostBudget().limit, p.Hardware.HostMemory)
			a.Fits = a.Fits && (limit == 0 || a.HostNeeded <= limit)
		}
		return true
	}
	if !plan() {
		return false
	}
	if !a.Fits && !r.auto() && r.open.Unset.Has(predict.MicroBatch|predict.Recompute|predict.Offload) {
		other.cfg.Scaling.Sharding.Strategy, other.problem.Free = "auto", r.open.Unset|predict.Strategy
		a.Set = append(set[:len(set):len(set)], "scaling.sharding.strategy=auto")
		plan()
	}
	r.alternatives = append(r.alternatives, a)
	return a.Fits && a.HostNeeded == 0
}

func (r *Report) trainable() int64 { return imagefeed.TrainableParams(r.plan.Options) }

// noteDownload states the space that the weights take on each node.
func (r *Report) noteDownload(src model.Source) {
	r.download = weightBytes(src)
	size := text.Bytes(r.download)
	if r.download >= 1e9 { // as the Hub and volumes state it
		size += fmt.Sprintf(" (%.3g GB)", float64(r.download)/1e9)
	}
	switch {
	case r.cfg.Train.Weights != "fresh" && (src.Revision != "" || store.IsURI(r.name) || store.IsURI(src.Name)):
		place := "Disk"
		if r.downloadsIntoMemory() {
			place = "RAM"
		}
		r.notes = append(r.notes, fmt.Sprintf("%s: each node downloads %s of weights.", place, size))
		return
	case src.Dir == "" && r.cfg.Train.LoRA.Rank > 0:
		r.notes = append(r.notes, fmt.Sprintf("Disk: for a pretrained model of this shape, each node downloads %s of weights.", size))
	}
	r.download = 0
}
