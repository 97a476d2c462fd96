package fsdp

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
)

// With Options.Adapter the model's units are frozen (see unit_frozen.go) except for Options.Parts, and one more unit
// holds the decoder's adapters. Plan.rows then describes that unit: it is small, so every
// rank keeps its compute weights and reduces its gradient once per step.

// Trainable returns the parameters that have gradients and optimizer state: the adapter's
// tensors, and then those of the decoder and the vision encoder for which Trains holds.
func (o *Options) Trainable() []model.Param {
	var params []model.Param
	if o.Adapter != nil {
		params = o.adapterParams(o.Adapter)
	}
	for _, p := range o.Model.Params() {
		if o.Trains(p.Name) || !o.freezesDecoder() {
			params = append(params, p)
		}
	}
	for _, u := range o.trainedTowerUnits() {
		params = append(params, u.Params...)
	}
	return params
}

// adapterModules returns the adapter's modules, if any, by the part of the model that they adapt.
func (o *Options) adapterModules() (decoder, tower []model.AdapterModule) {
	if o.Adapter == nil {
		return nil, nil
	}
	modules := o.Adapter.Modules
	if i := slices.IndexFunc(modules, model.AdapterModule.InTower); i >= 0 {
		return modules[:i], modules[i:]
	}
	return modules, nil
}

func (o *Options) adapterParams(spec *model.AdapterSpec) (params []model.Param) {
	for _, t := range spec.Tensors(o.Model.Hidden) {
		params = append(params, model.Param{Name: t.Name, Shape: []int{t.Rows, t.Cols}, Decay: true, Init: model.Zero})
	}
	return params
}

// checkAdapter validates the adapter's modules and token rows against the model.
func (o *Options) checkAdapter() error {
	a := o.Adapter
	if a == nil {
		return nil
	}
	var errs []error
	bad := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("fsdp: the adapter "+format, args...))
	}
	if len(a.Modules)+len(a.EmbedRows)+len(a.HeadRows) == 0 && o.Parts == nil {
		bad("has no tensors")
	}
	linears := map[string]model.Linear{}
	for layer := range o.Model.Layers {
		for _, l := range o.Model.Linears(layer) {
			linears[l.Name] = l
		}
	}
	modules, ofTower := o.adapterModules()
	if slices.ContainsFunc(ofTower, func(m model.AdapterModule) bool { return !m.InTower() }) {
		bad("has modules of the decoder after those of the vision encoder")
	}
	if o.hasImages() && len(ofTower) > 0 { // a plan without images holds them, but does not use them
		modules = a.Modules
		for _, l := range vision.Linears(o.Images.Vision, o.Model.Hidden) {
			linears[l.Name] = l
		}
	}
	for _, m := range modules {
		if l, ok := linears[m.Name]; !ok || l.In != m.In || l.Out != m.Out || l.Experts != m.Experts {
			bad("repeats %s, or the model has no such %d x %d projection", m.Name, m.Out, m.In)
		}
		delete(linears, m.Name)
		if m.Rank < 1 {
			bad("of %s has rank %d", m.Name, m.Rank)
		}
	}
	for _, tokens := range [][]int32{a.EmbedRows, a.HeadRows} {
		sorted := slices.Sorted(slices.Values(tokens))
		for i, id := range sorted {
			if id < 0 || int(id) >= o.Model.Vocab || i > 0 && id == sorted[i-1] {
				bad("repeats token %d, or it is outside the vocabulary of %d", id, o.Model.Vocab)
			}
		}
	}
	if o.Model.Tied && len(a.HeadRows) > 0 {
		bad("has separate LM head rows, but the model's head is tied to its embedding")
	}
	_, headTokens := o.tokenRows(o.Model.HeadName())
	if o.Train && len(headTokens) > 0 && int64(o.headRows())*int64(o.Model.Vocab) > math.MaxInt32 {
		bad("trains token rows, which needs head_rows of at most %d", math.MaxInt32/o.Model.Vocab)
	}
	return errors.Join(errs...)
}

// addAdapter appends the adapter's unit.
func (p *Plan) addAdapter() {
	p.rows = p.onMesh(strategies[ShardOptimizer])
	if params := p.adapterLayout(); len(params) > 0 { // an adapter may have only the tower's modules
		p.adapterUnit = len(p.Units)
		p.addUnit(model.Unit{Name: "adapter", Params: params}, dataParallel, p.rows)
	}
	p.adapters = &model.AdapterOperands{Modules: map[string]model.AdapterModule{}, Join: p.joinsAdapters(), KeepLowRank: p.keepsLowRank()}
	for _, m := range p.Adapter.Modules {
		p.adapters.Modules[m.Name] = m
	}
	if name, tokens := p.tokenRows(p.Model.HeadName()); p.Train && len(tokens) > 0 {
		p.adapters.Head = name
		p.adapters.Columns = p.indexTable("trained logit indices", p.headRows()*len(tokens), func(i int) int {
			return i/len(tokens)*p.Model.Vocab + int(tokens[i%len(tokens)])
		})
	}
	p.addUnitStates(p.Offload.onlyOptimizer())
}

