package fsdp

import (
	"fmt"
	"io"
	"strings"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// Traffic totals the collectives of one kind along one mesh axis in an optimizer step.
type Traffic struct {
	Kind  string // "AllGather", "ReduceScatter", "AllReduce", "AllToAll", "Shift"
	Axis  Axis
	Count int
	Bytes int64 // received by each rank from its peers
}

// Traffic returns the communication of a step with the given number of micro-batches, in order of
// first use. It includes the small all-reduce of Engine.Agree.
func (p *Plan) Traffic(microBatches int) []Traffic {
	var list []Traffic
	for prog, times := range p.StepCounts(microBatches) {
		for _, s := range prog.Steps {
			op, ok := s.Op.(collective.Op)
			if !ok {
				continue
			}
			t := Traffic{Kind: device.Name(op), Axis: s.Axis}
			at := 0
			for at < len(list) && (list[at].Kind != t.Kind || list[at].Axis != t.Axis) {
				at++
			}
			if at == len(list) {
				list = append(list, t)
			}
			list[at].Count += times
			list[at].Bytes += int64(times) * bytesReceived(op, p.Mesh.Along(s.Axis))
		}
	}
	return list
}

// bytesReceived returns the bytes that a rank reads from its n−1 peers in a collective: one shard
// from each, and twice that in an all-reduce, which reduces and then gathers. A shift receives one
// full tensor.
func bytesReceived(op collective.Op, n int) int64 {
	if shift, ok := op.(*collective.Shift); ok {
		return shift.Out.Bytes()
	}
	for _, o := range device.Operands(op) {
		if o.Name == "Data" {
			bytes := o.T.Bytes() / int64(n) * int64(n-1)
			if _, both := op.(*collective.AllReduce); both {
				bytes *= 2
			}
			return bytes
		}
	}
	return 0
}

// Transcript prints a program, one line per step: stream, unit, cut point, and the operation's
// inputs and outputs. A "+" marks an operand that is both read and written. The line ends with the
// steps on other streams that it waits for.
func (p *Plan) Transcript(w io.Writer, prog *Program) error {
	for i, s := range prog.Steps {
		var reads, writes []string
		for _, o := range device.Operands(s.Op) {
			switch name := p.operand(s, *o.T); o.Access {
			case device.Read:
				reads = append(reads, name)
			case device.Write:
				writes = append(writes, name)
			default:
				writes = append(writes, "+"+name)
			}
		}
		kind, waits := device.Name(s.Op), ""
		if _, ok := s.Op.(collective.Op); ok {
			kind += " " + s.Axis.String()
		}
		if len(s.Waits) > 0 {
			waits = fmt.Sprintf(" | after %s", strings.Trim(fmt.Sprint(s.Waits), "[]"))
		}
		_, err := fmt.Fprintf(w, "%4d %v | %s | %s | %s(%s) -> %s%s\n", i, s.Stream,
			p.Units[s.Unit].Name, s.Cut, kind, strings.Join(reads, ", "), strings.Join(writes, ", "), waits)
		if err != nil {
			return err
		}
	}
	return nil
}

// operand returns a tensor's name in a transcript: its buffer, and its parameter if it is exactly
// one.
func (p *Plan) operand(s Step, t device.Tensor) string {
	if t.Buf == p.mailbox {
		return "staged " + p.operand(s, p.deviceTensor(t))
	}
	b, u := p.Buffers[t.Buf-1], p.Units[s.Unit]
	if b.fields != nil {
		return b.fieldName(t)
	}
	name := strings.TrimPrefix(b.Name, u.Name+" ")
	from, to := t.Off/t.Type.Size(), t.Off/t.Type.Size()+t.Len
	if name == b.Name || b.Kind == Activations && !strings.HasPrefix(name, "gathered") && !strings.HasPrefix(name, "unsharded") {
		return name
	}
	for _, slot := range u.Slots {
		if from == int64(slot.Off) && to == int64(slot.Off+slot.Len()) && b.Bytes == int64(u.Len)*t.Type.Size() {
			return name + " of " + strings.TrimPrefix(slot.Name, "model.")
		}
	}
	if t.Bytes() < b.Bytes {
		return fmt.Sprintf("%s[%d:%d]", name, from, to)
	}
	return name
}
