package device_test

import (
	"testing"

	. "github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

func TestCausalConvGradient(t *testing.T) {
	trials(t, 6, func(t *testing.T, m optest.Memory, between func(int, int) int) {
		seqs, seqLen, channels := between(1, 2), between(1, 20), between(1, 5)
		start, end := m.Trees(seqs, seqLen)
		links, _ := m.Links(start, end, seqLen)
		n := seqs * seqLen * channels
		f := &CausalConv{
			X: m.Normal(F64, n, 0, 1), Weight: m.Normal(F64, channels*ConvWidth, 0, 1), Links: links, Out: m.Blank(F64, n),
			Seqs: seqs, SeqLen: seqLen, Channels: channels,
		}
		b := &CausalConvBackward{
			X: f.X, Weight: f.Weight, Links: links, DOut: m.Normal(F64, n, 0, 1), DX: m.Blank(F64, n),
			Seqs: seqs, SeqLen: seqLen, Channels: channels, Accumulate: between(0, 1) == 1,
		}
		var base []float64
		b.Scratch = m.Blank(F64, b.ScratchLen())
		b.DWeight, base = accumulator(m, channels*ConvWidth, b.Accumulate)
		mustRun(t, f)
		mustRun(t, b)
		checkGradients(t, func() []output {
			f.Reference()
			return []output{{f.Out.F64(), b.DOut.F64()}}
		}, []gradient{{"X", f.X, b.DX, nil}, {"Weight", f.Weight, b.DWeight, base}})
	})
}

func TestDeltaRuleGradient(t *testing.T) {
	trials(t, 6, func(t *testing.T, m optest.Memory, between func(int, int) int) {
		f := &DeltaRule{
			Seqs: between(1, 2), SeqLen: between(1, 16), KeyHeads: between(1, 2),
			KeySize: between(2, 5), ValueSize: between(1, 5),
		}
		f.ValueHeads = f.KeyHeads * between(1, 2)
		start, end := m.Trees(f.Seqs, f.SeqLen)
		f.Links, f.Depth = m.Links(start, end, f.SeqLen)
		normal := func(n int) Tensor { return m.Normal(F64, n, 0, 1) }
		like := func(x Tensor) Tensor { return m.Blank(F64, int(x.Len)) }
		rows := f.Seqs * f.SeqLen
		dout := normal(rows * f.ValueHeads * f.ValueSize)
		f.QKV = normal(int(dout.Len) + rows*2*f.KeyHeads*f.KeySize)
		f.A = normal(rows * f.ValueHeads)
		f.B = normal(rows * f.ValueHeads)
		f.ALog = m.Normal(F64, f.ValueHeads, -1, 1)
		f.DTBias = normal(f.ValueHeads)
		f.Out = like(dout)
		f.U = like(dout)
		if n := f.ScratchLen(); n > 0 {
			f.Scratch = m.Blank(F64, n)
		}
		b := &DeltaRuleBackward{
			QKV: f.QKV, A: f.A, B: f.B, ALog: f.ALog, DTBias: f.DTBias, Links: f.Links, U: f.U, DOut: dout,
			DQKV: like(f.QKV), DA: like(f.A), DB: like(f.B), Seqs: f.Seqs, SeqLen: f.SeqLen, Depth: f.Depth,
			KeyHeads: f.KeyHeads, ValueHeads: f.ValueHeads, KeySize: f.KeySize, ValueSize: f.ValueSize, Accumulate: between(0, 1) == 1,
		}
		var baseALog, baseBias []float64
		b.Scratch = m.Blank(F64, b.ScratchLen())
		b.DALog, baseALog = accumulator(m, f.ValueHeads, b.Accumulate)
		b.DDTBias, baseBias = accumulator(m, f.ValueHeads, b.Accumulate)
		mustRun(t, f)
		mustRun(t, b)
		checkGradients(t, func() []output {
			f.Reference()
			return []output{{f.Out.F64(), dout.F64()}}
		}, []gradient{
			{"QKV", f.QKV, b.DQKV, nil},
			{"A", f.A, b.DA, nil},
			{"B", f.B, b.DB, nil},
			{"ALog", f.ALog, b.DALog, baseALog},
			{"DTBias", f.DTBias, b.DDTBias, baseBias},
		})
	})
}
