package ptx

// The interpreter and gofsdp's kernels have the same authors, so they could share a misreading of the PTX manual.
// These tests run PTX from an independent compiler, Triton. The sources are in tools/triton.

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// tritonCase is a launch of a Triton kernel and its expected results.
type tritonCase struct {
	grid [3]uint32
	// The kernel's parameters, in order.
	inputs  [][]byte
	outputs []tritonOutput
	scalars []uint32
}

// tritonOutput is the float64 reference for an output tensor, with an absolute tolerance per element.
type tritonOutput struct {
	name            string
	size            int // bytes per element: 2 for bf16, 4 for float32
	want, tolerance []float64
}

func (o *tritonOutput) add(want, tolerance float64) {
	o.want, o.tolerance = append(o.want, want), append(o.tolerance, tolerance)
}

// tritonCases maps kernel names to case generators. Sizes are not multiples of the tiles, to exercise the masks.
var tritonCases = map[string]func(*rand.Rand) tritonCase{
	"gemm": tritonGEMM, "attention": tritonAttention, "softmax": tritonSoftmax, "cumsum": tritonCumsum,
}

var errTritonMismatch = errors.New("result differs from the reference")

func TestTritonKernels(t *testing.T) {
	for name, generate := range tritonCases {
		t.Run(name, func(t *testing.T) {
			rng := random(t)
			c := generate(rng)
			k, l := loadTriton(t, name)
			l.Seed = rng.Uint64()
			for _, l.Order = range []Order{Forward, Reverse, Random} {
				for _, l.Eager = range []bool{false, true} {
					if err := c.check(k, l); err != nil {
						t.Errorf("order %v, eager copies %v: %v", l.Order, l.Eager, err)
					}
				}
			}
		})
	}
}

// TestTritonDetectsInterpreterFault is the control for TestTritonKernels. It makes the interpreter read the A
// fragment of mma in row-major instead of column-major order of its 8×8 blocks. A hand-written kernel with the same
// mistake would pass on that interpreter, but Triton's kernels must not.
func TestTritonDetectsInterpreterFault(t *testing.T) {
	for _, name := range []string{"gemm", "attention"} {
		t.Run(name, func(t *testing.T) {
			k, l := loadTriton(t, name)
			for i, p := range k.positions {
				if strings.HasPrefix(p.text, "mma.sync.aligned.m16n8k16") {
					a := k.code[i].vec2
					a[1], a[2] = a[2], a[1]
				}
			}
			if err := tritonCases[name](random(t)).check(k, l); !errors.Is(err, errTritonMismatch) {
				t.Errorf("got error %v, want a mismatch", err)
			}
		})
	}
}

// loadTriton parses a committed kernel, and the launch parameters in its first line.
func loadTriton(t *testing.T, name string) (*Kernel, Launch) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", "triton", name+".ptx"))
	if err != nil {
		t.Fatal(err)
	}
	l := Launch{Block: [3]uint32{0, 1, 1}, Workers: 1, Limit: 1 << 20}
	if _, err := fmt.Sscanf(string(text), "// threads=%d shared=%d", &l.Block[0], &l.Shared); err != nil {
		t.Fatalf("header of %s.ptx: %v", name, err)
	}
	m, err := Parse(name+".ptx", string(text))
	if err != nil {
		t.Fatal(err)
	}
	return m.Kernels[name], l
}

// check runs k and compares its outputs with the reference. Each tensor has a region of its exact size, so an access
// that a mask should prevent is a fault.
func (c tritonCase) check(k *Kernel, l Launch) error {
	var memory Regions
	for i, in := range c.inputs {
		memory = append(memory, &Region{Bytes: in, Name: fmt.Sprint("input ", i)})
	}
	for _, o := range c.outputs {
		nans := bytes.Repeat([]byte{0xff}, o.size*len(o.want)) // an unwritten element is a mismatch
		memory = append(memory, &Region{Bytes: nans, Name: o.name})
	}
	// Triton appends two scratch pointers to the parameters. These kernels do not use them, so they stay null.
	l.Grid, l.Args = c.grid, make([]byte, k.ArgsSize)
	for i, r := range memory {
		r.Base = uint64(i+1) << 32
		binary.LittleEndian.PutUint64(l.Args[k.Params[i].Offset:], r.Base)
	}
	for i, s := range c.scalars {
		binary.LittleEndian.PutUint32(l.Args[k.Params[len(memory)+i].Offset:], s)
	}
	if err := k.Run(l, memory); err != nil {
		return err
	}
	for j, o := range c.outputs {
		for i, want := range o.want {
			var element [4]byte // bf16 is the upper half of a float32
			copy(element[4-o.size:], memory[len(c.inputs)+j].Bytes[i*o.size:])
			got := float64(math.Float32frombits(word(element[:], 0)))
			if !(math.Abs(got-want) <= o.tolerance[i]) {
				return fmt.Errorf("%w: %s[%d] = %g, want %g ± %.2g", errTritonMismatch, o.name, i, got, want, o.tolerance[i])
			}
		}
	}
	return nil
}

