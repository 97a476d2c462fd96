package model

import (
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
)

// plainEmitter is the Emitter of full fine-tuning without further features. It records the cuts of the
// operations. A test embeds it, and overrides the methods of one feature.
type plainEmitter struct{ cuts []string }

func (e *plainEmitter) Emit(cut string, _ device.Op)      { e.cuts = append(e.cuts, cut) }
func (e *plainEmitter) EmitInt8(cut string, op device.Op) { e.Emit(cut, op) }

func (*plainEmitter) Value(_ string, typ device.DType, n int) device.Tensor {
	return device.Tensor{Type: typ, Len: int64(n)}
}

func (*plainEmitter) Weight(string) device.Tensor               { return device.Tensor{} }
func (*plainEmitter) Grad(string) (device.Tensor, bool)         { return device.Tensor{}, false }
func (*plainEmitter) Trains(string) bool                        { return true }
func (*plainEmitter) Adapters() *AdapterOperands                { return nil }
func (*plainEmitter) DropoutRate() float64                      { return 0 }
func (*plainEmitter) Transposition(_, _ int) device.Tensor      { return device.Tensor{} }
func (*plainEmitter) NF4(string) (codes, absmax device.Tensor)  { return codes, absmax }
func (*plainEmitter) OneGroup() device.Tensor                   { return device.Tensor{} }
func (*plainEmitter) Int8(string) (codes, scales device.Tensor) { return codes, scales }
func (*plainEmitter) OnRows(_, _ int) (end func())              { return func() {} }
func (*plainEmitter) AppliesTemperature() bool                  { return false }

func (*plainEmitter) WeightRows(func(device.Tensor)) func(string, device.Tensor) device.Tensor {
	return nil
}

type temperedEmitter struct{ *plainEmitter }

func (temperedEmitter) AppliesTemperature() bool { return true }

func TestHeadLossAppliesTemperatureInTrainingOrOnRequest(t *testing.T) {
	d := Decoder{Hidden: 4, Vocab: 8, Type: device.F32, Seqs: 1, SeqLen: 2, HeadRows: 2, Temperature: 0.5}
	for _, c := range []struct{ backward, requested, want bool }{{false, false, false}, {false, true, true}, {true, false, true}} {
		recorder := &plainEmitter{}
		var e Emitter = recorder
		if c.requested {
			e = temperedEmitter{recorder}
		}
		in := Inputs{Targets: e.Value("targets", device.I32, d.Rows())}
		x := e.Value("x", d.Type, d.Rows()*d.Hidden)
		d.HeadLoss(e, in, Stream{Delta: x}, e.Value("loss", device.F32, d.Rows()), c.backward)
		if got := slices.Contains(recorder.cuts, "head.temperature"); got != c.want {
			t.Errorf("%+v: emitted %v", c, recorder.cuts)
		}
	}
}
