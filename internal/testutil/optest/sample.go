package optest

import (
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// SampleCase is a device.Sample of one row, with its expected results.
type SampleCase struct {
	Name string
	Op   *device.Sample

	token            int32
	logProb, entropy float64
}

// Check compares got, which is Op or a copy after it has run, with the expected results.
func (c SampleCase) Check(got device.Op) error {
	o := got.(*device.Sample)
	near := func(got, want float64) bool { return math.Abs(got-want) < 1e-5 || math.IsNaN(got) && math.IsNaN(want) }
	token := o.Token.I32()[0]
	logProb := At(o.LogProb, 0)
	entropy := At(o.Entropy, 0)
	if token != c.token || !near(logProb, c.logProb) || !near(entropy, c.entropy) {
		return fmt.Errorf("%s: token %d, log-probability %v, entropy %v; want %d, %v, %v", c.Name, token, logProb, entropy, c.token, c.logProb, c.entropy)
	}
	if !o.ModelLogProb.Absent() && !near(At(o.ModelLogProb, 0), c.modelLogProb(o.Logits)) {
		return fmt.Errorf("%s: log-probability %v at temperature 1, want %v", c.Name, At(o.ModelLogProb, 0), c.modelLogProb(o.Logits))
	}
	return nil
}

func (c SampleCase) modelLogProb(logits device.Tensor) float64 {
	if c.token < 0 {
		return math.NaN()
	}
	own, sum := At(logits, int(c.token)), 0.0
	for _, x := range logits.F32() {
		sum += math.Exp(float64(x) - own)
	}
	return -math.Log(sum)
}

// qwen35 is the size of Qwen3.5's vocabulary.
const qwen35 = 248320

// logitRow returns logits that all equal others, except those in set.
func logitRow(m Memory, vocab int, others float64, set map[int]float64) device.Tensor {
	row := m.Floats(device.F32, vocab, func(int) float64 { return others })
	for i, x := range set {
		Set(row, i, x)
	}
	return row
}

// SampleCases returns edge cases whose results are known in closed form.
func SampleCases(m Memory) []SampleCase {
	type logits = map[int]float64
	op := func(vocab int, others float64, set logits, temperature, uniform float64) *device.Sample {
		return m.Sample(logitRow(m, vocab, others, set), temperature, uniform)
	}
	inf := math.Inf(1)
	nan := math.NaN()
	ln3 := math.Log(3)
	ties := logits{1030: 5, 2047: 5, 3110: 5}
	cases := []SampleCase{
		{"greedy takes the first maximum", op(5000, -inf, ties, 0, 0.9), 1030, -ln3, ln3},
		{"uniform 0 skips masked tokens", op(5000, -inf, ties, 1, 0), 1030, -ln3, ln3},
		{"last token of a chunk", op(5000, -inf, ties, 1, 0.5), 2047, -ln3, ln3},
		{"target rounded up to the sum", op(5000, -inf, ties, 1, 1), 3110, -ln3, ln3},
		{"tiny temperature", op(5000, 4.99, ties, 1e-37, 0.9), 3110, -ln3, ln3},
		{"temperature 2", op(1025, -1e30, logits{3: 0, 1024: 2 * ln3}, 2, 0.26), 1024, math.Log(0.75), math.Log(4) - 0.75*ln3},
		{"flat large vocabulary", op(qwen35, -1000, nil, 1, 248000.5/qwen35), 248000, -math.Log(qwen35), math.Log(qwen35)},
		{"greedy beyond 32 chunks", op(40000, 0, logits{39999: 200}, 0, 0), 39999, 0, 0},
		{"target rounded up, beyond 32 chunks", op(33000, -inf, logits{32800: 5}, 1, 1), 32800, 0, 0},
		{"target on a boundary", op(4, 0, nil, 1, 0.5), 2, -math.Log(4), math.Log(4)},
		{"NaN among masked tokens", op(2100, -inf, logits{0: 1, 2099: nan}, 1, 0), -1, nan, nan},
		{"greedy with a NaN", op(2100, 0, logits{7: nan}, 0, 0), -1, nan, nan},
		{"infinite logit", op(2100, 0, logits{1500: inf}, 1, 0.5), -1, nan, nan},
		{"all masked", op(40, -inf, nil, 1, 0.5), -1, nan, nan},
	}
	// A GPU searches the chunks, and then one chunk, with a prefix sum over 32 lanes. These are its strides.
	const flat = 17 * device.SampleChunk
	for lane := int32(1); lane < 32; lane *= 2 {
		token := lane*device.SampleChunk + lane
		cases = append(cases, SampleCase{
			fmt.Sprint("lane ", lane), op(flat, 0, nil, 1, (float64(token)+0.5)/flat), token, -math.Log(flat), math.Log(flat),
		})
	}
	for last := 32; last < device.SampleChunk; last += 32 {
		cases = append(cases, SampleCase{fmt.Sprint("last token ", last), op(last+1, -inf, logits{last: 0}, 1, 0.5), int32(last), 0, 0})
	}
	return slices.Concat(cases, nucleusCases(m, 17*device.SampleChunk+100))
}

// NucleusCases returns the top-p cases of SampleCases at Qwen3.5's vocabulary.
func NucleusCases(m Memory) []SampleCase { return nucleusCases(m, qwen35) }

// nucleusCases needs a vocabulary that 4 divides.
func nucleusCases(m Memory, vocab int) []SampleCase {
	type logits = map[int]float64
	op := func(others float64, set logits, temperature, topP, uniform float64) *device.Sample {
		return m.WithTopP(m.Sample(logitRow(m, vocab, others, set), temperature, uniform), topP)
	}
	const almost1 = 1 - 0x1p-24
	inf, nan := math.Inf(1), math.NaN()
	last, flat := vocab-1, math.Log(float64(vocab))
	// At temperature 2, the last token has probability 1/2, and four others have 1/8.
	ties := logits{last: 4 * math.Ln2, 5: 0, 1023: 0, 9000: 0, last - 1: 0}
	const half, eighth, entropy = -math.Ln2, -3 * math.Ln2, 2 * math.Ln2
	// Token 777 has probability 0.99, and all others share the rest.
	dominant := logits{777: math.Log(99 * float64(last))}
	dominantEntropy := -0.99*math.Log(0.99) - 0.01*math.Log(0.01/float64(last))
	return []SampleCase{
		{"the likeliest token comes first", op(-inf, ties, 2, 0.7, 0.666), int32(last), half, entropy},
		{"first tie at the cut-off", op(-inf, ties, 2, 0.7, 0.667), 5, eighth, entropy},
		{"second tie at the cut-off", op(-inf, ties, 2, 0.7, 0.834), 1023, eighth, entropy},
		{"later ties are cut off", op(-inf, ties, 2, 0.7, almost1), 1023, eighth, entropy},
		{"top-p near 1 skips masked tokens", op(-inf, ties, 2, almost1, almost1), int32(last - 1), eighth, entropy},
		{"top-p 0 keeps one token", op(-inf, ties, 2, 0, 0.9), int32(last), half, entropy},
		{"top-p 1 keeps the order of ids", op(-inf, ties, 2, 1, 0.3), 9000, eighth, entropy},
		{"uniform 0 in a nucleus", op(-inf, ties, 2, 0.7, 0), int32(last), half, entropy},
		{"one dominant token", op(0, dominant, 1, 0.95, almost1), 777, math.Log(0.99), dominantEntropy},
		{"flat logits", op(-7, nil, 0.8, 0.75, almost1), int32(vocab/4*3 - 1), -flat, flat},
		{"greedy ignores top-p", op(3, nil, 0, 0.5, 0.9), 0, -flat, flat},
		{"adjacent logits", op(-inf, logits{1: 1, 2: 1 + 0x1p-23}, 1, 0.9, 0.6), 1, half, math.Ln2},
		{"top-p at a tiny temperature", op(4.99, logits{8: 5, last: 5}, 1e-37, 0.9, 0.6), int32(last), half, math.Ln2},
		{"top-p with a NaN", op(0, logits{last: nan}, 1, 0.9, 0.5), -1, nan, nan},
		{"top-p with all masked", op(-inf, nil, 1, 0.9, 0.5), -1, nan, nan},
	}
}
