package model

import (
	"github.com/gofsdp/gofsdp/device"
)

// An adapter's GEMMs are memory-bound, and three of them pass over its input x or the gradient of x.
// Adapters with the same input share those three: their A matrices are adjacent in memory, and so
// form one matrix. The GEMMs with B stay separate, because each has its own output.

// joinedAdapters are adapters with the same input, rank and scale.
type joinedAdapters struct {
	members []*linear
	first   AdapterModule
	a       device.Tensor // their A matrices, [members·rank,In]
}

// findJoined returns the first run of two or more adapters of linears that can be joined, or nil.
func findJoined(c *call, linears []*linear) *joinedAdapters {
	if a := c.Adapters(); a == nil || !a.Join {
		return nil
	}
	var j joinedAdapters
	for _, l := range linears {
		m, ok := l.adapter(c)
		if !ok {
			continue
		}
		a := c.Weight(m.A())
		adjacent := a.Buf == j.a.Buf && a.Off == j.a.Off+j.a.Bytes()
		if adjacent && m.Rank == j.first.Rank && m.Scale == j.first.Scale {
			j.members = append(j.members, l)
			j.a.Len += a.Len
		} else if len(j.members) < 2 {
			j = joinedAdapters{members: []*linear{l}, first: m, a: a}
		}
	}
	if len(j.members) < 2 {
		return nil
	}
	return &j
}

// shareInput precedes the forward of dense linears that all read x. It emits one lowRank for the
// adapters that can be joined. The backward pass must then use sharedBackward.
func (c *call) shareInput(x device.Tensor, linears ...*linear) {
	j := findJoined(c, linears)
	if j == nil {
		return
	}
	for _, l := range j.members {
		l.joined = true
	}
	if _, kept := c.acts.lowRank.find(j.first.Name); kept {
		return
	}
	cut := j.members[0].cut
	rows, n, rank := c.Rows(), len(j.members), j.first.Rank
	u := c.value(cut+".lora", n*rank)
	c.Emit(cut, &device.MatMul{A: j.members[0].dropInput(c, x), B: j.a, C: u, M: rows, N: n * rank, K: j.first.In, TransB: true})
	scale(c, cut, u, j.first.Scale)
	// Each member has its own gather, so that all operations can run on a prefix of the rows.
	byMember := c.Transposition(rows, n)
	for i, l := range j.members {
		l.u = l.value(c, ".lora", c.Type, rank)
		index := byMember.Slice(int64(i*rows), int64(rows))
		c.Emit(cut, &device.GatherRows{Src: u, Index: index, Dst: l.u, Rows: rows, Dim: rank, SrcRows: rows * n})
	}
}

// sharedBackward is linear.backward for the linears of shareInput. dys are the gradients of their outputs.
func (c *call) sharedBackward(x, dx device.Tensor, addDX bool, linears []*linear, dys ...device.Tensor) {
	if j := findJoined(c, linears); j != nil {
		var ofMembers []device.Tensor
		for i, l := range linears {
			if l.joined {
				ofMembers = append(ofMembers, dys[i])
			}
		}
		j.backward(c, x, ofMembers, dx, addDX)
		addDX = true
	}
	for i, l := range linears {
		l.backward(c, x, dys[i], dx, addDX || i > 0)
	}
}

// backward emits the gradients of the adapters, and their part of the gradient of x.
func (j *joinedAdapters) backward(c *call, x device.Tensor, dys []device.Tensor, dx device.Tensor, addDX bool) {
	cut := j.members[0].cut + ".back"
	rows, n, rank := c.Rows(), len(j.members), j.first.Rank
	parts := c.value(cut+".dlora.parts", n*rank) // [members,rows,rank]
	for i, l := range j.members {
		m, _ := l.adapter(c)
		c.Emit(cut, weightGradient(c, m.B(), dys[i], l.u, rows))
		l.multiply(c, cut, m.B(), device.MatMul{A: dys[i], C: parts.Slice(int64(i)*l.u.Len, l.u.Len), N: rank, K: l.Out})
	}
	du := c.value(cut+".dlora", n*rank) // [rows,members,rank]
	byRow := c.Transposition(n, rows)
	c.Emit(cut, &device.GatherRows{Src: parts, Index: byRow, Dst: du, Rows: rows * n, Dim: rank, SrcRows: rows * n})
	scale(c, cut, du, j.first.Scale)
	da := weightGradient(c, j.first.A(), du, j.members[0].dropInput(c, x), rows)
	da.C.Len = j.a.Len // gradients have the layout of the weights
	c.Emit(cut, da)
	j.members[0].dropGradient(c, dx, addDX, func(dx device.Tensor, add bool) {
		c.Emit(cut, &device.MatMul{A: du, B: j.a, C: dx, M: rows, N: j.first.In, K: n * rank, Accumulate: add})
	})
}
