package train

import (
	"context"
	"errors"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/checkpoint/retain"
	"github.com/gofsdp/gofsdp/internal/train/loader"
)

// originals is what checkpoints and exports take from the model's files, as it was when the run started.
type originals struct {
	tokenizerDir string          // of the model or the continued adapter, with any new tokens
	files        retain.Files    // on rank 0
	weights      *retain.Weights // nil if they are fresh, or if the engine has all that the export needs
}

// holdOriginals sets r.originals. It needs the final plan.
func (r *Run) holdOriginals() (err error) {
	o := &r.originals
	if o.tokenizerDir, err = loader.TokenizerDir(r.Model, r.initial); err != nil || r.Work.SkipWeights {
		return err
	}
	dirs := []string{r.Model.Dir, o.tokenizerDir}
	if tok := r.Data.Tokenizer; tok != nil {
		dirs = append(dirs, tok.Dir())
		if len(r.newTokens) > 0 {
			o.tokenizerDir = tok.Dir()
		}
	}
	exports := r.Plan.Rank == 0
	if exports {
		if o.files, err = retain.ReadFiles(dirs...); err != nil {
			return err
		}
	}
	if r.weights != nil && (r.Plan.Adapter != nil || r.Plan.Parts != nil || exports && r.layout.NeedsSource()) {
		o.weights, err = retain.OpenWeights(r.Model.Dir, r.baseModel.Config)
	}
	return err
}

// withWeights calls use with the model's weights, or with nil if the run does not hold them.
func (o *originals) withWeights(use func(*hf.Weights) error) error {
	if o.weights == nil {
		return use(nil)
	}
	return o.weights.Use(context.Background(), use)
}

// withBase calls use with a reader of the initial weights of a LoRA run or a partly frozen one.
func (r *Run) withBase(use func(peft.ReadFunc) error) error {
	if r.originals.weights == nil && r.loadsWeights() {
		return errors.New("the run was checked without the model's weights")
	}
	return r.originals.withWeights(func(weights *hf.Weights) error {
		read, err := r.initialWeightsWithTower(weights)
		if err != nil {
			return err
		}
		return use(read)
	})
}

// writeWithSource calls write with x, whose copied tensors then come from the files that the run holds.
func (o *originals) writeWithSource(x hf.Export, write func(hf.Export) error) error {
	return o.withWeights(func(weights *hf.Weights) error {
		x.SourceWeights = weights
		return write(x)
	})
}
