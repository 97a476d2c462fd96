package hf

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

// textConfigKey holds the decoder's settings in a multimodal config.json.
const textConfigKey = "text_config"

// Layout returns what an export must keep of these files, for Export.Layout.
func (w *Weights) Layout() layout.Layout { return w.layout }

// DigestLayout is Layout, and also identifies the tensors that an export copies, which it reads.
func (w *Weights) DigestLayout(ctx context.Context) (l layout.Layout, err error) {
	if l = w.layout; l.CopiedBytes() > 0 {
		l.Digest, err = digest(ctx, w.copied)
	}
	if err == nil && w.misnamed != nil && !l.Flat {
		l.StoredDigest, err = digest(ctx, w.misnamed)
	}
	return l, err
}

// readLayout records the layout of a multimodal family's model, whose decoder is stored under prefix.
func (w *Weights) readLayout(dir, prefix string, packaging model.Packaging) {
	l := &w.layout
	l.Multimodal = hfcache.IsMultimodal(dir)
	l.Flat = packaging.Flat
	l.Nested = !l.Flat && (l.Multimodal || prefix == layout.MultimodalPrefix)
	for _, name := range packaging.F32Params {
		for param, t := range w.tensors {
			if t.DType == safetensors.F32 && strings.HasSuffix(param, "."+name) {
				l.F32 = append(l.F32, name)
				break
			}
		}
	}
	w.renameCopied()
	for _, t := range w.copied {
		if layout.IsVision(t.Name) {
			l.VisionBytes += int64(len(t.Data))
		} else {
			l.MTPBytes += int64(len(t.Data))
		}
	}
}

// renameCopied gives the copied tensors the names of layout.CopiedName, where those are free, and sorts them.
func (w *Weights) renameCopied() {
	byName := func(a, b safetensors.Tensor) int { return strings.Compare(a.Name, b.Name) }
	slices.SortFunc(w.copied, byName)
	stored, taken := slices.Clone(w.copied), map[string]bool{}
	for _, t := range stored {
		taken[t.Name] = true
	}
	for i, t := range stored {
		if name := layout.CopiedName(t.Name); !taken[name] {
			w.copied[i].Name = name
			taken[name] = true
			w.misnamed = stored
		}
	}
	slices.SortFunc(w.copied, byName)
}

const needsSource = "the export needs the vision and mtp tensors and the config.json of the model that was trained"

// openSource opens the weights of x.Source.
func (x *Export) openSource() (*Weights, error) {
	if x.Source == "" {
		return nil, errors.New(needsSource + ", and has no source for them")
	}
	cfg := x.Config
	if source, err := model.ParseConfig(x.reader(x.Source)(hfcache.ConfigFile), hfcache.ConfigFile); err == nil {
		cfg.Vocab, cfg.Tied = source.Vocab, source.Tied // a merged adapter may have changed these
	}
	w, err := OpenWeights(x.Source, cfg)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", needsSource, err)
	}
	return w, nil
}

// checkSource checks that w has the tensors that x.Layout describes.
func (x *Export) checkSource(w *Weights) (err error) {
	found := w.Layout()
	if x.Layout.Digest != "" {
		found, err = w.DigestLayout(context.Background())
	}
	if err == nil && !found.SameSource(x.Layout) {
		err = fmt.Errorf("%s, but those in %s are missing or differ; restore that model", needsSource, x.Source)
	}
	return err
}

// copyTensor writes a source tensor in pieces, which it then unmaps.
func copyTensor(w io.Writer, t safetensors.Tensor) error {
	const chunk = 1 << 20
	for begin := 0; begin < len(t.Data); begin += chunk {
		end := min(begin+chunk, len(t.Data))
		if _, err := w.Write(t.Data[begin:end]); err != nil {
			return err
		}
		release(t, begin, end)
	}
	return nil
}

// decoderConfig decodes a config.json. The special tokens of a multimodal one are those of
// its decoder, unless the outer object sets them.
func decoderConfig(content []byte) (config jsonObject, _ error) {
	if err := json.Unmarshal(content, &config); err != nil {
		return nil, err
	}
	var text jsonObject
	_ = json.Unmarshal(config[textConfigKey], &text) // only multimodal models have it
	for _, key := range specialIDs {
		if id, ok := text[key]; ok && isUnset(config[key]) {
			config[key] = id
		}
	}
	return config, nil
}

