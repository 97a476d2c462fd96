package fsdp

// Sketch returns the operations that NewPlan would plan, several times faster, for
// comparing many options. The result cannot be run: its buffers have no addresses and
// its steps no waits. Its arenas are lower bounds, usually within 2% of the plan's.
func Sketch(o Options) (*Plan, error) {
	p, err := emitPlan(o)
	if err != nil {
		return nil, err
	}
	p.sketch = true
	p.placePersistent()
	for m, lives := range p.lives() {
		p.Arenas[m].Bytes += mostAlive(lives)
	}
	return p, nil
}

// HeadChunkRows returns the rows in one chunk of logits, after defaults and limits.
func (o *Options) HeadChunkRows() int { return o.headRows() }