// Adapters implements model.Emitter.
func (b *builder) Adapters() *model.AdapterOperands { return b.plan.adapters }

// joinsAdapters reports whether adapters with the same input share GEMMs. That saves memory traffic, which
// bounds them on GPUs. CPUs keep them apart, because their skinny kernels take ranks of at most 32.
func (o *Options) joinsAdapters() bool { return o.GPU && o.Adapter != nil }

// keepsLowRank reports whether recomputed blocks keep the adapters' low-rank activations, which saves a pass over
// each input for a rank's elements per row. A plan that recomputes every block has no memory to spare.
func (o *Options) keepsLowRank() bool {
	return o.joinsAdapters() && 0 < o.RecomputeBlocks && o.RecomputeBlocks < o.Model.Layers-o.firstTrainedBlock()
}

// Transposition implements model.Emitter.
func (b *builder) Transposition(rows, columns int) device.Tensor {
	return b.plan.transposition(rows, columns)
}

// adapterLayout returns the decoder's trainable parameters in the order of their unit. For joining, each block's
// A matrices precede its B matrices. Files and checkpoints address tensors by name, and do not depend on it.
func (o *Options) adapterLayout() []model.Param {
	modules, _ := o.adapterModules()
	params := o.adapterParams(&model.AdapterSpec{Modules: modules, EmbedRows: o.Adapter.EmbedRows, HeadRows: o.Adapter.HeadRows})
	if !o.joinsAdapters() {
		return params
	}
	var ordered, bs []model.Param
	for i, m := range modules {
		ordered = append(ordered, params[2*i])
		bs = append(bs, params[2*i+1])
		if i+1 == len(modules) || modules[i+1].Layer() != m.Layer() {
			ordered = append(ordered, bs...)
			bs = bs[:0]
		}
	}
	return append(ordered, params[len(ordered):]...) // the token rows
}

// joinedGradients returns, for the verifier, the runs of adjacent A gradients, which one GEMM may write together.
func (p *Plan) joinedGradients() (runs []span) {
	if !p.joinsAdapters() {
		return nil
	}
	modules, _ := p.adapterModules()
	for _, m := range modules {
		if p.isRemote(1 + m.Layer()) {
			continue
		}
		s := p.slot(m.A())
		next := p.span(p.gradient(s.Unit, extent{s.Off, s.Off + s.Len()}))
		if last := len(runs) - 1; last >= 0 && runs[last].to == next.from {
			runs[last].to = next.to
		} else {
			runs = append(runs, next)
		}
	}
	return runs
}

// tokenRows returns the name and token ids of the trained rows that replace rows of table, which
// is the embedding or the LM head. For any other parameter it returns no tokens.
func (o *Options) tokenRows(table string) (name string, tokens []int32) {
	switch {
	case o.Adapter == nil:
	case table == model.EmbedName:
		return model.EmbedRowsName, o.Adapter.EmbedRows
	case table == o.Model.HeadName():
		return model.HeadRowsName, o.Adapter.HeadRows
	}
	return "", nil
}

// replaceTokenRows copies the trained token rows over the current unit's embedding or
// head, one copy per run of consecutive tokens.
func (b *builder) replaceTokenRows() {
	table, width := b.plan.Units[b.unit].Slots[0].Name, int64(b.plan.Model.Hidden)
	name, tokens := b.plan.tokenRows(table)
	for first, end := 0, 1; first < len(tokens); end++ {
		if end < len(tokens) && tokens[end] == tokens[end-1]+1 {
			continue
		}
		n := int64(end-first) * width
		b.Emit("token rows", &device.Copy{
			Src: b.Weight(name).Slice(int64(first)*width, n), Dst: b.Weight(table).Slice(int64(tokens[first])*width, n), N: int(n),
		})
		first = end
	}
}

// feedTokenRows records which rows of a batch hold a trained token (model.AdapterOperands.Lookups and Slots).
func (e *Engine) feedTokenRows(ids []int32) {
	a := e.Plan.adapters
	if a == nil || a.Lookups.Absent() {
		return
	}
	lookups, slots := e.mail(a.Lookups).I32(), e.mail(a.Slots).I32()
	for row, id := range ids {
		lookups[row], slots[row] = int32(len(ids)), 0
		if j := slices.Index(e.Plan.Adapter.EmbedRows, id); j >= 0 {
			lookups[row], slots[row] = int32(row), int32(j)
		}
	}
}
