package train

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/train/roles"
	"github.com/gofsdp/gofsdp/model"
)

// BaseType returns the type of the initial weights that src gives a run, as config.json names it.
func (s Settings) BaseType(src model.Source) string {
	if s.Weights == "fresh" {
		return hfcache.Float32
	}
	return cmp.Or(hfcache.DeclaredType(src.Dir), hfcache.Float32)
}

// CheckInitialWeights rejects a directory without weights, unless the settings ask for random ones.
// So do a new tokenizer and random tokens, which no pretrained weights could read.
func (s Settings) CheckInitialWeights(src model.Source, d data.Settings) error {
	if s.Weights != "auto" || d.Tokenizer == data.TokenizerTrain || d.Random() || src.Dir == "" || src.HasWeights || src.WeightsErr != nil {
		return nil
	}
	return fmt.Errorf("model: %s has no weights; copy its model*.safetensors there"+hfcache.FreshHint, src.Dir)
}

// InitialModel is the model from which a run starts: its open files, and what the run changes in them before step 1.
type InitialModel struct {
	model.Source // as it is trained
	// TokenRows are the tokens whose rows a LoRA run trains because the base never
	// learned them. Resuming the run needs them as Work.TokenRows.
	TokenRows []int32

	base    model.Source  // as its files have it
	adapter *peft.Adapter // on base, which training continues; may be nil
	mode    string        // train.weights
	seed    uint64        // of fresh weights and adapters

	weights   *hf.Weights          // nil if they are fresh, and once they are loaded
	layout    layout.Layout        // of their files
	rowCopies rowCopies            // applied to them as they load
	newTokens peft.NewTokens       // likewise
	extended  *tokenizer.Tokenizer // with train.new_tokens; nil without any
	originals originals

	configDigest, baseDigest, visionDigest string // set by Digests
}

// newInitialModel returns the model that adapter, which may be nil, makes of base. It opens no files.
func (s *Settings) newInitialModel(base model.Source, adapter *peft.Adapter) InitialModel {
	return InitialModel{Source: adapter.Model(base), base: base, adapter: adapter, mode: s.Weights, seed: uint64(s.Seed)}
}

func (m *InitialModel) loadsWeights() bool { return m.HasWeights && m.mode != "fresh" }

// loadsByDefault reports whether the model has pretrained weights that the user has not insisted on.
func (m *InitialModel) loadsByDefault() bool { return m.HasWeights && m.mode == "auto" }

// origin tells the user where the initial weights come from.
func (m *InitialModel) origin() string {
	switch {
	case m.adapter != nil:
		return fmt.Sprintf("the adapter %s, on its base %s", m.adapter.Dir, m.base.Name)
	case m.loadsWeights() && m.Revision != "":
		return fmt.Sprintf("loaded from %s, revision %s", m.Name, m.Revision)
	case m.loadsWeights():
		return "loaded from " + m.Dir
	case m.mode == "fresh":
		return "fresh, randomly initialized (train.weights: fresh)"
	case m.Dir == "":
		return fmt.Sprintf("fresh, randomly initialized (%s is a built-in shape)", m.Name)
	default:
		return fmt.Sprintf("fresh, randomly initialized (%s has no weight files)", m.Dir)
	}
}

// describe fills in the record of the model, as the plan o trains it.
func (m *InitialModel) describe(rec *record.Model, o *fsdp.Options, selection roles.Selection) {
	rec.Family = record.Known(m.Config.Family)
	rec.Source = record.Known(m.Name)
	rec.Parameters = record.Known(m.Config.NumParams())
	rec.Weights, rec.Revision = "fresh", m.Revision
	if o.Adapter != nil {
		rec.AdapterParameters = peft.TrainableParams(o.Adapter, m.Config)
	}
	if selection.HasPatterns() {
		rec.TrainedParameters, rec.FrozenParameters = roles.Sizes(o)
	}
	rec.VisionParameters = imagefeed.TowerParams(*o)
	if m.loadsWeights() {
		rec.Weights, rec.WeightsDir = "loaded", m.Dir
	}
}

// checkFiles warns of a loss that is not computed, and of faults that copies of multimodal models often have. tok may be nil.
func (m *InitialModel) checkFiles(tok *tokenizer.Tokenizer, log func(string, ...any)) {
	if m.Config.Experts.BalanceLoss {
		log("warning: %s: output_router_logits asks for a load-balancing loss, which gofsdp does not compute; the report shows the busiest expert's load",
			filepath.Join(m.Dir, hfcache.ConfigFile))
	}
	if m.layout.Multimodal && m.layout.VisionBytes == 0 {
		log("note: %s has no tensors of the vision encoder that its %s declares, so the export cannot read images", m.Dir, hfcache.ConfigFile)
	}
	if warning := m.layout.ProcessorWarning(m.Dir); warning != "" {
		log("warning: %s", warning)
	}
	if m.weights != nil && m.Config.Packaging().MarksInWords && tok != nil && tok.Dir() != "" && tok.Pattern() == tokenizer.Qwen2 {
		log("warning: %s has the pre-tokenizer pattern of Qwen2, which splits words at combining marks, as in Hindi and Thai, unlike that of Qwen3.5; copy the file from the original model",
			filepath.Join(tok.Dir(), hfcache.TokenizerFile))
	}
}

// Digests identifies the architecture and the weights that Run.Start will load for plan;
// weights is empty for a fresh model. It reads all weights, and must precede Start. Of an
// adapter, weights is the base's digest, which it verifies, and architecture covers the adapter.
func (m *InitialModel) Digests(ctx context.Context, plan *fsdp.Plan) (architecture, weights string, err error) {
	defer func() { m.configDigest = architecture }()
	encoded, err := json.Marshal(m.Config)
	if err != nil || m.weights == nil {
		return record.Hash(encoded), "", err
	}
	if m.layout, err = m.weights.DigestLayout(ctx); err != nil {
		return "", "", err
	}
	m.baseDigest, err = m.weights.Digest(ctx)
	if held := m.originals.weights; held != nil {
		held.Digest = m.baseDigest
	}
	if err == nil && plan.Adapter != nil {
		m.visionDigest, err = m.weights.VisionDigest(ctx)
	}
	if err != nil || m.adapter == nil {
		return record.Hash(encoded), m.baseDigest, err
	}
	digest, err := m.adapter.Digest()
	err = cmp.Or(err, m.adapter.CheckBase(ctx, m.Dir, m.weights, m.baseDigest))
	return record.Hash(append(encoded, digest...)), m.baseDigest, err
}

// identity identifies the frozen model.
func (m *InitialModel) identity() peft.Base {
	src := m.Source
	if m.adapter != nil {
		src = m.base
	}
	b := peft.BaseOf(src)
	b.Digest, b.VisionDigest = m.baseDigest, m.visionDigest
	b.RopeTheta = m.Config.RopeTheta
	if m.Config.Vocab > m.base.Config.Vocab {
		b.Vocab = m.Config.Vocab
	}
	if !m.loadsWeights() {
		b.Seed = new(m.seed)
	}
	return b
}