// keepTextOnlyConfig replaces config with source, decoded from content, if that describes the same
// text-only save of a multimodal model. Servers read fields that model.Config lacks, such as mrope_section.
func (x *Export) keepTextOnlyConfig(config, source jsonObject, content []byte) {
	if !x.Config.Packaging().Vision || hfcache.IsMultimodalConfig(content) {
		return
	}
	parsed, err := model.ParseConfig(content, hfcache.ConfigFile)
	own := []string{"torch_dtype", mergedKey}
	if parsed.Vocab != x.Config.Vocab || parsed.Tied != x.Config.Tied { // as after merging some adapters
		parsed.Vocab = x.Config.Vocab
		parsed.Tied = x.Config.Tied
		own = append(own, "vocab_size", "tie_word_embeddings")
	}
	if err != nil || parsed != x.Config {
		return
	}
	maps.DeleteFunc(config, func(key string, _ json.RawMessage) bool { return !slices.Contains(own, key) })
	for key, value := range source {
		if key == "dtype" {
			value = config["torch_dtype"]
		}
		if !slices.Contains(own, key) {
			config[key] = value
		}
	}
	x.dropMissingMTP(config)
}

func isUnset(value json.RawMessage) bool { return value == nil || string(value) == "null" }

// adoptSource replaces config.json with that of x.Source, which gets the export's type,
// vocabulary size, tying, special tokens and mark, and adds that model's processor files.
func (x *Export) adoptSource(files companions) error {
	dir := x.Source
	for _, name := range hfcache.ProcessorFiles {
		content, err := x.readFile(filepath.Join(dir, name))
		if err == nil {
			files[name] = content
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := files.limitImages(x.readFile, dir); err != nil {
		return err
	}
	ours, err := files.object(hfcache.ConfigFile)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, hfcache.ConfigFile)
	if files[hfcache.ConfigFile], err = x.readFile(path); err != nil {
		return err
	}
	outer, err := files.object(hfcache.ConfigFile)
	if err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	theirs, _ := decoderConfig(files[hfcache.ConfigFile]) // it has just been decoded
	var text jsonObject
	if json.Unmarshal(outer[textConfigKey], &text) != nil || text == nil {
		text = outer
	}
	replace := func(key string, value json.RawMessage) {
		for _, level := range []jsonObject{outer, text} {
			if level[key] != nil {
				level[key] = value
			}
		}
	}
	for _, key := range specialIDs {
		id := ours[key]
		if id != nil && !(isUnset(id) && isUnset(theirs[key])) && string(encodeJSON(id)) != string(encodeJSON(theirs[key])) {
			text[key] = id
			replace(key, id)
		}
	}
	text["vocab_size"] = ours["vocab_size"]
	replace("vocab_size", ours["vocab_size"])
	x.dropMissingMTP(outer)
	x.dropMissingMTP(text)
	if classes := outer["architectures"]; classes != nil { // PyTorch's FSDP2 renames the class that it wraps
		outer["architectures"] = bytes.ReplaceAll(classes, []byte(`"FSDP`), []byte(`"`))
	}
	replace("tie_word_embeddings", ours["tie_word_embeddings"])
	outer["torch_dtype"] = ours["torch_dtype"]
	replace("torch_dtype", ours["torch_dtype"])
	replace("dtype", ours["torch_dtype"])
	delete(outer, mergedKey)
	if ours[mergedKey] != nil {
		outer[mergedKey] = ours[mergedKey]
	}
	if !isUnset(outer[textConfigKey]) {
		outer[textConfigKey] = encodeJSON(text)
	}
	files[hfcache.ConfigFile] = encodeJSON(outer)
	return nil
}

// VisionDigest identifies the tensors of the vision encoder, whatever their prefix and order. It is empty without any.
func (w *Weights) VisionDigest(ctx context.Context) (string, error) {
	var tensors []safetensors.Tensor
	for _, t := range w.copied {
		if layout.IsVision(t.Name) {
			t.Name = layout.CopiedName(t.Name)
			tensors = append(tensors, t)
		}
	}
	if tensors == nil {
		return "", nil
	}
	slices.SortFunc(tensors, func(a, b safetensors.Tensor) int { return strings.Compare(a.Name, b.Name) })
	return digest(ctx, tensors)
}
