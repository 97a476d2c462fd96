package fsdp

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sort"
	"strings"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// verify checks prog, independently of the planner, by running it on shadow memory that records
// which buffer was last written at each byte. It detects:
//   - reads of unwritten or overwritten data, caused by missing or misordered operations or by two
//     live buffers at one address;
//   - results that are never read, or are overwritten first, as when an accumulation restarts
//     instead of continuing;
//   - overlapping operands in an operation that cannot work in place;
//   - missing or extra accesses to persistent state (see accessRules);
//   - gradients that are overwritten before the step's later programs use them.
func (p *Plan) verify(prog *Program) error {
	if err := p.verifyReductions(prog); err != nil {
		return err
	}
	if err := p.verifyShapes(prog); err != nil {
		return err
	}
	d := p.requiredAccess(prog)
	s, err := p.shadow(prog)
	if err != nil {
		return err
	}
	var read []span
	var operands []device.Operand
	writable := slices.Concat(d.writes, d.mayWrite)
	for i, step := range prog.Steps {
		fail := func(o device.Operand, format string, args ...any) error {
			return fmt.Errorf("fsdp: program %s, step %d (%s, %s, %s.%s): %s", prog.Name, i, p.Units[step.Unit].Name, step.Cut,
				device.Name(step.Op), o.Name, fmt.Sprintf(format, args...))
		}
		operands = accesses(step.Op, operands)
		if _, ok := step.Op.(*device.Dequantize); ok && step.Cut == "gather" {
			operands[1].Access = device.Write // only a delta may read stale weights, and it makes them current
		}
		for _, o := range operands {
			if o.T.Buf < 1 || int(o.T.Buf) > len(p.Buffers) {
				return fail(o, "there is no buffer %d", o.T.Buf)
			}
			if b := &p.Buffers[o.T.Buf-1]; o.T.Off < 0 || o.T.Off+o.T.Bytes() > b.Bytes {
				return fail(o, "it is outside %s", b.Name)
			} else if a := p.Arenas[b.In]; b.Off+b.Bytes > a.Bytes || b.Off != align(b.Off) || !b.Lasts && b.Off < a.Scratch {
				return fail(o, "%s is outside its arena region or is not aligned", b.Name)
			}
		}
		if a, b, ok := p.collision(step.Op, operands); ok {
			return fail(a, "it shares memory with %s", b.Name)
		}
		for _, o := range operands {
			if o.Access&device.Read == 0 {
				continue
			}
			r := p.span(*o.T)
			if !s.read(r, o.T.Buf) {
				return fail(o, "it reads %s, which was not written, or was overwritten since", p.Buffers[o.T.Buf-1].Name)
			}
			if p.Buffers[o.T.Buf-1].Kind != Activations {
				read = append(read, r)
			}
		}
		for _, o := range operands {
			if o.Access&device.Write == 0 {
				continue
			}
			b, r := &p.Buffers[o.T.Buf-1], p.span(*o.T)
			if b.Kind != Activations {
				if !slices.ContainsFunc(writable, func(s span) bool { return s.from <= r.from && r.to <= s.to }) {
					return fail(o, "the program may not write to %s there", b.Name)
				}
				// Gradients, activations and an adapted merger's features are accumulated, and an all-reduce over two axes writes its data twice.
				accumulated := b.Kind == Gradients || b.Kind == VisionActivations || b.Kind == ImageFeatures && o.Access&device.Read != 0
				if _, sum := step.Op.(*collective.AllReduce); !sum && !accumulated && s.written(r) {
					return fail(o, "it writes to %s again", b.Name)
				}
			}
			if lost := s.unread(r); lost != 0 && (o.Access == device.Write || lost != o.T.Buf) {
				return fail(o, "it overwrites %s, which nothing has read", p.Buffers[lost-1].Name)
			}
			// All-gathered weights can stay partly unread: the embedding lookup skips a tied unit's norm,
			// and nothing reads the padding between parameters.
			optional := step.Cut == "gather" || o.MayStayUnread || slices.Contains(step.unused, o.Name) || b.transient
			// A scratch operand is left with undefined contents, which must not be read.
			x := piece{span: r, buf: o.T.Buf, writtenHere: true, unread: !optional}
			if o.Scratch {
				x = piece{span: r}
			}
			s.put(x)
			if lookup, ok := step.Op.(*device.EmbedBackward); ok && step.Cut == lookupCut && o.T == &lookup.DTable {
				// addLookups scatters into the unsharded embedding gradient, but keeps only this rank's shard.
				// Mark the rest as read, so that it is not reported as an unused result.
				e := p.held(p.Units[0].Len, p.gradientsAfter(prog))
				shard := p.span(p.flat(o.T.Buf, device.F32, e.from, e.len()))
				s.read(span{r.from, shard.from}, o.T.Buf)
				s.read(span{shard.to, b.span().to}, o.T.Buf)
			}
		}
	}
	var errs []error
	_, left := p.transientGradients(prog)
	for _, t := range left {
		if !s.read(p.span(t), t.Buf) {
			errs = append(errs, fmt.Errorf("fsdp: program %s does not leave %s to those that follow", prog.Name, p.Buffers[t.Buf-1].Name))
		}
	}
	for m, a := range p.Arenas {
		if b := s.unread(span{a.Scratch, a.Bytes}.in(device.Memory(m))); b != 0 {
			errs = append(errs, fmt.Errorf("fsdp: program %s does not read %s", prog.Name, p.Buffers[b-1].Name))
		}
	}
	read = union(read)
	for _, r := range d.reads {
		if !covers(read, r) {
			errs = append(errs, fmt.Errorf("fsdp: program %s does not read all of %s", prog.Name, p.nameAt(r)))
		}
	}
	for _, r := range d.writes {
		if !s.fullyWritten(r) {
			errs = append(errs, fmt.Errorf("fsdp: program %s does not write all of %s", prog.Name, p.nameAt(r)))
		}
	}
	return errors.Join(append(errs, p.verifyTransient(prog, s), p.verifyWaits(prog))...)
}

