package hf

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/model"
)

// findTransposed returns the fused expert parameters that are stored as [experts,in,out]. As in
// transformers, the shape decides, so square matrices are never transposed.
func findTransposed(d *safetensors.Dir, cfg model.Config, canonical map[string]string) (params []string) {
	if !cfg.Packaging().TransposedExperts {
		return nil
	}
	shapes := map[string][]int64{}
	for stored, name := range canonical {
		t, _ := d.Tensor(stored)
		shapes[name] = t.Shape
	}
	for _, l := range cfg.Linears(0) {
		if l.In != l.Out && slices.Equal(shapes[l.Name], []int64{int64(l.Experts), int64(l.In), int64(l.Out)}) {
			params = append(params, l.Name[strings.LastIndexByte(l.Name, '.')+1:])
		}
	}
	return params
}

// decodeTransposed is decode for an [experts,out,in] parameter that is stored as [experts,in,out].
func decodeTransposed(from safetensors.Tensor, first int, dst []float32) {
	in, out, size := int(from.Shape[1]), int(from.Shape[2]), int(from.DType.Size())
	floats.InPieces(len(dst), func(begin, end int) {
		column := make([]float32, 32) // a tile of so many rows stays in the cache
		for row := (first + begin) / in; row*in < first+end; {
			rows := min(len(column), out-row%out)
			for c := range in {
				at := (row/out*in+c)*out + row%out
				floats.Decode(column[:rows], from.Data[at*size:(at+rows)*size], from.DType)
				for r, v := range column[:rows] {
					if i := (row+r)*in + c - first; i >= begin && i < end {
						dst[i] = v
					}
				}
			}
			row += rows
		}
	})
	matrix := in * out
	release(from, first/matrix*matrix*size, (first+len(dst))/matrix*matrix*size)
}

// transposeExperts makes x.Weight give the parameters of x.Layout.Transposed in their stored
// order. It holds one expert's matrix, and keeps sequential reads sequential.
func (x *Export) transposeExperts() {
	shapes := map[string][]int{}
	for _, p := range x.Config.Params() {
		if x.Layout.IsTransposed(p.Name) {
			shapes[p.Name] = p.Shape
		}
	}
	var held struct {
		param  string
		start  int
		values []float32
	}
	read := x.Weight
	x.Weight = func(param string, first int, dst []float32) error {
		shape := shapes[param]
		if shape == nil {
			return read(param, first, dst)
		}
		for out, in := shape[1], shape[2]; len(dst) > 0; {
			offset := first % (in * out)
			if start := first - offset; held.param != param || held.start != start {
				held.param = param
				held.start = start
				held.values = slices.Grow(held.values[:0], in*out)[:in*out]
				if err := read(param, start, held.values); err != nil {
					return err
				}
			}
			row, column := offset%out, offset/out
			n := min(len(dst), out-row)
			for i := range dst[:n] {
				dst[i] = held.values[(row+i)*in+column]
			}
			first, dst = first+n, dst[n:]
		}
		return nil
	}
}
