package hf

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// Companions returns the files of the export other than its weights, by name.
func (x Export) Companions() (map[string][]byte, error) {
	if err := x.validate(); err != nil {
		return nil, err
	}
	return x.companions()
}

// companions builds all files but the weights and their index.
func (x *Export) companions() (companions, error) {
	var config jsonObject
	if err := json.Unmarshal(x.Config.JSON(), &config); err != nil {
		return nil, fmt.Errorf("config.json: %w", err)
	}
	x.keepUnusedFields(config)
	// The type that transformers 5 loads weights as, and 4 where it is asked for
	// "auto"; both read this, the older, name.
	config["torch_dtype"] = json.RawMessage(`"` + torchTypes[x.Type] + `"`)
	// Null, and not absent: a Llama's end of text is else token 2, as Llama 2 had it.
	for _, key := range specialIDs {
		config[key] = json.RawMessage("null")
	}
	if x.Merged {
		config[mergedKey] = json.RawMessage("true")
	}
	files := companions{}
	maps.Copy(files, x.Extra)
	var err error
	if x.From != "" {
		err = x.copyCompanions(files, config)
	} else if x.Tokenizer != nil {
		err = x.addTokenizer(files, config)
	}
	if err == nil && x.ChatTemplate != "" {
		err = files.setChatTemplate(x.ChatTemplate)
	}
	if err == nil && x.Thinking != nil {
		err = files.setTokenizerConfig(map[string]any{thinkingKey: *x.Thinking})
	}
	if err == nil {
		err = files.setTokenizerConfig(x.TokenizerConfig)
	}
	if err == nil && len(x.StopTokens) > 0 {
		err = files.addStopTokens(config, x.StopTokens)
		files.keepTrainedStops(x.StopTokens)
	}
	files.addPadToken(config)
	files[hfcache.ConfigFile] = encodeJSON(config)
	return files, err
}

var torchTypes = map[safetensors.DType]string{safetensors.F32: "float32", safetensors.BF16: "bfloat16"}

// specialIDs are what config.json says of special tokens. No number of the model
// depends on them, so a model.Config has none.
var specialIDs = []string{"bos_token_id", "eos_token_id", "pad_token_id"}

// sourceOf returns the path from which a file is copied.
func (x *Export) sourceOf(name string) string {
	path := filepath.Join(x.From, name)
	if x.Base != "" && (name == hfcache.ConfigFile || name == generationConfigFile) && !x.hasFile(path) {
		return filepath.Join(x.Base, name)
	}
	return path
}

// copyCompanions copies from x.From what is there, and takes the ids of special
// tokens over into config.
func (x *Export) copyCompanions(files companions, config jsonObject) error {
	for _, name := range hfcache.Companions {
		from := x.sourceOf(name)
		if !x.hasFile(from) {
			continue
		}
		content, err := x.readFile(from)
		if err != nil {
			return err
		}
		files[name] = content
	}
	// llama.cpp's converter and AutoTokenizer would take the template that was not trained.
	if source := hfcache.ProcessorTemplate(x.reader(x.From)); source != "" {
		if err := files.setChatTemplate(source); err != nil {
			return err
		}
	}
	path := x.sourceOf(hfcache.ConfigFile)
	text, err := x.readFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		// A directory with only a tokenizer. Without the id the model still loads.
		if id, err := tokenID(files[hfcache.TokenizerFile], x.EndOfText); err == nil {
			config["eos_token_id"] = id
		}
		return nil
	}
	if err != nil {
		return err
	}
	source, err := decoderConfig(text)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	x.keepTextOnlyConfig(config, source, text)
	for _, key := range specialIDs {
		if id, ok := source[key]; ok {
			config[key] = id
		} else {
			delete(config, key) // transformers' default was meant, and is again
		}
	}
	if path != filepath.Join(x.From, hfcache.ConfigFile) {
		x.keepAdapterStops(files, config)
	}
	return nil
}

// keepAdapterStops gives config, which has the base's ids, the stop tokens of the adapter if
// its training added any. The result is that of addStopTokens in the adapter's run.
func (x *Export) keepAdapterStops(files companions, config jsonObject) {
	base := companions{}
	base[generationConfigFile] = x.reader(x.Base)(generationConfigFile)
	before, _ := base.object(generationConfigFile) // nil if the base has none
	after, _ := files.object(generationConfigFile)
	known := slices.Concat(parseIDs(before[stopKey]), parseIDs(config[stopKey]))
	if slices.ContainsFunc(parseIDs(after[stopKey]), func(id int32) bool { return !slices.Contains(known, id) }) {
		config[stopKey] = after[stopKey]
	}
}

// addTokenizer adds x.Tokenizer and the least that AutoTokenizer needs
// beside it, and tells generation where to stop.
func (x *Export) addTokenizer(files companions, config jsonObject) error {
	files[hfcache.TokenizerFile] = x.Tokenizer
	settings := map[string]any{
		"tokenizer_class":  "PreTrainedTokenizerFast",
		"model_max_length": x.Config.MaxPositions,
		// transformers 4 would else remove blanks before punctuation, and give
		// token_type_ids, which generate refuses.
		"clean_up_tokenization_spaces": false,
		"model_input_names":            []string{"input_ids", "attention_mask"},
	}
	if x.EndOfText != "" {
		id, err := tokenID(x.Tokenizer, x.EndOfText)
		if err != nil {
			return err
		}
		settings["eos_token"] = x.EndOfText
		config["eos_token_id"] = id
		files[generationConfigFile] = encodeJSON(jsonObject{stopKey: id})
	}
	files[tokenizerConfigFile] = encodeJSON(settings)
	return nil
}

// tokenID finds the id of a token, an added one or one of the vocabulary, in a
// tokenizer.json.
func tokenID(text []byte, token string) (json.RawMessage, error) {
	var file struct {
		Added []struct {
			ID      json.RawMessage `json:"id"`
			Content string          `json:"content"`
		} `json:"added_tokens"`
		Model struct {
			Vocab map[string]json.RawMessage `json:"vocab"`
		} `json:"model"`
	}
	if err := json.Unmarshal(text, &file); err != nil {
		return nil, fmt.Errorf("tokenizer.json: %w", err)
	}
	for _, t := range file.Added {
		if t.Content == token {
			return t.ID, nil
		}
	}
	if id, ok := file.Model.Vocab[token]; ok {
		return id, nil
	}
	return nil, fmt.Errorf("tokenizer.json has no token %s, the end of text", token)
}

// hasFile is true for a link that leads nowhere, whose target is then missed.
func (x *Export) hasFile(path string) bool {
	var err error
	if x.ReadFile != nil {
		_, err = x.ReadFile(path)
	} else {
		_, err = os.Lstat(path)
	}
	return !errors.Is(err, fs.ErrNotExist)
}

// reader is hfcache.Reader with x.readFile.
func (x *Export) reader(dir string) func(name string) []byte {
	return func(name string) []byte {
		content, _ := x.readFile(filepath.Join(dir, name))
		return content
	}
}

// readFile reads a regular file through links, which the Hub's cache has.
func (x *Export) readFile(path string) ([]byte, error) {
	if x.ReadFile != nil {
		return x.ReadFile(path)
	}
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s: not a regular file", path)
	}
	return textfile.Read(path)
}