// normalTensor returns n standard normal values truncated to bf16 (size 2) or float32 (size 4), and their encoding.
func normalTensor(rng *rand.Rand, n, size int) (values []float64, encoded []byte) {
	for range n {
		bits := math.Float32bits(float32(rng.NormFloat64())) & (math.MaxUint32 << (32 - 8*size))
		values = append(values, float64(math.Float32frombits(bits)))
		encoded = append(encoded, words(bits)[4-size:]...)
	}
	return values, encoded
}

// Unit roundoffs. The error of a float32 sum of n terms is at most about n·roundoffF32·Σ|term|.
const (
	roundoffBF16 = 0x1p-8
	roundoffF32  = 0x1p-24
)

func tritonGEMM(rng *rand.Rand) tritonCase {
	const m, n, k = 45, 48, 144 // five steps in k, so the three-stage pipeline reuses its buffers
	a, aBytes := normalTensor(rng, m*k, 2)
	b, bBytes := normalTensor(rng, k*n, 2)
	c := tritonOutput{name: "c", size: 4}
	for row := range m {
		for col := range n {
			var sum, magnitude float64
			for i := range k {
				term := a[row*k+i] * b[i*n+col]
				sum += term
				magnitude += math.Abs(term)
			}
			c.add(sum, k*roundoffF32*magnitude)
		}
	}
	return tritonCase{[3]uint32{2, 2, 1}, [][]byte{aBytes, bBytes}, []tritonOutput{c}, []uint32{m, n, k}}
}

func tritonAttention(rng *rand.Rand) tritonCase {
	const length, headSize, scale = 150, 32, 0.25
	q, qBytes := normalTensor(rng, length*headSize, 2)
	k, kBytes := normalTensor(rng, length*headSize, 2)
	v, vBytes := normalTensor(rng, length*headSize, 2)
	out, lse := tritonOutput{name: "out", size: 2}, tritonOutput{name: "lse", size: 4}
	for row := range length {
		scores := make([]float64, row+1)
		for col := range scores {
			for i := range headSize {
				scores[col] += scale * q[row*headSize+i] * k[col*headSize+i]
			}
		}
		logSum := logSumExp(scores)
		lse.add(logSum, 1e-5)
		for i := range headSize {
			var sum, magnitude float64
			for col, score := range scores {
				term := math.Exp(score-logSum) * v[col*headSize+i]
				sum += term
				magnitude += math.Abs(term)
			}
			// The kernel rounds the weights and the result to bf16.
			out.add(sum, roundoffBF16*(magnitude+math.Abs(sum))+1e-5)
		}
	}
	return tritonCase{
		[3]uint32{(length + 31) / 32, 1, 1},
		[][]byte{qBytes, kBytes, vBytes},
		[]tritonOutput{out, lse},
		[]uint32{length, math.Float32bits(scale)},
	}
}

func tritonSoftmax(rng *rand.Rand) tritonCase {
	const rows, n = 3, 201
	x, xBytes := normalTensor(rng, rows*n, 4)
	out := tritonOutput{name: "out", size: 4}
	for row := range slices.Chunk(x, n) {
		logSum := logSumExp(row)
		for _, value := range row {
			want := math.Exp(value - logSum)
			out.add(want, 1e-5*want)
		}
	}
	return tritonCase{[3]uint32{rows, 1, 1}, [][]byte{xBytes}, []tritonOutput{out}, []uint32{n}}
}

func tritonCumsum(rng *rand.Rand) tritonCase {
	const rows, n = 3, 201
	x, xBytes := normalTensor(rng, rows*n, 4)
	out := tritonOutput{name: "out", size: 4}
	for row := range slices.Chunk(x, n) {
		var sum, magnitude float64
		for _, value := range row {
			sum += value
			magnitude += math.Abs(value)
			out.add(sum, n*roundoffF32*magnitude)
		}
	}
	return tritonCase{[3]uint32{rows, 1, 1}, [][]byte{xBytes}, []tritonOutput{out}, []uint32{n}}
}

func logSumExp(x []float64) float64 {
	var sum float64
	for _, value := range x {
		sum += math.Exp(value)
	}
	return math.Log(sum)
}
