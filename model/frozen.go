package model

import "github.com/gofsdp/gofsdp/device"

// freezingEmitter is an Emitter whose parameters may be frozen. It removes operations that contribute
// to no trained parameter's gradient, and its Grad returns scratch memory for a frozen one.
type freezingEmitter interface {
	Trains(param string) bool
}

// trains reports whether one of the model's own parameters needs a gradient.
func trains(e Emitter, param string) bool {
	f, ok := e.(freezingEmitter)
	return !ok || f.Trains(param)
}

// gradPair is Emitter.Grad for two parameters whose gradients one operation either writes or accumulates.
// If it accumulates, the scratch memory of a frozen one is zeroed first.
func gradPair(e Emitter, first, second string) (dFirst, dSecond device.Tensor, accumulate bool) {
	dFirst, addsFirst := e.Grad(first)
	dSecond, addsSecond := e.Grad(second)
	if addsFirst != addsSecond {
		scratch := dFirst
		if addsFirst {
			scratch = dSecond
		}
		e.Emit("frozen.zero", &device.Fill{Dst: scratch, N: int(scratch.Len)})
	}
	return dFirst, dSecond, addsFirst || addsSecond
}
