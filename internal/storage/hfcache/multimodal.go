package hfcache

import (
	"encoding/json"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
)

// outline is the top level of a config.json.
type outline struct {
	Type   string    `json:"model_type"`
	Text   *struct{} `json:"text_config"`
	Vision any       `json:"vision_config"`
}

func parseOutline(config []byte) (o outline) {
	if json.Unmarshal(config, &o) != nil {
		return outline{}
	}
	return o
}

// predatesNesting reports whether the model is of a multimodal family that was published without text_config.
func (o outline) predatesNesting() bool { return o.Type == "qwen2_vl" || o.Type == "qwen2_5_vl" }

// Reader returns a function that reads a file in dir, or returns nil if it cannot.
func Reader(dir string) func(name string) []byte {
	return func(name string) []byte {
		content, _ := textfile.Read(filepath.Join(dir, name))
		return content
	}
}

// ModelType returns the model_type of the config.json in dir, or "".
func ModelType(dir string) string { return parseOutline(Reader(dir)(ConfigFile)).Type }

// IsMultimodal is IsMultimodalConfig of the config.json in dir.
func IsMultimodal(dir string) bool { return IsMultimodalConfig(Reader(dir)(ConfigFile)) }

// IsMultimodalConfig reports whether a config.json describes a multimodal model, and not only its decoder.
func IsMultimodalConfig(config []byte) bool {
	o := parseOutline(config)
	return o.Text != nil || o.Vision != nil && o.predatesNesting()
}

// ProcessorTemplate returns the chat template in chat_template.json if it overrides a different one in
// tokenizer_config.json, or else "". It does for Qwen2-VL and Qwen2.5-VL, whose tokenizer may have a template
// for text alone. Adapters have no config.json, so it also does if only it prints images.
func ProcessorTemplate(read func(name string) []byte) string {
	template := func(name string) string {
		var file struct {
			Source string `json:"chat_template"`
		}
		_ = json.Unmarshal(read(name), &file) // a missing or malformed file has none
		return file.Source
	}
	processor := template("chat_template.json")
	if processor == "" || len(read("chat_template.jinja")) > 0 {
		return ""
	}
	tokenizer := template("tokenizer_config.json")
	if tokenizer == "" || tokenizer == processor {
		return ""
	}
	const imageToken = "<|image_pad|>"
	if parseOutline(read(ConfigFile)).predatesNesting() ||
		strings.Contains(processor, imageToken) && !strings.Contains(tokenizer, imageToken) {
		return processor
	}
	return ""
}