// accesses returns op's operands with more precise access modes: a forward-only loss does not write
// its logits, and an all-gather does not write the rank's own shard. The result reuses scratch.
func accesses(op device.Op, scratch []device.Operand) []device.Operand {
	operands := device.AppendOperands(scratch[:0], op)
	if g, ok := op.(*collective.AllGather); ok {
		at := (g.Own.Off - g.Data.Off) / g.Own.Type.Size()
		before, after := g.Data.Slice(0, at), g.Data.Slice(at+g.Own.Len, g.Data.Len-at-g.Own.Len)
		operands = operands[:1]
		for _, t := range []*device.Tensor{&before, &after} {
			if t.Len > 0 {
				operands = append(operands, device.Operand{Name: "Data", T: t, Access: device.Write})
			}
		}
	}
	if h, ok := op.(*device.HeadLoss); ok && !h.Backward {
		for i := range operands {
			if operands[i].T == &h.Logits {
				operands[i].Access = device.Read
			}
		}
	}
	return operands
}

// tagNames reports whether the tag key of op's output lists the input; see device.Op.
func tagNames(op device.Op, output, key, input string) bool {
	field, _ := reflect.TypeOf(op).Elem().FieldByName(output)
	input, _, _ = strings.Cut(input, "[") // an element of a slice
	return slices.Contains(strings.Split(field.Tag.Get(key), ","), input)
}

// collision returns an output of op and another operand that overlap without a tag allowing it.
func (p *Plan) collision(op device.Op, operands []device.Operand) (written, other device.Operand, found bool) {
	for _, w := range operands {
		if w.Access&device.Write == 0 {
			continue
		}
		a := p.span(*w.T)
		for _, o := range operands {
			b := p.span(*o.T)
			if a.to <= b.from || b.to <= a.from || w.Name == o.Name {
				continue
			}
			allowed := a == b && tagNames(op, w.Name, "alias", o.Name) || b.from <= a.from && a.to <= b.to && tagNames(op, w.Name, "within", o.Name)
			if !allowed || w.T.Buf != o.T.Buf || o.Access != device.Read {
				return w, o, true
			}
		}
	}
	return written, other, false
}

// span is a half-open byte range in an address space that holds all arenas at widely separated
// bases.
type span struct{ from, to int64 }

// in converts offsets within arena m to the common address space of all arenas.
func (s span) in(m device.Memory) span {
	const arenaStride = 1 << 56
	return span{s.from + int64(m)*arenaStride, s.to + int64(m)*arenaStride}
}

func (b Buffer) span() span { return span{b.Off, b.Off + b.Bytes}.in(b.In) }

func (p *Plan) span(t device.Tensor) span {
	b := &p.Buffers[t.Buf-1]
	from := b.Off + t.Off
	return span{from, from + t.Len*t.Type.Size()}.in(b.In)
}

// nameAt names the non-activation buffer, or the parameter's gradient, at the start of r.
func (p *Plan) nameAt(r span) string {
	for _, b := range p.Buffers {
		at := b.span()
		if b.Kind == Activations || r.from < at.from || r.from >= at.to {
			continue
		}
		for _, u := range p.Units {
			for _, s := range u.Slots {
				if b.Kind == Gradients && b.Name == u.Name+" gradient" && r.from == at.from+4*int64(s.Off) {
					return "the gradient of " + s.Name
				}
			}
		}
		return b.Name
	}
	return "nothing"
}

