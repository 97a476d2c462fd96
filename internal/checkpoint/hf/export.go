package hf

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/model"
)

// Export is what WriteHuggingFace writes. Config and Weight must be there.
type Export struct {
	Config model.Config
	// Weight sets dst to values of a parameter, row-major, from element first on.
	// It is called by one goroutine, for the parameters in the order of
	// Config.Params and for each from its first element to its last. Its error
	// ends the export and is passed on. With Layout.TrainedVision, the vision
	// encoder's parameters follow, under the names model.visual.*.
	Weight func(param string, first int, dst []float32) error

	// Type is the type that weights are stored in: safetensors.F32, which 0
	// means too, or safetensors.BF16, rounded to nearest even.
	Type safetensors.DType
	// Stochastic rounds BF16 weights stochastically instead, which keeps the small updates of a
	// fine-tuned model. Equal weights still give equal files.
	Stochastic bool
	// Merged marks the weights as a base plus an adapter; see IsMerged.
	Merged bool
	// MaxShard is the most bytes of weights in one file, but for a single
	// tensor that is larger; 0 means 5 GB, as Hugging Face's tools had it for
	// long.
	MaxShard int64

	// From is the directory that a fine-tuned model came from. The files of
	// its tokenizer and of its generation settings are copied, byte for byte
	// unless ChatTemplate or StopTokens change them, and its config.json's ids of
	// special tokens are kept. A tokenizer without a pad token gets one, and its
	// eos_token may become the stop token with which the chat template ends a
	// reply. Empty: none.
	From string
	// Base is the model of an adapter in From. It supplies config.json's special
	// tokens and the generation settings if From has none. Empty: none.
	Base string
	// Tokenizer is the content of a tokenizer.json of our own, which excludes
	// From; what transformers needs beside it is made up. Nil: none.
	//
	// Of a qwen2 model, transformers 5.24's AutoTokenizer takes vocabulary and
	// merges alone and cuts text as Qwen does. A tokenizer that cuts otherwise
	// is there read by PreTrainedTokenizerFast.from_pretrained.
	Tokenizer []byte
	// EndOfText is the token that ends a document, such as
	// "<|endoftext|>": generation stops there, unless From has a config.json.
	// Empty: none.
	EndOfText string

	// ChatTemplate is the Jinja source of a template that replaces the one in
	// From. Empty: that one is kept.
	ChatTemplate string
	// StopTokens end generation, in addition to the stop tokens of From or EndOfText.
	StopTokens []int32
	// Thinking, if not nil, records in tokenizer_config.json whether the model was trained with
	// reasoning. gofsdp's generation passes it to the chat template as enable_thinking.
	Thinking *bool
	// TokenizerConfig sets more keys of tokenizer_config.json. A nil value removes its key.
	TokenizerConfig map[string]any

	// Extra holds more files by base name, such as a model card and a license.
	Extra map[string][]byte

	// Layout, from Weights.Layout, gives the export the tensor names and
	// types of the files that it was trained from. If those are multimodal or have mtp tensors,
	// Source is their directory: it supplies config.json, the processor files and the tensors
	// outside the decoder, which are copied byte for byte. Of any model, it supplies the
	// fields that model.UnusedFields lists; without it, Base or From does.
	Layout layout.Layout
	Source string

	// ReadFile and SourceWeights, if not nil, replace reading the small files of From, Base and Source, and
	// opening the weights of Source. With them, an export does not depend on what has become of those
	// directories since training began. The export does not close SourceWeights.
	ReadFile      func(path string) ([]byte, error)
	SourceWeights *Weights
}

// StreamHuggingFace writes the files of a model that transformers and
// OpenWeights load:
//
//	config.json                   with the type of the weights as torch_dtype
//	model.safetensors             or model-00001-of-0000N.safetensors and
//	                              model.safetensors.index.json
//	tokenizer.json, ...           see Export.From and Export.Tokenizer
//
// It calls create with each file's base name, writes the file sequentially, and
// closes it before it creates the next. After an error the last file is closed
// but incomplete, and the caller must discard all of them.
func StreamHuggingFace(create func(name string) (io.WriteCloser, error), x Export) error {
	if err := x.validate(); err != nil {
		return err
	}
	return x.write(create)
}

// validate checks x and fills in its defaults.
func (x *Export) validate() error {
	var errs []error
	if x.Type == 0 {
		x.Type = safetensors.F32
	}
	if x.Type != safetensors.F32 && x.Type != safetensors.BF16 {
		errs = append(errs, fmt.Errorf("weights can be stored as F32 or BF16, not as %s", x.Type))
	}
	if x.MaxShard == 0 {
		x.MaxShard = 5e9
	}
	if x.MaxShard < 0 {
		errs = append(errs, fmt.Errorf("invalid shard size of %d bytes", x.MaxShard))
	}
	if info, err := os.Stat(x.From); x.From != "" && x.ReadFile == nil && (err != nil || !info.IsDir()) {
		errs = append(errs, fmt.Errorf("the tokenizer source %s is not a directory", x.From))
	}
	for name := range x.Extra {
		if !filepath.IsLocal(name) || name != filepath.Base(name) {
			errs = append(errs, fmt.Errorf("the extra file %q is not a base name", name))
		}
	}
	if x.From != "" && x.Tokenizer != nil {
		errs = append(errs, fmt.Errorf("both a tokenizer and a directory to take it from, %s, are given", x.From))
	}
	return errors.Join(errs...)
}

