package kernels

import (
	"errors"
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	for _, height := range []string{"_h32", "_h128"} {
		registerKernels(kernelsOf[deltaRuleArgs]("deltarule", "delta_rule"+height, deltaThreads, 3))
		registerKernels(kernelsOf[deltaRuleArgs]("deltarule", "delta_rule_decode"+height, deltaThreads, 3))
		registerKernels(kernelsOf[deltaRuleBackwardArgs]("deltarule_backward", "delta_rule_backward_values"+height, deltaThreads, 3))
		registerKernels(kernelsOf[deltaRuleBackwardArgs]("deltarule_backward", "delta_rule_backward_keys"+height, deltaThreads, 2)[:1]) // fp32
		registerKernels(kernelsOf[deltaRuleBackwardArgs]("deltarule_backward", "delta_rule_backward_keys"+height, deltaThreads, 3)[1:]) // bf16
	}
	registerKernels(kernelsOf[deltaRuleBackwardArgs]("deltarule_backward", "delta_rule_backward_rows", deltaThreads, 6))
	registerKernels(kernelsOf[deltaRuleBackwardArgs]("deltarule_backward", "delta_rule_backward_gates", deltaThreads, 6))
	registerOp(deltaRule)
	registerOp(deltaRuleBackward)
	registerOp(deltaRuleDecode)
}

// THREADS, STRIP, MAX_STRIPS and EXACT_EVERY of the CUDA sources.
const (
	deltaThreads    = 128
	deltaStrip      = 32
	deltaMaxStrips  = 4
	deltaExactEvery = 64
)

type deltaRuleArgs struct {
	qkv, gateA, gateB, aLog, dtBias, out     uint64
	links, u, stack                          uint64
	cached, slot, draft, state               uint64
	keyHeads, valueHeads, keySize, valueSize int32
	queryScale                               float32
	seqLen, depth                            int32
	rows, slots, cacheLen                    int32
}

type deltaRuleBackwardArgs struct {
	qkv, gateA, gateB, aLog, dtBias, links, u, dout   uint64
	dqkv, da, db, daLog, ddtBias                      uint64
	r, dq, dk, factors, exact, stack, checkpoints, dg uint64
	keyHeads, valueHeads, keySize, valueSize          int32
	queryScale                                        float32
	seqs, seqLen, depth                               int32
	wideParameters, accumulate                        uint32
}

// checkDeltaRule rejects the head sizes that have no kernel, and misaligned operands of vector accesses.
func checkDeltaRule(keySize, valueSize int, vectors ...device.Tensor) error {
	if keySize%deltaStrip != 0 || valueSize%deltaStrip != 0 || max(keySize, valueSize) > deltaMaxStrips*deltaStrip {
		return fmt.Errorf("unsupported key size %d or value size %d: the GPU kernels need 32, 64, 96 or 128", keySize, valueSize)
	}
	if aligned(vectors...) == 0 {
		return errors.New("operands are not aligned to 16 bytes")
	}
	return nil
}

func deltaLaunch(kernel string, typ device.DType, x, y, z int, args []byte) Launch {
	grid := [3]uint32{ceilDiv(x, 1), ceilDiv(y, 1), ceilDiv(z, 1)}
	return Launch{Kernel: entryName(kernel, typ), Grid: grid, Block: [3]uint32{deltaThreads, 1, 1}, Args: args}
}

// stripLaunch launches a pass over matrices of height × width, with a block for each strip, head and sequence.
func stripLaunch(kernel string, typ device.DType, height, width, heads, seqs int, args []byte) Launch {
	suffix := "_h128"
	if height == 32 {
		suffix = "_h32"
	}
	return deltaLaunch(kernel+suffix, typ, width/deltaStrip, heads, seqs, args)
}

func queryScale(keySize int) float32 { return float32(1 / math.Sqrt(float64(keySize))) }

