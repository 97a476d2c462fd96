package train

import (
	"cmp"
	"fmt"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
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

func (r *Run) loadsWeights() bool { return r.Model.HasWeights && r.Work.Train.Weights != "fresh" }

// usesWeightsByDefault reports whether a new run loads pretrained weights that the user has not insisted on.
func (r *Run) usesWeightsByDefault() bool {
	return r.Model.HasWeights && r.Work.Train.Weights == "auto" && !r.Work.Resuming
}

// weightsOrigin tells the user where the initial weights come from.
func (r *Run) weightsOrigin() string {
	switch src := r.Model; {
	case r.initial != nil:
		return fmt.Sprintf("the adapter %s, on its base %s", r.initial.Dir, r.baseModel.Name)
	case r.loadsWeights() && src.Revision != "":
		return fmt.Sprintf("loaded from %s, revision %s", src.Name, src.Revision)
	case r.loadsWeights():
		return "loaded from " + src.Dir
	case r.Work.Train.Weights == "fresh":
		return "fresh, randomly initialized (train.weights: fresh)"
	case src.Dir == "":
		return fmt.Sprintf("fresh, randomly initialized (%s is a built-in shape)", src.Name)
	default:
		return fmt.Sprintf("fresh, randomly initialized (%s has no weight files)", src.Dir)
	}
}

func (r *Run) describeModel(m *record.Model) {
	src := r.Model
	m.Family = record.Known(src.Config.Family)
	m.Source = record.Known(src.Name)
	m.Parameters = record.Known(src.Config.NumParams())
	m.Weights, m.Revision = "fresh", src.Revision
	if r.Plan.Adapter != nil {
		m.AdapterParameters = peft.TrainableParams(r.Plan.Adapter, src.Config)
	}
	if r.Work.Train.selection().HasPatterns() {
		m.TrainedParameters, m.FrozenParameters = roles.Sizes(&r.Plan.Options)
	}
	m.VisionParameters = imagefeed.TowerParams(r.Plan.Options)
	if r.loadsWeights() {
		m.Weights, m.WeightsDir = "loaded", src.Dir
	}
}

// TrainableParams counts the parameters that the run trains, and that its checkpoints hold.
func (r *Run) TrainableParams() int64 { return imagefeed.TrainableParams(r.Plan.Options) }

// Layout returns the layout of the files that training began with, which exports keep. Resuming
// the run needs it as Resume.Layout. It identifies the copied tensors only after ModelDigests.
func (r *Run) Layout() layout.Layout {
	if r.Resume != nil {
		return r.Resume.Layout
	}
	l := r.layout
	l.TrainedVision = r.Plan.Images.Train
	return l
}

// checkModelFiles warns of a loss that is not computed, and of faults that copies of multimodal models often have.
func (r *Run) checkModelFiles(log func(string, ...any)) {
	if r.Model.Config.Experts.BalanceLoss {
		log("warning: %s: output_router_logits asks for a load-balancing loss, which gofsdp does not compute; the report shows the busiest expert's load",
			filepath.Join(r.Model.Dir, hfcache.ConfigFile))
	}
	if r.layout.Multimodal && r.layout.VisionBytes == 0 {
		log("note: %s has no tensors of the vision encoder that its %s declares, so the export cannot read images", r.Model.Dir, hfcache.ConfigFile)
	}
	if warning := r.layout.ProcessorWarning(r.Model.Dir); warning != "" {
		log("warning: %s", warning)
	}
	tok := r.Data.Tokenizer
	if r.weights != nil && r.Model.Config.Packaging().MarksInWords && tok != nil && tok.Dir() != "" && tok.Pattern() == tokenizer.Qwen2 {
		log("warning: %s has the pre-tokenizer pattern of Qwen2, which splits words at combining marks, as in Hindi and Thai, unlike that of Qwen3.5; copy the file from the original model",
			filepath.Join(tok.Dir(), hfcache.TokenizerFile))
	}
}

func (r *Run) exportsStochastically() bool { return r.Rounding().Stochastic() }

// Rounding returns how the run rounds a bf16 export.
func (r *Run) Rounding() floats.Rounding {
	fresh := !r.loadsWeights()
	if r.Resume != nil {
		fresh = r.Resume.Fresh
	}
	return floats.Rounding{
		Setting:   r.Work.Train.ExportRounding,
		Merged:    r.Plan.Adapter != nil,
		Fresh:     fresh,
		Precision: r.Work.Train.Precision,
	}
}

// newExport returns an export of the run, without its weights.
func (r *Run) newExport() (hf.Export, error) {
	x := hf.Export{Config: r.Model.Config, Layout: r.Layout(), Stochastic: r.exportsStochastically(), Extra: r.ExportExtra}
	if r.Work.Train.Export == "bf16" {
		x.Type = safetensors.BF16
	}
	err := r.exportTokenizer(&x)
	return x, err
}

// exportTokenizer selects the export's config and tokenizer files. Those of a model directory
// are copied. The export gets data.chat_template, and stops at every token that
// ended a trained reply or document.
func (r *Run) exportTokenizer(x *hf.Export) (err error) {
	tok := r.Data.Tokenizer
	x.Source, x.ChatTemplate = r.Model.Dir, r.Data.ChatTemplate()
	x.ReadFile = r.originals.files.ReadFile
	r.thinking.export(x)
	r.exportRowRecord(x)
	if tok != nil && !r.Work.Data.Random() {
		if id, ok := tok.EndOfText(); ok {
			x.StopTokens = []int32{id}
		}
		x.StopTokens = append(x.StopTokens, r.Data.StopTokens()...)
	}
	if r.Work.Data.Tokenizer == data.TokenizerModel || tok == nil {
		x.Base = r.Model.Dir
		x.From = r.originals.tokenizerDir
		return nil
	}
	if id, ok := tok.EndOfText(); ok {
		x.EndOfText = string(tok.TokenBytes(id))
	}
	for _, name := range hfcache.Companions {
		if _, err := x.ReadFile(filepath.Join(tok.Dir(), name)); err == nil && tok.Dir() != "" && name != hfcache.TokenizerFile {
			x.From = tok.Dir()
			return nil
		}
	}
	x.Tokenizer, err = tok.MarshalJSON()
	return err
}
