package fsdp

import (
	"fmt"
	"hash/crc32"
	"unsafe"

	"github.com/gofsdp/gofsdp/device"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ReplicaHashes returns a CRC-32C of each set of weights that this rank shares with another, by a name
// such as "master weights". Ranks that return the same name must have the same hash, unless their
// hardware is faulty. The result is empty, on all ranks, if the plan replicates no weights.
//
// Call it between steps, on all ranks. It calls progress after each tensor.
func (e *Engine) ReplicaHashes(progress func()) (map[string]uint32, error) {
	sets := e.Plan.replicatedWeights()
	if len(sets) == 0 {
		return nil, nil
	}
	if err := e.GatherWeights(); err != nil {
		return nil, err
	}
	hashes := map[string]uint32{}
	for name, tensors := range sets {
		var hash uint32
		add := func(t device.Tensor) {
			hash = crc32.Update(hash, castagnoli, unsafe.Slice((*byte)(t.Pointer()), t.Bytes()))
		}
		for _, t := range tensors {
			if e.onHost(t) {
				add(e.at(t))
			} else if err := e.stage(t, func(staged, on device.Tensor, _ int64) error {
				err := e.move(on, staged)
				add(staged)
				return err
			}); err != nil {
				return nil, fmt.Errorf("fsdp: reading the %s: %w", name, err)
			}
			progress()
		}
		hashes[name] = hash
	}
	return hashes, nil
}

// replicatedWeights returns the tensors of ReplicaHashes. They exclude the padding between parameters.
func (p *Plan) replicatedWeights() map[string][]device.Tensor {
	sets := map[string][]device.Tensor{}
	add := func(kind string, placed spread, tensors ...device.Tensor) {
		shard, shards := 0, 1
		for _, a := range []Axis{Within, Across} {
			if placed[a] == sharded || placed[a] == singleOwner {
				shard, shards = shard*p.Mesh.Along(a)+p.Mesh.At(p.Rank, a), shards*p.Mesh.Along(a)
			}
		}
		if shards == p.Mesh.Size() {
			return
		}
		if shards > 1 {
			kind += fmt.Sprintf(" (shard %d)", shard)
		}
		sets[kind] = append(sets[kind], tensors...)
	}
	parameters := func(u *trainedUnit, shard device.Tensor, placed spread) (tensors []device.Tensor) {
		held := p.held(u.Len, placed)
		for _, s := range u.Slots {
			if first, n := s.within(held); n > 0 {
				tensors = append(tensors, shard.Slice(int64(s.Off+first-held.from), int64(n)))
			}
		}
		return tensors
	}
	for _, state := range p.states {
		switch u := state.(type) {
		case *trainedUnit:
			add("master weights", u.rows.end, parameters(u, u.state(p, MasterWeights), u.rows.end)...)
			if u.copies != 0 {
				add("compute weights", u.rows.params, parameters(u, u.shard(p), u.rows.params)...)
			}
		case *frozenUnit:
			var tensors []device.Tensor
			for _, s := range u.Slots {
				// A forward pass, which a rank may run alone, overwrites the rows of trained tokens.
				_, tokens := p.tokenRows(s.Name)
				if first, n := u.stored(p, s); n > 0 && len(tokens) == 0 {
					tensors = append(tensors, u.locateOwned(p, s, first, n)...)
				}
			}
			add("frozen weights", u.placed, tensors...)
		}
	}
	return sets
}
