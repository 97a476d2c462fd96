package fsdp

import "github.com/gofsdp/gofsdp/model"

// These helpers let tests read and modify an engine's memory directly. They need a device whose
// memory the host can address.

// own returns this rank's shard of a parameter's master weights, and the index of its first
// element.
func (e *Engine) own(param string) (weights []float32, first int) {
	first, n := e.Owned(param)
	if n == 0 {
		return nil, 0
	}
	return e.at(e.owned(MasterWeights, param, first, n)).F32(), first
}

// param returns a parameter's master weights, which must not be sharded.
func (e *Engine) param(name string) []float32 {
	w, _ := e.own(name)
	if len(w) != e.Plan.slot(name).Len() {
		panic("fsdp: no rank holds all of " + name)
	}
	return w
}

// grad returns a parameter's gradient, which must not be sharded.
func (e *Engine) grad(name string) []float32 {
	s := e.Plan.slot(name)
	return e.at(e.Plan.gradient(s.Unit, extent{s.Off, s.Off + s.Len()})).F32()
}

// fresh initializes this rank's weights from seed.
func fresh(e *Engine, seed uint64) error {
	var w []float32
	params := e.Plan.Model.Params()
	if e.Plan.Adapter != nil {
		for _, p := range e.Plan.Trainable() {
			p.Init = model.Normal // with a zero B, A would have no gradient
			params = append(params, p)
		}
	}
	for _, p := range params {
		first, n := e.Owned(p.Name)
		w = append(w[:0], make([]float32, n)...)
		e.Plan.Model.InitParam(w, p, seed, first)
		if err := e.WriteOwned(p.Name, first, w); err != nil {
			return err
		}
	}
	return e.Refresh()
}

// ownedBy returns a copy of this rank's shard of each parameter.
func ownedBy(e *Engine) (map[string]paramShard, error) {
	all := map[string]paramShard{}
	for _, p := range e.Plan.Trainable() {
		first, n := e.Owned(p.Name)
		w := make([]float32, n)
		if err := e.ReadOwned(p.Name, first, w); err != nil {
			return nil, err
		}
		all[p.Name] = paramShard{first, w}
	}
	return all, nil
}
