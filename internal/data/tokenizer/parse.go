package tokenizer

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// Load reads a tokenizer file. If it is named tokenizer.json, Load also reads the
// model files beside it, as transformers' AutoTokenizer does: they name the
// end-of-text and stop tokens, and may add tokens.
func Load(path string) (*Tokenizer, error) {
	data, err := textfile.Read(path)
	var settings modelSettings
	if err == nil && filepath.Base(path) == hfcache.TokenizerFile {
		settings, err = readModelSettings(filepath.Dir(path))
	}
	if err != nil {
		return nil, fmt.Errorf("tokenizer: %w", err)
	}
	hash := sha256.Sum256(data)
	if last := lastLoaded.Load(); last != nil && last.hash == hash && reflect.DeepEqual(last.settings, settings) {
		return last.tokenizer, nil
	}
	t, err := parseWith(data, path, settings)
	if err == nil {
		lastLoaded.Store(&loaded{hash, settings, t})
	}
	return t, err
}

// lastLoaded saves parsing a file again. A command opens its model several times, to derive settings and to plan.
var lastLoaded atomic.Pointer[loaded]

type loaded struct {
	hash      [sha256.Size]byte
	settings  modelSettings
	tokenizer *Tokenizer
}

// parseWith builds a tokenizer from the content of a tokenizer.json. It rejects every
// unsupported setting that would change the ids; each line of the error begins
// with name. Saved truncation and padding are ignored, as in transformers.
func parseWith(data []byte, name string, settings modelSettings) (*Tokenizer, error) {
	if err := hfcache.CheckPlaceholder(data); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	c := &checker{name: name}
	if !utf8.Valid(data) {
		return nil, fmt.Errorf("%s: not UTF-8 text, so not a tokenizer.json", name)
	}
	var file struct {
		Version       json.RawMessage `json:"version"`
		AddedTokens   json.RawMessage `json:"added_tokens"`
		Normalizer    json.RawMessage `json:"normalizer"`
		PreTokenizer  json.RawMessage `json:"pre_tokenizer"`
		PostProcessor json.RawMessage `json:"post_processor"`
		Decoder       json.RawMessage `json:"decoder"`
		Model         *modelJSON      `json:"model"`
	}
	if err := json.Unmarshal(data, &file); err != nil {
		var syntax *json.SyntaxError
		if errors.As(err, &syntax) {
			line := 1 + bytes.Count(data[:min(int(syntax.Offset), len(data))], []byte("\n"))
			return nil, fmt.Errorf("%s:%d: %w", name, line, err)
		}
		return nil, fmt.Errorf("%s: not a tokenizer.json: %w", name, err)
	}
	if file.Model == nil {
		return nil, fmt.Errorf("%s: model: missing, so not a tokenizer.json", name)
	}
	t := &Tokenizer{}
	c.oneOf("version", file.Version, `"1.0"`)
	c.normalizer(file.Normalizer, &t.rules)
	c.preTokenizer(file.PreTokenizer, &t.rules)
	before, after := c.postProcessor("post_processor", file.PostProcessor)
	if c.kind("decoder", file.Decoder, "ByteLevel") != "" {
		c.object("decoder", file.Decoder, fields{"type": nil, "add_prefix_space": nil, "trim_offsets": nil, "use_regex": nil})
	}
	c.model(file.Model, &t.rules)

	model, ids := c.vocab(file.Model.Vocab)
	added := c.addedTokens(file.AddedTokens, settings.tokens, model, ids, t.nfc)
	if len(c.errs) > 0 {
		return nil, c.err()
	}
	t.vocab = newVocabulary(model, ids, added)
	t.merges = c.merges(file.Model.Merges, &t.vocab)
	if missing := t.MissingBytes(); len(missing) > 0 && !isNull(file.Model.UnkToken) {
		c.errorf("model.unk_token", "%s: expected null when the vocabulary lacks a byte, and it lacks %d, the first is 0x%02X", file.Model.UnkToken, len(missing), missing[0])
	}
	t.finish()
	settings.apply(t)
	c.addedAroundText(t, before, after)
	if len(c.errs) > 0 {
		return nil, c.err()
	}
	return t, nil
}

// modelJSON keeps the two large fields as text: reading them into maps and
// slices of strings would be most of the time to load a file.
type modelJSON struct {
	Type         json.RawMessage `json:"type"`
	Dropout      json.RawMessage `json:"dropout"`
	UnkToken     json.RawMessage `json:"unk_token"`
	Prefix       json.RawMessage `json:"continuing_subword_prefix"`
	Suffix       json.RawMessage `json:"end_of_word_suffix"`
	FuseUnk      json.RawMessage `json:"fuse_unk"`
	ByteFallback json.RawMessage `json:"byte_fallback"`
	IgnoreMerges json.RawMessage `json:"ignore_merges"`
	Vocab        json.RawMessage `json:"vocab"`
	Merges       json.RawMessage `json:"merges"`
}