// union sorts spans and joins those that overlap or touch, in place.
func union(spans []span) []span {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	joined := spans[:0]
	for _, s := range spans {
		if last := len(joined) - 1; last >= 0 && s.from <= joined[last].to {
			joined[last].to = max(joined[last].to, s.to)
		} else {
			joined = append(joined, s)
		}
	}
	return joined
}

// covers reports whether a result of union contains r.
func covers(spans []span, r span) bool {
	i := sort.Search(len(spans), func(i int) bool { return spans[i].to >= r.to })
	return r.from >= r.to || i < len(spans) && spans[i].from <= r.from
}

// shadow is the verifier's model of memory: disjoint byte ranges, sorted by address. Bytes outside
// them are undefined.
type shadow struct{ pieces []piece }

// piece is a byte range that was last written as part of buffer buf. If buf is 0, its contents are
// undefined.
type piece struct {
	span
	buf         device.Buf
	writtenHere bool // written by this program
	unread      bool // written, and not read since
}

// shadow returns the state of memory when prog starts. Persistent buffers are defined, except for
// outputs, inputs that are not yet uploaded, activations that are not yet kept, and the gradients in a step's first micro-batch. Later
// micro-batches must read the accumulated gradients before overwriting them. Of the other buffers,
// only the gradients left by earlier programs are defined.
func (p *Plan) shadow(prog *Program) (*shadow, error) {
	s, ends := &shadow{}, [device.Memories]int64{}
	for i, b := range p.Buffers {
		if !b.Lasts {
			continue
		}
		if b.transient { // it reuses activation memory
			s.put(piece{span: b.span(), buf: device.Buf(i + 1)})
			continue
		}
		undefined := b.Kind == Inputs || b.Kind == Outputs || b.Kind == VisionActivations && !p.isTowerBackward(prog)
		if !undefined && (b.Kind != Gradients || prog != &p.Micro[0]) {
			s.put(piece{
				span: b.span(), buf: device.Buf(i + 1),
				unread: b.Kind == Gradients && (prog == &p.Micro[1] || prog == &p.LastMicro),
			})
		}
		if b.Off < ends[b.In] || b.Off+b.Bytes > p.Arenas[b.In].Scratch || b.Off != align(b.Off) {
			return nil, fmt.Errorf("fsdp: persistent buffer %s overlaps its predecessor, is not aligned, or is outside the persistent region", b.Name)
		}
		ends[b.In] = b.Off + b.Bytes
	}
	if prog == &p.Micro[0] || prog == &p.Gather {
		for _, r := range p.staleWeights() {
			s.put(piece{span: r})
		}
	}
	found, _ := p.transientGradients(prog)
	for _, t := range found {
		s.put(piece{span: p.span(t), buf: t.Buf})
	}
	return s, nil
}

// at splits pieces at both ends of r, and returns the index range of the pieces inside r.
func (s *shadow) at(r span) (from, to int) {
	bound := func(x int64) int {
		i := sort.Search(len(s.pieces), func(i int) bool { return s.pieces[i].to > x })
		if i < len(s.pieces) && s.pieces[i].from < x {
			left, right := s.pieces[i], s.pieces[i]
			left.to, right.from = x, x
			s.pieces = slices.Replace(s.pieces, i, i+1, left, right)
			i++
		}
		return i
	}
	from = bound(r.from)
	return from, bound(r.to)
}

// read reports whether all of r holds data written to buf, and marks it as read.
func (s *shadow) read(r span, buf device.Buf) bool {
	from, to := s.at(r)
	next := r.from
	for i := from; i < to; i++ {
		if s.pieces[i].buf != buf || s.pieces[i].from != next {
			return false
		}
		s.pieces[i].unread = false
		next = s.pieces[i].to
	}
	return next == r.to
}

// written reports whether this program has written to any of r.
func (s *shadow) written(r span) bool {
	from, to := s.at(r)
	return slices.ContainsFunc(s.pieces[from:to], func(p piece) bool { return p.writtenHere })
}

// unread returns the first buffer in r with data that was written but not yet read, or 0 if there
// is none.
func (s *shadow) unread(r span) device.Buf {
	from, to := s.at(r)
	for _, p := range s.pieces[from:to] {
		if p.unread {
			return p.buf
		}
	}
	return 0
}

// fullyWritten reports whether this program has written all of r.
func (s *shadow) fullyWritten(r span) bool {
	from, to := s.at(r)
	next := r.from
	for _, p := range s.pieces[from:to] {
		if !p.writtenHere || p.from != next {
			return false
		}
		next = p.to
	}
	return next == r.to
}

// put replaces the contents of x's range with x.
func (s *shadow) put(x piece) {
	from, to := s.at(x.span)
	s.pieces = slices.Replace(s.pieces, from, to, x)
}
