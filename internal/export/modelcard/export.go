package modelcard

import (
	"cmp"
	"encoding/json"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/export/serving"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// Export is what the run or checkpoint export is about to write.
type Export struct {
	Kind     Kind
	Model    hf.Export // only its Config, Layout and Type are read
	Rounding floats.Rounding
	// ReadFile returns a file that a checkpoint or an adapter has beside these weights, or nil.
	ReadFile func(name string) []byte
	Prompts  *trained.Prompts // if not nil, they replace those of the record
}

// Files returns the card of x and its base's license files, by name. How to use the model follows from its stored record alone.
func Files(x Export, b Base, t Training) map[string][]byte {
	var identity peft.Base
	_ = json.Unmarshal(x.ReadFile(hfcache.AdapterBaseFile), &identity) // a whole model has none
	stored, recorded := trained.ParseRecord(x.ReadFile(hfcache.TokenizerConfigFile))
	stored.Prompts = cmp.Or(x.Prompts, stored.Prompts)
	return card{
		Base: b, Record: stored, recorded: recorded, kind: x.Kind, training: t,
		layout: x.Model.Layout, hasExperts: x.Model.Config.Experts.Count > 0,
		needsRounding: x.Model.Type == safetensors.F32 && x.Rounding.NearestLoses(),
		adapter:       serving.DescribeAdapter(x.ReadFile(hfcache.AdapterConfigFile)),
		resizedVocab:  identity.Vocab, quantizedBase: identity.Quantization != "",
	}.render()
}

// CheckpointFiles returns the files that carry the base's license through a checkpoint. Random weights have none.
func CheckpointFiles(b Base, l layout.Layout) map[string][]byte {
	if !b.pretrained {
		return nil
	}
	return card{Base: b, kind: checkpoint, layout: l}.render()
}

// card is all that a README.md describes.
type card struct {
	Base
	trained.Record
	recorded bool // the export has a record of its rows
	kind     Kind
	training Training

	layout        layout.Layout // of the base's files. The card names the parts that were not trained.
	hasExperts    bool
	needsRounding bool // the export is in f32, and rounding it to nearest would undo training

	adapter       serving.Adapter
	resizedVocab  int  // to which the adapter grows the vocabulary, or 0
	quantizedBase bool // the adapter was trained on one
}
