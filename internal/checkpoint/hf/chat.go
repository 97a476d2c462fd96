package hf

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/jinja"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

const (
	generationConfigFile = "generation_config.json"
	tokenizerConfigFile  = "tokenizer_config.json"
	thinkingKey          = "gofsdp_enable_thinking" // package chat reads it
	stopKey              = "eos_token_id"
)

// jsonObject keeps numbers as they are spelled. Encoding sorts the keys, as
// transformers does.
type jsonObject map[string]json.RawMessage

// companions holds the small files of an export, by name.
type companions map[string][]byte

// object decodes a file. It is empty if there is no such file.
func (files companions) object(name string) (jsonObject, error) {
	var o jsonObject
	if content, ok := files[name]; ok {
		if err := json.Unmarshal(content, &o); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	if o == nil {
		o = jsonObject{}
	}
	return o, nil
}

// setChatTemplate replaces the template in every file that can hold one. Current
// readers prefer chat_template.jinja, and older ones know only tokenizer_config.json.
func (files companions) setChatTemplate(source string) error {
	settings, err := files.object(tokenizerConfigFile)
	if err != nil {
		return err
	}
	files["chat_template.jinja"] = []byte(source)
	delete(files, "chat_template.json")
	settings["chat_template"] = encodeJSON(source)
	files[tokenizerConfigFile] = encodeJSON(settings)
	return nil
}

// pinPrompt states what other programs would fill in differently than training: the date in the chat template, and
// that no BOS is added. transformers 5 does not save add_bos_token, and Ollama then adds the bos_token_id of config.json.
func (files companions) pinPrompt() {
	if source, ok := files["chat_template.jinja"]; ok {
		files["chat_template.jinja"] = []byte(jinja.WithFixedDate(string(source)))
	}
	settings, err := files.object(tokenizerConfigFile)
	if err != nil || len(settings) == 0 {
		return
	}
	changes := map[string]any{}
	var source string
	if json.Unmarshal(settings["chat_template"], &source) == nil && jinja.WithFixedDate(source) != source {
		changes["chat_template"] = jinja.WithFixedDate(source)
	}
	config, _ := files.object(hfcache.ConfigFile) // empty if malformed
	hasBOS := !slices.Contains([]string{"", "null"}, string(config["bos_token_id"])) || files.token("bos_token") != ""
	if settings["add_bos_token"] == nil && hasBOS && !files.addsSpecialTokens() {
		changes["add_bos_token"] = false
	}
	_ = files.setTokenizerConfig(changes) // the file was parsed above
}

// addsSpecialTokens reports whether the tokenizer's post-processor puts a token around a text.
func (files companions) addsSpecialTokens() bool {
	tokenizer, _ := files.object(hfcache.TokenizerFile) // empty if malformed
	return strings.Contains(string(tokenizer["post_processor"]), `"SpecialToken"`)
}

// setTokenizerConfig applies Export.TokenizerConfig. Removing absent keys leaves the file as it is.
func (files companions) setTokenizerConfig(values map[string]any) error {
	for key, value := range values {
		settings, err := files.object(tokenizerConfigFile)
		if value == nil && settings[key] == nil {
			continue
		} else if err != nil {
			return err
		}
		settings[key] = encodeJSON(value)
		if value == nil {
			delete(settings, key)
		}
		files[tokenizerConfigFile] = encodeJSON(settings)
	}
	return nil
}

// addStopTokens extends eos_token_id in generation_config.json, which transformers
// and vLLM read, and in config, which is config.json. It changes nothing if generation
// already stops at all of ids.
//
// The existing ids stay first, because readers take the first as the default for
// padding and the end of text.
func (files companions) addStopTokens(config jsonObject, ids []int32) error {
	generation, err := files.object(generationConfigFile)
	if err != nil {
		return err
	}
	if _, ok := files[generationConfigFile]; !ok { // transformers would have derived it from config.json
		for _, key := range specialIDs {
			if id, ok := config[key]; ok && string(id) != "null" {
				generation[key] = id
			}
		}
	}
	stops := parseIDs(generation[stopKey])
	missing := func(id int32) bool { return !slices.Contains(stops, id) }
	if !slices.ContainsFunc(ids, missing) {
		return nil
	}
	for _, id := range slices.Concat(parseIDs(config[stopKey]), ids) {
		if missing(id) {
			stops = append(stops, id)
		}
	}
	generation[stopKey], config[stopKey] = encodeJSON(stops), encodeJSON(stops)
	delete(generation, "_from_model_config") // it lets transformers 4 discard the file
	files[generationConfigFile] = encodeJSON(generation)
	return nil
}

// parseIDs reads one token id or a list of them. Anything else is no id.
func parseIDs(value json.RawMessage) (ids []int32) {
	var id int32
	if json.Unmarshal(value, &ids) != nil && json.Unmarshal(value, &id) == nil {
		return []int32{id}
	}
	return ids
}
