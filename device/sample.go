package device

import (
	"cmp"
	"math"
	"slices"
)

func init() { register(&Sample{}) }

// SampleChunk is the number of logits in each partial sum of Sample's kernels.
const SampleChunk = 1024

// SampleParts returns the length of Sample.Parts: four statistics for each chunk of each row.
func SampleParts(rows, vocab int) int { return 4 * rows * ((vocab + SampleChunk - 1) / SampleChunk) }

// Sample draws a token for each row from p = softmax(Logits/Temperature): the first one whose
// cumulative probability exceeds Uniform. A kernel's rounding may move the boundaries between
// tokens, but it never draws a token of probability 0, and rows do not affect each other.
//
// With a TopP below 1, the tokens are instead sorted by descending logit and then by id. The nucleus ends
// with the first whose cumulative probability reaches TopP, and the token is the first that reaches Uniform
// times the probability of the nucleus. LogProb and Entropy are still those of p.
//
// A Temperature of 0 takes the first greatest logit, and p is softmax(Logits). If a row has a NaN,
// or its greatest logit is infinite, its Token is −1, and its other results are NaN.
type Sample struct {
	Logits      Tensor `op:"r"`       // [Rows,Vocab] F32
	Temperature Tensor `op:"r"`       // [1] F32
	Uniform     Tensor `op:"r"`       // [Rows] F32, in [0,1)
	Parts       Tensor `op:"scratch"` // [SampleParts(Rows,Vocab)] F32
	Token       Tensor `op:"w"`       // [Rows] I32
	LogProb     Tensor `op:"w"`       // [Rows] F32: ln p[Token]
	Entropy     Tensor `op:"w"`       // [Rows] F32: −Σ p·ln p

	Rows, Vocab int

	TopP         Tensor `op:"r"` // [1] F32; optional
	ModelLogProb Tensor `op:"w"` // [Rows] F32: LogProb at temperature 1; optional
}

// Check implements Op.
func (o *Sample) Check() error {
	c, typ := check(o), o.Logits.Type
	c.positive("Rows", o.Rows)
	c.positive("Vocab", o.Vocab)
	c.tensor("Logits", o.Logits, false, o.Rows*o.Vocab, F32, F64)
	c.tensor("Temperature", o.Temperature, false, 1, typ)
	c.tensor("Uniform", o.Uniform, false, o.Rows, typ)
	c.tensor("Parts", o.Parts, false, SampleParts(o.Rows, o.Vocab), typ)
	c.tensor("Token", o.Token, false, o.Rows, I32)
	c.tensor("LogProb", o.LogProb, false, o.Rows, typ)
	c.tensor("Entropy", o.Entropy, false, o.Rows, typ)
	c.tensor("TopP", o.TopP, true, 1, typ)
	c.tensor("ModelLogProb", o.ModelLogProb, true, o.Rows, typ)
	return c.err()
}

// Cost implements Op.
func (o *Sample) Cost() Cost {
	return Cost{7 * o.Logits.Len, bytesOf(o.Logits, o.Uniform, o.Token, o.LogProb, o.Entropy, o.ModelLogProb)}
}

// Reference implements Op.
func (o *Sample) Reference() {
	logits, temperature := load(o.Logits), load(o.Temperature)[0]
	topP := 1.0
	if !o.TopP.Absent() {
		topP = load(o.TopP)[0]
	}
	logProb, entropy := make([]float64, o.Rows), make([]float64, o.Rows)
	modelLogProb := slices.Repeat([]float64{math.NaN()}, o.Rows)
	for t, u := range load(o.Uniform) {
		row := logits[t*o.Vocab:][:o.Vocab]
		var token int32
		token, logProb[t], entropy[t] = sampleRow(row, temperature, u)
		if token >= 0 && temperature > 0 && topP < 1 {
			token = sampleNucleus(row, temperature, topP, u)
			logProb[t] = logProbOf(row, token, temperature)
		}
		if token >= 0 {
			modelLogProb[t] = logProbOf(row, token, 1)
		}
		o.Token.I32()[t] = token
	}
	store(o.LogProb, logProb)
	store(o.Entropy, entropy)
	if !o.ModelLogProb.Absent() {
		store(o.ModelLogProb, modelLogProb)
	}
}

func logProbOf(logits []float64, token int32, temperature float64) float64 {
	rowMax, sum := slices.Max(logits), 0.0
	for _, x := range logits {
		sum += math.Exp((x - rowMax) / temperature)
	}
	return (logits[token]-rowMax)/temperature - math.Log(sum)
}

func sampleNucleus(logits []float64, temperature, topP, u float64) int32 {
	order := make([]int32, len(logits))
	for i := range order {
		order[i] = int32(i)
	}
	slices.SortFunc(order, func(a, b int32) int { return cmp.Or(cmp.Compare(logits[b], logits[a]), cmp.Compare(a, b)) })
	cumulative, sum := make([]float64, len(order)), 0.0
	for i, id := range order {
		sum += math.Exp((logits[id] - logits[order[0]]) / temperature)
		cumulative[i] = sum
	}
	last, _ := slices.BinarySearch(cumulative, topP*sum)
	drawn, _ := slices.BinarySearch(cumulative[:last], u*cumulative[last])
	return order[drawn]
}

func sampleRow(logits []float64, temperature, u float64) (token int32, logProb, entropy float64) {
	greedy := !(temperature > 0)
	if greedy {
		temperature = 1
	}
	rowMax, sum := slices.Max(logits), 0.0
	for _, x := range logits {
		sum += math.Exp((x - rowMax) / temperature)
	}
	if math.IsNaN(sum) {
		return -1, sum, sum
	}
	logSum, cumulative := math.Log(sum), 0.0
	for i, x := range logits {
		logP := (x-rowMax)/temperature - logSum
		if p := math.Exp(logP); p > 0 {
			if cumulative <= u {
				token, logProb = int32(i), logP
			}
			cumulative, entropy = cumulative+p, entropy-p*logP
		}
	}
	if greedy {
		return int32(slices.Index(logits, rowMax)), -logSum, entropy
	}
	return token, logProb, entropy
}