// A checker collects the mistakes of a file.
type checker struct {
	name string
	errs []error
	more int
}

// maxMistakes bounds the length of an error: a file of another kind has as
// many mistakes as tokens.
const maxMistakes = 20

func (c *checker) errorf(field, format string, args ...any) {
	if len(c.errs) == maxMistakes {
		c.more++
		return
	}
	c.errs = append(c.errs, fmt.Errorf("%s: %s: %s", c.name, field, fmt.Sprintf(format, args...)))
}

func (c *checker) err() error {
	if c.more > 0 {
		c.errs = append(c.errs, fmt.Errorf("%s: and %d more errors", c.name, c.more))
	}
	return errors.Join(c.errs...)
}

// short is a value as an error shows it.
func short(raw json.RawMessage) string {
	if raw == nil {
		return "missing"
	}
	var b bytes.Buffer
	if json.Compact(&b, raw) != nil {
		return "unreadable"
	}
	if s := b.String(); len(s) <= 150 {
		return s
	}
	return strings.ToValidUTF8(string(b.Bytes()[:150]), "") + "…"
}

func isNull(raw json.RawMessage) bool { return raw == nil || string(raw) == "null" }

// oneOf checks a value against the JSON texts that are supported. "null" also
// allows the field to be missing.
func (c *checker) oneOf(field string, raw json.RawMessage, supported ...string) {
	if isNull(raw) && slices.Contains(supported, "null") || slices.Contains(supported, string(raw)) {
		return
	}
	c.errorf(field, "%s: expected %s", short(raw), strings.Join(supported, " or "))
}

// fields are the JSON texts supported for each field of an object, nil for
// those that do not matter.
type fields map[string][]string

// object checks an object's fields, also that it has no others.
func (c *checker) object(path string, raw json.RawMessage, supported fields) {
	var have map[string]json.RawMessage
	if err := json.Unmarshal(raw, &have); err != nil {
		c.errorf(path, "%s: must be an object", short(raw))
		return
	}
	for _, key := range sortedKeys(have) {
		if _, known := supported[key]; !known {
			c.errorf(path+"."+key, "%s: unsupported field", short(have[key]))
		}
	}
	for _, key := range sortedKeys(supported) {
		if values := supported[key]; values != nil {
			c.oneOf(path+"."+key, have[key], values...)
		}
	}
}

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}

// kind returns the field "type" of an object, and "" with a mistake noted when
// it is none of those supported. "null" allows there to be no object.
func (c *checker) kind(path string, raw json.RawMessage, supported ...string) string {
	if isNull(raw) {
		if slices.Contains(supported, "null") {
			return "null"
		}
		c.errorf(path, "null: expected %s", strings.Join(supported, " or "))
		return ""
	}
	var object struct {
		Type string `json:"type"`
	}
	if err := json.Unmarshal(raw, &object); err != nil || !slices.Contains(supported, object.Type) || object.Type == "null" {
		c.errorf(path, "%s: expected %s", short(raw), strings.Join(supported, " or "))
		return ""
	}
	return object.Type
}

// list returns the elements of an array field of an object.
func (c *checker) list(path string, raw json.RawMessage, key string) []json.RawMessage {
	c.object(path, raw, fields{"type": nil, key: nil})
	var object map[string]json.RawMessage
	var items []json.RawMessage
	if json.Unmarshal(raw, &object) != nil || json.Unmarshal(object[key], &items) != nil {
		c.errorf(path+"."+key, "%s: must be a list", short(object[key]))
	}
	return items
}

func (c *checker) normalizer(raw json.RawMessage, r *rules) {
	if c.kind("normalizer", raw, "null", "NFC") == "NFC" {
		c.object("normalizer", raw, fields{"type": nil})
		r.nfc = true
	}
}

