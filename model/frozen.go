package model

import "github.com/gofsdp/gofsdp/device"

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
