package model

import "github.com/gofsdp/gofsdp/device"

func init() {
	sublayerKinds = append(sublayerKinds, func(c Config, layer int) sublayer {
		c.Experts = Experts{Count: 1, Chosen: 1, SharedWidth: 1} // so that it declares every Linear
		return newMixture(c, layer)
	})
}

// newFeedForward creates a block's feed-forward network.
func newFeedForward(c Config, layer int) sublayer {
	if c.Experts.Count > 0 {
		return newMixture(c, layer)
	}
	return newSwiGLU(c, layer)
}

// mixture is a mixture of SwiGLU experts. It works on a copy of each row for each chosen expert,
// sorted by expert. Only the division of those rows depends on the data, so no token is dropped
// and all shapes are static.
type mixture struct {
	Experts
	layer                int
	router, gateUp, down linear
	shared               *sharedExpert // nil if there is none

	route                    device.Route
	sorted, projected, gated device.Tensor // the input and the output of gateUp, and the input of down
}

func newMixture(c Config, layer int) sublayer {
	module, x := blockName(layer)+"mlp.", c.Experts
	stacked := func(cut, name string, in, out int) linear {
		l := newLinear(RoleRoutedExperts, cut, module+"experts."+name, in, out, false)
		l.Experts, l.Chosen = x.Count, x.Chosen
		return l
	}
	m := &mixture{
		Experts: x, layer: layer, router: newRouter(RoleRouter, module+"gate", c.Hidden, x.Count),
		gateUp: stacked("moe.up", "gate_up_proj", c.Hidden, 2*x.Width), down: stacked("moe.down", "down_proj", x.Width, c.Hidden),
	}
	if x.SharedWidth > 0 {
		m.shared = &sharedExpert{
			router: newRouter(RoleSharedExpertGate, module+"shared_expert_gate", c.Hidden, 1),
			gate:   newLinear(RoleSharedExpert, "mlp.up", module+"shared_expert.gate_proj", c.Hidden, x.SharedWidth, false),
			up:     newLinear(RoleSharedExpert, "mlp.up", module+"shared_expert.up_proj", c.Hidden, x.SharedWidth, false),
			down:   newLinear(RoleSharedExpert, "mlp.down", module+"shared_expert.down_proj", x.SharedWidth, c.Hidden, false),
		}
	}
	return m
}

func newRouter(role Role, module string, in, out int) linear {
	return linear{Name: module, Role: role, In: in, Out: out, Router: true, cut: "moe.router"}
}

func (m *mixture) describe() Sublayer {
	var linears []Linear
	if s := m.shared; s != nil {
		linears = []Linear{s.gate.Linear, s.up.Linear, s.down.Linear, s.router.Linear}
	}
	linears = append(linears, m.router.Linear, m.gateUp.Linear, m.down.Linear)
	return Sublayer{Linears: linears, SavedWidth: 2 * (m.Chosen*m.Width + m.SharedWidth), SupportsTrees: true}
}

func (m *mixture) forward(c *call, x device.Tensor) (y device.Tensor) {
	m.chooseExperts(c, x)
	m.sorted = m.sort(c, "moe.sorted", x)
	m.projected = m.gateUp.forward(c, m.sorted)
	m.gated = gateRows(c, m.projected, m.route.Weights, false)
	outputs := c.output(&m.down, m.gated)
	if m.shared != nil {
		y = m.shared.forward(c, x)
	}
	if c.skipOutput {
		return y
	}
	return m.combine(c, "moe.out", outputs, y)
}

func (m *mixture) chooseExperts(c *call, x device.Tensor) {
	rows := c.Rows()
	ints := func(name string) device.Tensor { return c.Value("moe."+name, device.I32, rows*m.Chosen) }
	m.route = device.Route{
		Logits: m.router.forward(c, x), Chosen: ints("chosen"), Slot: ints("slot"), Source: ints("source"),
		Weights: c.Value("moe.weights", device.F32, rows*m.Chosen), Offsets: c.Value("moe.offsets", device.I32, m.Count+1),
		Rows: rows, Experts: m.Count, Count: m.Chosen, Normalize: m.Normalize,
	}
	op := m.route
	if !c.in.Loads.Absent() {
		op.Counted = c.in.Counted
		op.Load = c.in.Loads.Slice(int64(m.layer*m.Count), int64(m.Count))
		if c.gathered {
			op.Counted = c.in.Targets
		}
	}
	c.Emit("moe.route", &op)
	m.gateUp.offsets, m.down.offsets = op.Offsets, op.Offsets
	m.gateUp.sources, m.down.sources = op.Source, op.Source
}

// sort emits a copy of x's rows for each choice, in the order of the experts.
func (m *mixture) sort(c *call, name string, x device.Tensor) device.Tensor {
	sorted := c.value(name, m.Chosen*c.Hidden)
	c.Emit("moe.sort", &device.GatherRows{
		Src:     x,
		Index:   m.route.Source,
		Dst:     sorted,
		Rows:    c.Rows() * m.Chosen,
		Dim:     c.Hidden,
		SrcRows: c.Rows(),
	})
	return sorted
}

