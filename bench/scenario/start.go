package scenario

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/model"
)

const (
	// seed generates all weights and tokens, so that every program starts from the same ones.
	seed = 1
	// maxTokens caps the size of the token file; rows are reused if a scenario needs more.
	maxTokens = 1 << 22
)

// optimizer holds the hyperparameters for all programs: typical values, with a learning
// rate that moves the loss within a few steps without diverging.
var optimizer = Optimizer{LR: 3e-4, Beta1: 0.9, Beta2: 0.95, Eps: 1e-8, WeightDecay: 0.1, Clip: 1}

// inputs manages the initial weights and tokens in a temporary directory. A model's files
// are written once and shared by all scenarios.
type inputs struct {
	dir    string
	models map[string]string // weights directory, by model name
	tokens map[string]string // token file, by vocabulary size, sequence length and row count
}

func newInputs() (*inputs, error) {
	dir, err := os.MkdirTemp("", "gofsdp-bench-")
	return &inputs{dir: dir, models: map[string]string{}, tokens: map[string]string{}}, err
}

// Close removes the temporary directory.
func (s *inputs) Close() error { return os.RemoveAll(s.dir) }

// weights returns a Hugging Face directory with newly initialized fp32 weights for the
// model. Writing it holds at most one parameter in memory.
func (s *inputs) weights(name string, c model.Config) (string, error) {
	if dir, ok := s.models[name]; ok {
		return dir, nil
	}
	if err := record.CheckSpace(s.dir, 4*c.NumParams()); err != nil {
		return "", err
	}
	params := map[string]model.Param{}
	for _, p := range c.Params() {
		params[p.Name] = p
	}
	dir := filepath.Join(s.dir, fmt.Sprintf("model-%d", len(s.models)))
	err := hf.WriteHuggingFace(dir, hf.Export{Config: c, Weight: func(param string, first int, dst []float32) error {
		c.InitParam(dst, params[param], seed, first)
		return nil
	}})
	if err != nil {
		return "", err
	}
	s.models[name] = dir
	return dir, nil
}

// rows returns the path of a token file for the workload, in the format of Task.Tokens.
func (s *inputs) rows(w *Work, vocab int) (string, error) {
	rows := 1
	for _, c := range w.Cases {
		rows = max(rows, (w.Warm+w.Timed)*int(w.tokensOf(c))/w.Length)
	}
	rows = max(min(rows, maxTokens/(w.Length+1)), 1)
	key := fmt.Sprintf("%d-%d-%d", vocab, w.Length, rows)
	if path, ok := s.tokens[key]; ok {
		return path, nil
	}
	text := make([]byte, 0, 4*rows*(w.Length+1))
	for _, t := range tokens(rows*(w.Length+1), vocab) {
		text = binary.LittleEndian.AppendUint32(text, uint32(t))
	}
	path := filepath.Join(s.dir, "tokens-"+key)
	if err := os.WriteFile(path, text, 0o600); err != nil {
		return "", err
	}
	s.tokens[key] = path
	return path, nil
}

// tokens returns n deterministic pseudo-random tokens. Low IDs are frequent (token/vocab
// is u³ for a uniform u), so that a model's loss falls in its first steps as it learns the
// frequencies.
func tokens(n, vocab int) []int32 {
	rng := rand.New(rand.NewPCG(seed, uint64(vocab)))
	all := make([]int32, n)
	for i := range all {
		all[i] = min(int32(math.Pow(rng.Float64(), 3)*float64(vocab)), int32(vocab-1))
	}
	return all
}

// task returns the Task that all programs share; the caller sets Out for each run.
func (s *inputs) task(w Work) (Task, error) {
	t := Task{Format: TaskFormat, Work: w}
	if w.Kind != Steps {
		return t, nil
	}
	src, err := model.Resolve(w.Model)
	if err != nil {
		return t, err
	}
	t.Optimizer = optimizer
	var errWeights, errRows error
	t.Start, errWeights = s.weights(w.Model, src.Config)
	t.Tokens, errRows = s.rows(&w, src.Config.Vocab)
	return t, errors.Join(errWeights, errRows)
}