func (x *Export) write(out sink) error {
	x.useTextFamily()
	x.transposeExperts()
	// The small files come first: a source that cannot be read is found before
	// gigabytes are written.
	small, err := x.companions()
	if err != nil {
		return err
	}
	// Not in Companions: checkpoints and adapters keep the tokenizer that they were trained with.
	small.endAtReply(x.StopTokens)
	small.pinPrompt()
	var tower []model.Param
	var copied []safetensors.Tensor
	if x.Layout.NeedsSource() {
		source := x.SourceWeights
		if source == nil {
			if source, err = x.openSource(); err != nil {
				return err
			}
			defer source.Close()
		}
		if err := x.checkSource(source); err != nil {
			return err
		}
		if err := x.adoptSource(small); err != nil {
			return err
		}
		if tower, copied, err = x.splitSource(source); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(small)) {
		if err := out.writeBytes(name, small[name]); err != nil {
			return err
		}
	}
	shards := x.shards(slices.Concat(x.Config.Params(), tower), copied)
	files := map[string]string{} // of each tensor
	var total int64
	for i, s := range shards {
		name := safetensors.SingleFile
		if len(shards) > 1 {
			name = safetensors.ShardFile(i+1, len(shards))
		}
		if err := out.write(name, func(w io.Writer) error { return x.writeShard(w, s) }); err != nil {
			return err
		}
		for _, t := range s.tensors {
			files[t.Name] = name
		}
		total += s.bytes
	}
	if len(shards) == 1 {
		return nil
	}
	return out.writeBytes(safetensors.IndexFile, encodeJSON(map[string]any{
		"metadata": map[string]int64{"total_size": total}, "weight_map": files,
	}))
}

// exported is a tensor of the export: a range of a parameter, or else a copy of the source's Data.
type exported struct {
	safetensors.Tensor
	param    string
	first, n int
}

// shard is the tensors of one file.
type shard struct {
	tensors []exported
	bytes   int64
}

// shards fills one file after the other, with the parameters in order and then the copies.
func (x *Export) shards(params []model.Param, copied []safetensors.Tensor) []shard {
	var list []shard
	add := func(t exported, n int64) {
		if len(list) == 0 || list[len(list)-1].bytes+n > x.MaxShard {
			list = append(list, shard{})
		}
		s := &list[len(list)-1]
		s.tensors, s.bytes = append(s.tensors, t), s.bytes+n
	}
	for _, p := range params {
		for i, part := range x.Layout.Tensors(p) {
			entry := safetensors.Entry{Name: x.Layout.Name(part.Name), DType: x.Type, Shape: shapeOf(part)}
			if x.Layout.KeepsF32(p.Name) {
				entry.DType = safetensors.F32
			}
			add(exported{safetensors.Tensor{Entry: entry}, p.Name, i * part.Len(), part.Len()}, int64(part.Len())*entry.DType.Size())
		}
	}
	for _, t := range copied {
		t.Name = x.Layout.Name(t.Name)
		add(exported{Tensor: t}, int64(len(t.Data)))
	}
	return list
}

// writeShard computes each chunk on all cores while the previous one is written.
func (x *Export) writeShard(w io.Writer, s shard) (err error) {
	entries := make([]safetensors.Entry, len(s.tensors))
	for i, t := range s.tensors {
		entries[i] = t.Entry
	}
	// transformers 4 rejects a file that does not name its framework.
	header, err := safetensors.Header(entries, map[string]string{"format": "pt"})
	if err != nil {
		return err
	}
	if _, err := w.Write(header); err != nil {
		return err
	}
	var writes floats.Pipeline[byte]
	defer func() { err = cmp.Or(err, writes.Wait()) }()
	values := make([]float32, floats.ChunkLen())
	for _, t := range s.tensors {
		size := int(t.DType.Size())
		if t.param == "" {
			if err := writes.Consume(func() error { return copyTensor(w, t.Tensor) }); err != nil {
				return err
			}
			continue
		}
		for first := t.first; first < t.first+t.n; first += len(values) {
			n := min(len(values), t.first+t.n-first)
			if err := x.Weight(t.param, first, values[:n]); err != nil {
				return err
			}
			encoded := writes.Buffer(n * size)
			floats.InPieces(n, func(begin, end int) {
				floats.EncodeWeights(encoded[begin*size:], values[begin:end], t.DType, x.Stochastic, t.param, first+begin)
			})
			if err := writes.Consume(func() error { _, err := w.Write(encoded); return err }); err != nil {
				return err
			}
		}
	}
	return nil
}
