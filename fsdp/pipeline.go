package fsdp

import (
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// The Pipeline strategy arranges the ranks of the Within axis in a ring of stages. A block, with its
// gradient and optimizer state, is stored only on one stage; see pipeline_placement.go. Plan.rows describes the
// rest: the adapters, which stay data-parallel, or else the tables of pipeline_tables.go.
//
// This file has the units' storage; pipeline_schedule.go has the programs.

// usesRing reports whether the plan is a Pipeline of several stages. On one rank, all strategies
// have the same plan.
func (o *Options) usesRing() bool { return o.Strategy == Pipeline && o.stages() > 1 }

// stages returns the number of ranks in the ring.
func (o *Options) stages() int { return o.Mesh.Along(Within) }

// stage returns this rank's position in the ring.
func (o *Options) stage() int { return o.Mesh.At(o.Rank, Within) }

// isRemote reports whether another stage owns a unit.
func (p *Plan) isRemote(unit int) bool {
	u := &p.Units[unit]
	return u.kind == stageBlock && u.owner != p.stage()
}

// CheckPipeline returns an error if the strategy is Pipeline and the other options rule that out. The
// error starts with the key at fault, relative to Sharding. Without a Model, it skips the checks that
// depend on the model or the adapter.
func (o *Options) CheckPipeline() error {
	const conflict = "cannot be combined with strategy: pipeline"
	switch layers := o.Model.Layers; {
	case o.Strategy != Pipeline:
	case formatBits[o.Compress.Weights] > 0:
		return errors.New("compress.weights: " + conflict + ", which sends no block's weights; set it to none, or the strategy to auto")
	case formatBits[o.Compress.Gradients] > 0:
		return errors.New("compress.gradients: " + conflict + ", which sends no block's gradients; set it to none, or the strategy to auto")
	case o.Offload.parameters():
		return fmt.Errorf("offload: %s %s, which keeps the compute weights on the device; set it to none or optimizer, or the strategy to auto", o.Offload, conflict)
	case o.KeepStepWeights:
		return errors.New("keep_gathered: " + conflict + ", which gathers no blocks; set it to false, or the strategy to auto")
	case o.OffloadActivations:
		return errors.New("strategy: pipeline cannot be combined with train.offload_activations; set that to false, or the strategy to auto")
	case o.stages() == 1 && o.Mesh.Size() > 1:
		return fmt.Errorf("mesh: %v gives strategy: pipeline only one stage, because the second number counts the stages; set it to 1x%d", o.Mesh, o.Mesh.Size())
	case layers == 0:
	case layers < o.stages():
		return fmt.Errorf("strategy: pipeline needs a block for each of its %d stages, but the model has %d; use fewer ranks, or the strategy auto", o.stages(), layers)
	case o.SpreadBlocks && o.usesRing() && o.TrainsDecoder():
		return errors.New("block_placement: spread needs a frozen base; set it to auto, or set train.lora.rank")
	case o.splitsTables() && o.Adapter != nil && len(o.Adapter.EmbedRows)+len(o.Adapter.HeadRows) > 0:
		return errors.New("strategy: pipeline cannot train one table in full and token rows of the other; list both embed_tokens and lm_head in train.unfreeze, or choose another strategy")
	case o.Mesh.Along(Across) > 1 && o.Adapter != nil && o.TrainsDecoder():
		return fmt.Errorf("mesh: %v %s and train.unfreeze, because the gradients would cross nodes; set it to 1x%d, or the strategy to auto", o.Mesh, conflict, o.Mesh.Size())
	case o.Mesh.Along(Across) > 1 && o.TrainsDecoder():
		return fmt.Errorf("mesh: %v %s without LoRA, because the blocks' gradients would cross nodes; set it to 1x%d, or the strategy to auto", o.Mesh, conflict, o.Mesh.Size())
	}
	return nil
}

// remoteUnit is the unitState of a block that another stage owns. This rank stores none of it.
type remoteUnit struct{}

func (remoteUnit) shards(*Plan) []device.Tensor                 { return nil }
func (remoteUnit) inPlace(*Plan) bool                           { return true }
func (remoteUnit) gather(*builder)                              {}
func (remoteUnit) locate(Slot, []device.Tensor) []device.Tensor { return nil }
func (remoteUnit) owned(*Plan, Slot) (first, n int)             { return 0, 0 }
func (remoteUnit) forwardAccess(*Plan) (reads, mayWrite []span) { return nil, nil }

func (remoteUnit) weight(_ *builder, s Slot) device.Tensor {
	panic("fsdp: " + s.Name + " belongs to another stage")
}

func (u remoteUnit) grad(b *builder, s Slot) (device.Tensor, bool) { return u.weight(b, s), false }

// broadcastCut labels the steps of broadcastMaster.
const broadcastCut = "broadcast"

// broadcastMaster emits the copy of one stage's master weights of the current unit to dst on every stage.
func (b *builder) broadcastMaster(dst device.Tensor, stage int) {
	p, n := b.plan, int(dst.Len)
	if stage != p.stage() {
		b.Emit(broadcastCut, &device.Fill{Dst: dst, N: n}) // the verifier takes Data to be read on every rank
	} else {
		b.Emit(broadcastCut, &device.Copy{Src: p.trainedUnit(b.unit).state(p, MasterWeights), Dst: dst, N: n})
	}
	op := &collective.Broadcast{Data: dst, Root: stage, Name: b.name("weights")}
	b.step(Step{Op: op, Unit: b.unit, Cut: broadcastCut, Axis: Within, unused: []string{"Data"}})
}

// remoteAdapters returns the slots of the adapters of other stages' blocks, in the order of their offsets.
func (p *Plan) remoteAdapters() (slots []Slot) {
	modules, _ := p.adapterModules()
	for _, m := range modules {
		if p.isRemote(1 + m.Layer()) {
			slots = append(slots, p.slot(m.A()), p.slot(m.B()))
		}
	}
	slices.SortFunc(slots, func(a, b Slot) int { return a.Off - b.Off })
	return slots
}