func deltaRule(o *device.DeltaRule) ([]Launch, error) {
	if err := checkDeltaRule(o.KeySize, o.ValueSize, o.QKV, o.Scratch, o.Out, o.U); err != nil {
		return nil, err
	}
	return []Launch{stripLaunch("delta_rule", o.QKV.Type, o.KeySize, o.ValueSize, o.ValueHeads, o.Seqs, packArgs(deltaRuleArgs{
		qkv: addr(o.QKV), gateA: addr(o.A), gateB: addr(o.B), aLog: addr(o.ALog), dtBias: addr(o.DTBias), out: addr(o.Out),
		links: addr(o.Links), u: addr(o.U), stack: addr(o.Scratch),
		keyHeads: int32(o.KeyHeads), valueHeads: int32(o.ValueHeads), keySize: int32(o.KeySize), valueSize: int32(o.ValueSize),
		queryScale: queryScale(o.KeySize), seqLen: int32(o.SeqLen), depth: int32(o.Depth),
	}))}, nil
}

func deltaRuleDecode(o *device.DeltaRuleDecode) ([]Launch, error) {
	if err := checkDeltaRule(o.KeySize, o.ValueSize, o.QKV, o.State, o.Out); err != nil {
		return nil, err
	}
	return []Launch{stripLaunch("delta_rule_decode", o.QKV.Type, o.KeySize, o.ValueSize, o.ValueHeads, o.Slots+1, packArgs(deltaRuleArgs{
		qkv: addr(o.QKV), gateA: addr(o.A), gateB: addr(o.B), aLog: addr(o.ALog), dtBias: addr(o.DTBias), out: addr(o.Out),
		cached: addr(o.Cached), slot: addr(o.Slot), draft: addr(o.Draft), state: addr(o.State),
		keyHeads: int32(o.KeyHeads), valueHeads: int32(o.ValueHeads), keySize: int32(o.KeySize), valueSize: int32(o.ValueSize),
		queryScale: queryScale(o.KeySize), rows: int32(o.Rows), slots: int32(o.Slots), cacheLen: int32(o.CacheLen),
	}))}, nil
}

func deltaRuleBackward(o *device.DeltaRuleBackward) ([]Launch, error) {
	if err := checkDeltaRule(o.KeySize, o.ValueSize, o.QKV, o.U, o.DOut, o.Scratch, o.DQKV); err != nil {
		return nil, err
	}
	next := addr(o.Scratch)
	take := func(floats int) uint64 {
		start := next
		next += 4 * uint64(floats)
		return start
	}
	heads, states := o.Seqs*o.SeqLen*o.ValueHeads, o.Seqs*o.ValueHeads*o.KeySize*o.ValueSize
	args := packArgs(deltaRuleBackwardArgs{
		qkv: addr(o.QKV), gateA: addr(o.A), gateB: addr(o.B), aLog: addr(o.ALog), dtBias: addr(o.DTBias),
		links: addr(o.Links), u: addr(o.U), dout: addr(o.DOut),
		dqkv: addr(o.DQKV), da: addr(o.DA), db: addr(o.DB), daLog: addr(o.DALog), ddtBias: addr(o.DDTBias),
		r: take(heads * o.ValueSize), dq: take(heads * o.KeySize), dk: take(heads * o.KeySize),
		factors: take(heads * 4), exact: take(heads * deltaMaxStrips),
		stack: take(states * o.Depth), checkpoints: take(states * int(ceilDiv(o.SeqLen, deltaExactEvery))), dg: take(heads),
		keyHeads: int32(o.KeyHeads), valueHeads: int32(o.ValueHeads), keySize: int32(o.KeySize), valueSize: int32(o.ValueSize),
		queryScale: queryScale(o.KeySize), seqs: int32(o.Seqs), seqLen: int32(o.SeqLen), depth: int32(o.Depth),
		wideParameters: flag(o.DALog.Type == device.F32), accumulate: flag(o.Accumulate),
	})
	typ := o.QKV.Type
	return []Launch{
		stripLaunch("delta_rule_backward_values", typ, o.KeySize, o.ValueSize, o.ValueHeads, o.Seqs, args),
		stripLaunch("delta_rule_backward_keys", typ, o.ValueSize, o.KeySize, o.ValueHeads, o.Seqs, args),
		deltaLaunch("delta_rule_backward_rows", typ, int(ceilDiv(o.SeqLen, deltaThreads/32)), o.KeyHeads, o.Seqs, args),
		deltaLaunch("delta_rule_backward_gates", typ, o.ValueHeads, 1, 1, args),
	}, nil
}
