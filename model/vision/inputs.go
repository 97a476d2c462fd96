package vision

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
)

// Inputs are the tensors that describe one image. Its patches are ordered by token, and then within
// the token, and padding follows them. In Patches, the tokens are in raster order. In the blocks and
// the other inputs they are grouped by window, if the tower has windows.
type Inputs struct {
	Patches  device.Tensor // [patches,PatchLen] F32
	Cos, Sin device.Tensor // [patches,head size/2] F32
	Pos      device.Tensor // [patches] I32: the numbers from 0; it is constant, and not among the Fields

	// If any block attends to the whole image:
	Length device.Tensor // [1] I32: the patches without padding

	// With a position table:
	Taps       device.Tensor // [4,patches] I32: its rows
	TapWeights device.Tensor // as Taps, F32

	// With windows:
	Order, Slot device.Tensor // [tokens] I32: the raster index of each token in the blocks, and the inverse
	Start, End  device.Tensor // [patches] I32: the range of each patch's window
}

// Input describes a field of Inputs.
type Input struct {
	Tensor *device.Tensor
	Name   string
	Type   device.DType
	Len    int
}

// Fields describes the fields of in that the host fills for an image that is padded to that many tokens.
func (t Tower) Fields(in *Inputs, tokens int) []Input {
	n := t.Patches(tokens)
	windowed := 0
	for l := range t.Layers {
		if t.isWindowed(l) {
			windowed++
		}
	}
	fields := []Input{
		{&in.Patches, "patches", device.F32, n * t.PatchLen()},
		{&in.Cos, "patch cosines", device.F32, n * t.headSize() / 2},
		{&in.Sin, "patch sines", device.F32, n * t.headSize() / 2},
	}
	if windowed < t.Layers {
		fields = append(fields, Input{&in.Length, "number of patches", device.I32, 1})
	}
	if t.PositionGrid > 0 {
		fields = append(fields,
			Input{&in.Taps, "position table rows", device.I32, taps * n},
			Input{&in.TapWeights, "position table weights", device.F32, taps * n})
	}
	if windowed > 0 {
		fields = append(fields,
			Input{&in.Order, "token order", device.I32, tokens},
			Input{&in.Slot, "token slots", device.I32, tokens},
			Input{&in.Start, "window starts", device.I32, n},
			Input{&in.End, "window ends", device.I32, n})
	}
	return fields
}

// Stage fills the Fields of in, which are in host memory, for an image of rows × columns tokens. It
// leaves the image's own part of in.Patches to the caller.
func (t Tower) Stage(in Inputs, rows, columns int) {
	length := t.Patches(rows * columns)
	clear(in.Patches.F32()[length*t.PatchLen():])
	if !in.Length.Absent() {
		in.Length.I32()[0] = int32(length)
	}
	var order []int32
	if !in.Order.Absent() {
		t.stageWindows(in, rows, columns)
		order = in.Order.I32()
	}
	merge := t.MergeSize
	patches := make([]coordinates, length)
	for p := range patches {
		token, within := p/(merge*merge), p%(merge*merge)
		if order != nil {
			token = int(order[token])
		}
		patches[p] = coordinates{token/columns*merge + within/merge, token%columns*merge + within%merge}
	}
	t.stageAngles(in, patches, max(rows, columns)*merge)
	if t.PositionGrid > 0 {
		t.stageTaps(in, patches, rows*merge, columns*merge)
	}
}

// coordinates locate a patch in its image.
type coordinates struct{ y, x int }

// stageWindows groups the tokens by window. Windows are smaller at the right and the bottom, and the
// padding forms windows of its own.
func (t Tower) stageWindows(in Inputs, rows, columns int) {
	order, slot := in.Order.I32(), in.Slot.I32()
	start, end := in.Start.I32(), in.End.I32()
	first, next := 0, 0 // the current window's tokens
	add := func(token int) {
		order[next] = int32(token)
		slot[token] = int32(next)
		next++
	}
	closeWindow := func() {
		for p := t.Patches(first); p < t.Patches(next); p++ {
			start[p] = int32(t.Patches(first))
			end[p] = int32(t.Patches(next))
		}
		first = next
	}
	for top := 0; top < rows; top += t.Window {
		for left := 0; left < columns; left += t.Window {
			for y := top; y < min(top+t.Window, rows); y++ {
				for x := left; x < min(left+t.Window, columns); x++ {
					add(y*columns + x)
				}
			}
			closeWindow()
		}
	}
	for next < len(order) {
		for range min(t.Window*t.Window, len(order)-next) {
			add(next)
		}
		closeWindow()
	}
}

// stageAngles fills RoPE's tables for an image whose longer side has that many patches.
func (t Tower) stageAngles(in Inputs, patches []coordinates, side int) {
	cos, sin := in.Cos.F32(), in.Sin.F32()
	clear(cos)
	clear(sin)
	quarter := t.headSize() / 4
	axisCos, axisSin := t.axisTables(side)
	for p, c := range patches {
		for axis, at := range []int{c.y, c.x} { // the first half of the pairs follows the row
			copy(cos[(2*p+axis)*quarter:], axisCos[at*quarter:][:quarter])
			copy(sin[(2*p+axis)*quarter:], axisSin[at*quarter:][:quarter])
		}
	}
}

// stageTaps fills the interpolation of the position table for an image of height × width patches.
func (t Tower) stageTaps(in Inputs, patches []coordinates, height, width int) {
	index, weight := in.Taps.I32(), in.TapWeights.F32()
	clear(index)
	clear(weight)
	padded := len(index) / taps
	for p, c := range patches {
		for tap := range taps {
			row, rowWeight := t.interpolate(c.y, height, tap/2)
			column, columnWeight := t.interpolate(c.x, width, tap%2)
			index[tap*padded+p] = int32(row*t.PositionGrid + column)
			weight[tap*padded+p] = rowWeight * columnWeight
		}
	}
}

// interpolate returns the table's entry below (tap 0) or above (tap 1) patch i of n along one axis,
// and its linear weight. The corners are aligned.
func (t Tower) interpolate(i, n, tap int) (entry int, weight float32) {
	at := float32(i*(t.PositionGrid-1)) / float32(max(n-1, 1))
	weight = at - float32(int(at))
	if tap == 0 {
		weight = 1 - weight
	}
	return min(int(at)+tap, t.PositionGrid-1), weight
}

// axisTables returns RoPE's tables for n positions along one axis, [n,head size/4], rounded as in transformers.
func (t Tower) axisTables(n int) (cos, sin []float32) {
	quarter := t.headSize() / 4
	cos, sin = make([]float32, n*quarter), make([]float32, n*quarter)
	for j := range quarter {
		frequency := 1 / float32(math.Pow(t.RopeTheta, float64(float32(j)/float32(quarter))))
		for p := range n {
			s, c := math.Sincos(float64(float32(p) * frequency))
			cos[p*quarter+j], sin[p*quarter+j] = float32(c), float32(s)
		}
	}
	return cos, sin
}
