package fsdp

import (
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// In a Pipeline, each rank batches and samples its own sequences, and a generation pass takes all
// ranks' rows around the ring like micro-batches. A sequence's caches are therefore spread over the
// stages: a block's owner keeps that block's cache for every home stage.

// decode emits a generation pass up to its logits.
func (r ringBuilder) decode(in model.DecodeInputs, logits device.Tensor) {
	p, rows := r.plan, int(in.IDs.Len)
	d := p.decoder(rows, 1)
	of := r.gatherInputs(in.IDs)
	deepstack := r.gatherDeepstack(in.Images)
	r.fuseNF4(rows)
	r.decodes = true
	x := r.forward([]device.Tensor{r.lookUp(d, in.IDs, in.Images)}, func(t task, x device.Tensor) device.Tensor {
		inputs := model.DecodeInputs{
			Pos: of(t.home, in.Pos), Cached: of(t.home, in.Cached), Slot: of(t.home, in.Slot), Pages: of(t.home, in.Pages),
			Draft: of(t.home, in.Draft), Cos: in.Cos, Sin: in.Sin,
		}
		if p.hasImages() {
			inputs.Pos = in.Pos
			inputs.Cos = of(t.home, in.Cos)
			inputs.Sin = of(t.home, in.Sin)
			inputs.Images = deepstack(t.home)
		}
		decoded := d.DecodeBlock(r, t.layer, inputs, p.gen.caches[t.home][t.layer], p.Decoding.CacheLen, model.Stream{Delta: x})
		x, _ = r.output(d, t.layer, decoded)
		return x
	})[0]
	r.enter(d.HeadUnit())
	if p.splitsTables() {
		r.splitLogits(x, in.Last, logits)
	} else {
		d.DecodeHead(r, in, model.Stream{Delta: x}, logits)
	}
}

// copyCachesOnAllStages is copyCaches for a ring. Only a prompt's home stage knows which prefix it
// shares, so the ranks exchange their lists, and each stage applies all of its ring's to its blocks.
func (e *Engine) copyCachesOnAllStages(own []cacheCopy) error {
	const fields = 3
	var encoded []float64
	for _, c := range own {
		encoded = append(encoded, float64(c.dst), float64(c.src), float64(c.rows))
	}
	lists, err := e.allGatherLists(encoded)
	if err != nil {
		return err
	}
	p := e.Plan
	for home, caches := range p.gen.caches {
		for x := lists[p.Rank-p.stage()+home]; len(x) > 0; x = x[fields:] {
			e.launchCacheCopy(caches, cacheCopy{int(x[0]), int(x[1]), int(x[2])})
		}
	}
	return nil
}

// allGatherLists returns every rank's short list. If all are empty, it takes one small all-reduce.
func (e *Engine) allGatherLists(own []float64) ([][]float64, error) {
	lengths := make([]float64, e.Plan.Mesh.Size())
	lengths[e.Plan.Rank] = float64(len(own))
	if err := e.Sum(lengths); err != nil {
		return nil, err
	}
	offsets := make([]int, len(lengths)+1)
	for rank, n := range lengths {
		offsets[rank+1] = offsets[rank] + int(n)
	}
	all, lists := make([]float64, offsets[len(lengths)]), make([][]float64, len(lengths))
	for rank := range lists {
		lists[rank] = all[offsets[rank]:offsets[rank+1]]
	}
	copy(lists[e.Plan.Rank], own)
	return lists, e.Sum(all)
}

// cacheLabels labels each cache with its home stage, so that verifyRoutes rejects a block that
// uses it for another stage's rows.
func (p *Plan) cacheLabels() map[device.Buf]routeLabel {
	labels := map[device.Buf]routeLabel{}
	for home, caches := range p.gen.caches {
		for _, c := range caches {
			for _, t := range []device.Tensor{c.K, c.V, c.Conv, c.State} {
				if !t.Absent() {
					labels[t.Buf] = routeLabel{home: home, stop: -1}
				}
			}
		}
	}
	return labels
}