// preTokenizer takes the steps [Digits,] ByteLevel with its own expression, or
// [Digits,] Split with a known expression and ByteLevel without one.
func (c *checker) preTokenizer(raw json.RawMessage, r *rules) {
	const path = "pre_tokenizer"
	steps, paths := []json.RawMessage{raw}, []string{path}
	switch c.kind(path, raw, "Sequence", "ByteLevel") {
	case "":
		return
	case "Sequence":
		steps, paths = c.list(path, raw, "pretokenizers"), nil
		for i := range steps {
			paths = append(paths, fmt.Sprintf("%s.pretokenizers[%d]", path, i))
		}
	}
	var kinds []string
	for i, step := range steps {
		kinds = append(kinds, c.kind(paths[i], step, "Digits", "Split", "ByteLevel"))
	}
	if slices.Contains(kinds, "") {
		return
	}
	if len(kinds) > 0 && kinds[0] == "Digits" {
		c.object(paths[0], steps[0], fields{"type": nil, "individual_digits": {"true"}})
		r.digits = true
		steps, paths, kinds = steps[1:], paths[1:], kinds[1:]
	}
	byteLevel := fields{"type": nil, "add_prefix_space": {"false"}, "trim_offsets": nil, "use_regex": {"true", "null"}}
	switch strings.Join(kinds, " ") {
	case "ByteLevel":
		r.pattern = GPT2
	case "Split ByteLevel":
		r.pattern = c.split(paths[0], steps[0])
		byteLevel["use_regex"] = []string{"false"}
	default:
		c.errorf(path, "%s: expected ByteLevel alone or Split and ByteLevel, with or without Digits before", short(raw))
		return
	}
	last := len(steps) - 1
	c.object(paths[last], steps[last], byteLevel)
}

// split returns the pattern of a Split step.
func (c *checker) split(path string, raw json.RawMessage) Pattern {
	c.object(path, raw, fields{"type": nil, "pattern": nil, "behavior": {`"Isolated"`}, "invert": {"false"}})
	var step struct{ Pattern json.RawMessage }
	var pattern struct{ Regex *string }
	if json.Unmarshal(raw, &step) == nil && json.Unmarshal(step.Pattern, &pattern) == nil && pattern.Regex != nil {
		for p, regex := range splitRegexes {
			if regex == *pattern.Regex {
				return p
			}
		}
	}
	c.errorf(path+".pattern", "%s: expected the regular expression of Qwen 2, Qwen 3.5 or Llama 3", short(step.Pattern))
	return ""
}

// postProcessor returns the ids that are added before and after a single text.
func (c *checker) postProcessor(path string, raw json.RawMessage) (before, after []int32) {
	switch c.kind(path, raw, "null", "ByteLevel", "TemplateProcessing", "Sequence") {
	case "Sequence":
		for i, step := range c.list(path, raw, "processors") {
			b, a := c.postProcessor(fmt.Sprintf("%s.processors[%d]", path, i), step)
			before, after = append(b, before...), append(after, a...)
		}
	case "TemplateProcessing":
		return c.template(path, raw)
	}
	return before, after
}

func (c *checker) template(path string, raw json.RawMessage) (before, after []int32) {
	var template struct {
		Single []struct{ Sequence, SpecialToken struct{ ID string } } `json:"single"`
		Tokens map[string]struct{ IDs []int32 }                       `json:"special_tokens"`
	}
	valid, texts := json.Unmarshal(raw, &template) == nil, 0
	for _, piece := range template.Single {
		switch token, known := template.Tokens[piece.SpecialToken.ID]; {
		case piece.Sequence.ID != "":
			texts++
		case !known:
			valid = false
		case texts == 0:
			before = append(before, token.IDs...)
		default:
			after = append(after, token.IDs...)
		}
	}
	if !valid || texts != 1 {
		c.errorf(path+".single", "%s: expected one Sequence, and tokens listed in special_tokens", short(raw))
	}
	return before, after
}

// addedAroundText checks the post-processor's tokens. A trailing end-of-text
// token needs no handling, because every document ends with it anyway.
func (c *checker) addedAroundText(t *Tokenizer, before, after []int32) {
	if len(before) == 1 && t.TokenBytes(before[0]) != nil {
		t.beginOfText = before[0]
	} else if len(before) > 0 {
		c.errorf("post_processor", "adds the ids %v before a text: expected at most one token of the vocabulary", before)
	}
	if len(after) > 0 && !slices.Equal(after, []int32{t.endOfText}) {
		c.errorf("post_processor", "adds the ids %v after a text: expected at most the end-of-text token", after)
	}
}

func (c *checker) model(m *modelJSON, r *rules) {
	c.oneOf("model.type", m.Type, `"BPE"`, "null")
	c.oneOf("model.dropout", m.Dropout, "null", "0.0", "0")
	c.oneOf("model.continuing_subword_prefix", m.Prefix, "null", `""`)
	c.oneOf("model.end_of_word_suffix", m.Suffix, "null", `""`)
	c.oneOf("model.fuse_unk", m.FuseUnk, "null", "false", "true")
	c.oneOf("model.byte_fallback", m.ByteFallback, "null", "false")
	c.oneOf("model.ignore_merges", m.IgnoreMerges, "null", "false", "true")
	r.ignoreMerges = string(m.IgnoreMerges) == "true"
}