// combine emits the sum of each token's sorted rows. It adds them to y, if that is present.
func (m *mixture) combine(c *call, name string, sorted, y device.Tensor) device.Tensor {
	op := &device.CombineRows{
		Src: sorted, Slot: m.route.Slot, Dst: y, Rows: c.Rows(), Count: m.Chosen,
		Dim: c.Hidden, Accumulate: !y.Absent(),
	}
	if y.Absent() {
		op.Dst = c.value(name, c.Hidden)
	}
	c.Emit("moe.combine", op)
	return op.Dst
}

func (m *mixture) recompute(c *call) {
	m.sorted = m.sort(c, "moe.sorted", c.acts.N2)
	m.gated = gateRows(c, m.projected, m.route.Weights, false)
	if s := m.shared; s != nil {
		s.gated = gateRows(c, s.projected, s.logit, true)
	}
}

func (m *mixture) backward(c *call, x, dy device.Tensor) device.Tensor {
	r, dgated := &m.route, c.value("moe.ds", m.Chosen*m.Width)
	m.down.backward(c, m.gated, m.sort(c, "moe.dy", dy), dgated, false)
	dweights := gateRowsBackward(c, m.projected, r.Weights, dgated, false)
	dsorted := c.value("moe.dsorted", m.Chosen*c.Hidden)
	m.gateUp.backward(c, m.sorted, m.projected, dsorted, false)
	dx, dlogits := m.combine(c, "moe.dn", dsorted, device.Tensor{}), c.value("moe.dlogits", m.Count)
	c.Emit("moe.route.back", &device.RouteBackward{
		Logits: r.Logits, Chosen: r.Chosen, Slot: r.Slot, DWeights: dweights, DLogits: dlogits,
		Rows: r.Rows, Experts: r.Experts, Count: r.Count, Normalize: r.Normalize,
	})
	m.router.backward(c, x, dlogits, dx, true)
	if m.shared != nil {
		m.shared.backward(c, x, dy, dx)
	}
	return dx
}

// gateRows emits SwiGLU of projected, [rows,2,width], times each row's weight.
func gateRows(c *call, projected, weights device.Tensor, sigmoid bool) device.Tensor {
	out := c.Value("moe.act.out", c.Type, int(projected.Len/2))
	c.Emit("moe.act", &device.ExpertSwiGLU{
		GateUp:  projected,
		Weights: weights,
		Out:     out,
		Rows:    int(weights.Len),
		Dim:     int(out.Len / weights.Len),
		Sigmoid: sigmoid,
	})
	return out
}

// gateRowsBackward overwrites projected with its gradient, and returns that of the weights.
func gateRowsBackward(c *call, projected, weights, dout device.Tensor, sigmoid bool) device.Tensor {
	dweights := c.Value("moe.dweights", device.F32, int(weights.Len))
	c.Emit("moe.act.back", &device.ExpertSwiGLUBackward{
		GateUp: projected, Weights: weights, DOut: dout, DGateUp: projected, DWeights: dweights,
		Rows: int(weights.Len), Dim: int(dout.Len / weights.Len), Sigmoid: sigmoid,
	})
	return dweights
}

// sharedExpert is an expert for every row, whose weight is the sigmoid of its router's one logit.
type sharedExpert struct {
	router, gate, up, down  linear
	logit, projected, gated device.Tensor
}

func (s *sharedExpert) forward(c *call, x device.Tensor) device.Tensor {
	s.logit, s.projected = s.router.forward(c, x), c.value("mlp.projected", 2*s.up.Out)
	c.shareInput(x, &s.gate, &s.up)
	c.Emit("mlp.up", &device.JoinColumns{
		Left:  s.gate.forward(c, x),
		Right: s.up.forward(c, x),
		Dst:   s.projected,
		Rows:  c.Rows(),
		Dim:   s.up.Out,
	})
	s.gated = gateRows(c, s.projected, s.logit, true)
	return c.output(&s.down, s.gated)
}

// backward adds the gradient of x to dx.
func (s *sharedExpert) backward(c *call, x, dy, dx device.Tensor) {
	width := s.up.Out
	dgated := c.value("mlp.ds", width)
	dgate := c.value("mlp.dgate", width)
	dup := c.value("mlp.dup", width)
	s.down.backward(c, s.gated, dy, dgated, false)
	dlogit := gateRowsBackward(c, s.projected, s.logit, dgated, true)
	c.Emit("mlp.up.back", &device.SplitColumns{Src: s.projected, Left: dgate, Right: dup, Rows: c.Rows(), Dim: width})
	c.sharedBackward(x, dx, true, []*linear{&s.gate, &s.up}, dgate, dup)
	if c.Type != dlogit.Type {
		cast := &device.Cast{Src: dlogit, Dst: c.value("mlp.dlogit", 1), N: c.Rows()}
		c.Emit("moe.router.back", cast)
		dlogit = cast.Dst
	}
	s.router.backward(c, x, dlogit, dx, true)
}
