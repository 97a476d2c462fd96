package forgetting

import "github.com/gofsdp/gofsdp/fsdp"

// shards are this rank's part of each tensor of an adapter.
type shards map[string][]float32

// WithAdapter swaps the engine's trainable tensors while use runs. read fills a zeroed range of each with its other values.
// Unless use fails, the adapter is restored bit for bit. It is collective.
func WithAdapter(e *fsdp.Engine, read func(tensor string, first int, dst []float32), use func() error) error {
	if err := e.GatherWeights(); err != nil {
		return err
	}
	own, other := shards{}, shards{}
	for _, p := range e.Plan.Trainable() {
		first, n := e.Owned(p.Name)
		if n == 0 {
			continue
		}
		own[p.Name] = make([]float32, n)
		if err := e.ReadOwned(p.Name, first, own[p.Name]); err != nil {
			return err
		}
		other[p.Name] = make([]float32, n)
		read(p.Name, first, other[p.Name])
	}
	if err := other.load(e); err != nil {
		return err
	}
	if err := use(); err != nil {
		return err
	}
	return own.load(e)
}

// load makes s the engine's adapter. It is collective.
func (s shards) load(e *fsdp.Engine) error {
	for name, values := range s {
		first, _ := e.Owned(name)
		if err := e.WriteOwned(name, first, values); err != nil {
			return err
		}
	}
	return e.Refresh()
}
