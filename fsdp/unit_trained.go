package fsdp

import "github.com/gofsdp/gofsdp/device"

// trainedUnit is the unitState of parameters that the optimizer updates.
type trainedUnit struct {
	Unit
	index int // in Plan.Units

	master, m, v              device.Buf    // placed as rows.end
	snapshot, computeSnapshot device.Buf    // like master, in host memory
	copies                    device.Buf    // the compute weights, placed as rows.params; 0 if the master weights compute
	gradient                  device.Buf    // placed as rows.between
	pending                   device.Tensor // the weight delta that Update leaves to the next program
	reference                 referenceBuffers
}

// addUnitStates adds the state of the units that have none yet. out is the offload setting of the trained ones.
func (p *Plan) addUnitStates(out Offload) {
	first := len(p.trained)
	for i := len(p.states); i < len(p.Units); i++ {
		if p.isRemote(i) {
			p.states = append(p.states, remoteUnit{})
			continue
		}
		if p.Units[i].frozen {
			p.states = append(p.states, p.freeze(p.Units[i]))
			continue
		}
		u := &trainedUnit{Unit: p.Units[i], index: i}
		computes := u.rows.params != u.rows.end || p.Type != device.F32 && (!u.isGathered() || p.Optimizer.Stochastic)
		// Where only one of two is offloaded, or what is gathered is smaller than the
		// master weights, they are two buffers.
		if out.optimizer() != out.parameters() || p.Type != device.F32 && out.parameters() {
			computes = true
		}
		u.master = p.offload(out.optimizer(), p.keep(u.Name+" weights", Parameters, device.F32, p.held(u.Len, u.rows.end).len()))
		if computes {
			u.copies = p.offload(out.parameters(), p.keep(u.Name+" compute weights", ComputeCopy, p.Type, p.held(u.Len, u.rows.params).len()))
		}
		p.states, p.trained = append(p.states, u), append(p.trained, u)
	}
	if !p.Train {
		return
	}
	for _, u := range p.trained[first:] {
		n := p.held(u.Len, u.rows.end).len()
		if bits := p.deltaBits(); bits > 0 && p.weightsAfterUpdate(u.index) != u.rows.params {
			u.pending = p.keep(u.Name+" pending delta", ComputeCopy, device.I32, device.QuantizedLen(n, bits))
		}
		u.gradient = p.keep(u.Name+" gradient", Gradients, device.F32, p.held(u.Len, u.rows.between).len()).Buf
		p.Buffers[u.gradient-1].Lasts = p.accumulates() || u.kind == towerUnit
		u.m = p.offload(out.optimizer(), p.keep(u.Name+" first moment", Moments, device.F32, n))
		u.v = p.offload(out.optimizer(), p.keep(u.Name+" second moment", Moments, device.F32, n))
		if p.Reference {
			u.addReference(p)
		}
		if p.Snapshot {
			u.snapshot = p.offload(true, p.keep(u.Name+" snapshot", Snapshots, device.F32, n))
		}
		if p.Snapshot && p.deltaBits() > 0 {
			u.computeSnapshot = p.offload(true, p.keep(u.Name+" compute snapshot", Snapshots, device.F32, n))
		}
	}
}

// state returns this rank's shard of any State but ComputeWeights.
func (u *trainedUnit) state(p *Plan, s State) device.Tensor {
	return p.flat([numStates]device.Buf{u.master, u.m, u.v, 0, u.snapshot, u.computeSnapshot}[s],
		device.F32, 0, p.held(u.Len, u.rows.end).len())
}

// shard returns this rank's shard of the compute weights.
func (u *trainedUnit) shard(p *Plan) device.Tensor {
	if u.copies == 0 {
		return u.state(p, MasterWeights)
	}
	return p.copied(u.index, p.held(u.Len, u.rows.params))
}

func (u *trainedUnit) shards(p *Plan) []device.Tensor { return []device.Tensor{u.shard(p)} }

func (u *trainedUnit) inPlace(p *Plan) bool { return !u.isGathered() && !p.offloaded(u.shard(p)) }

func (u *trainedUnit) gather(b *builder) {
	defer b.prefetching()()
	b.gatherStale()
	if p := b.plan; !u.inPlace(p) && b.weights[u.index] == nil {
		b.weights[u.index] = []device.Tensor{b.unshard(u.shard(p), p.Type, u.Len, u.rows.params)}
	}
}

func (u *trainedUnit) locate(s Slot, vectors []device.Tensor) []device.Tensor {
	if u.kind == splitTable {
		return vectors
	}
	return []device.Tensor{vectors[0].Slice(int64(s.Off), int64(s.Len()))}
}

func (u *trainedUnit) weight(b *builder, s Slot) device.Tensor {
	if u.inPlace(b.plan) { // it allocates nothing, unlike b.vectors
		return u.locate(s, []device.Tensor{u.shard(b.plan)})[0]
	}
	return u.locate(s, b.vectors(s))[0]
}

func (u *trainedUnit) grad(b *builder, s Slot) (device.Tensor, bool) {
	add := b.written[s.Name] || b.add && (u.kind == splitTable || !u.rows.between.has(sharded))
	b.written[s.Name] = true
	if u.kind == splitTable {
		return b.plan.finestGradient(u.index), add
	}
	return b.plan.flat(b.gradient(u.index), device.F32, s.Off, s.Len()), add
}

func (u *trainedUnit) owned(p *Plan, s Slot) (first, n int) {
	return s.within(p.held(u.Len, u.rows.end))
}

// forwardAccess requires every parameter if the weights are replicated, and otherwise the whole shard.
func (u *trainedUnit) forwardAccess(p *Plan) (reads, mayWrite []span) {
	if u.kind == towerUnit { // see towerAccess
		return nil, nil
	}
	if u.rows.params.has(sharded) {
		return []span{p.span(u.shard(p))}, nil
	}
	return u.paramSpans(p, u.shard(p)), nil
}

// paramSpans returns the parameters in an unsharded vector, without the padding between them.
func (u *trainedUnit) paramSpans(p *Plan, vector device.Tensor) (list []span) {
	for _, s := range u.Slots {
		list = append(list, p.span(vector.Slice(int64(s.Off), int64(s.Len()))))
	}
	return list
}
