package tokenizer

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The test tokenizer's added tokens, and the next free id.
const idEOT, idStart, idEnd, idNext = 257, 258, 259, 260

// loadModelDir loads a tokenizer with the given post-processor and sibling files.
func loadModelDir(t *testing.T, postProcessor string, files map[string]string) (*Tokenizer, error) {
	dir := t.TempDir()
	files["tokenizer.json"] = edit(t, `"post_processor":null`, `"post_processor":`+postProcessor, `"added_tokens":[]`, `"added_tokens":[
		{"id":257,"content":"<|endoftext|>","special":true},{"id":258,"content":"<start>","special":true},{"id":259,"content":"<end>","special":true}]`)
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	return Load(filepath.Join(dir, "tokenizer.json"))
}

func TestEndOfTextComesFromModelFiles(t *testing.T) {
	for _, c := range []struct {
		file, content string
		want          int32
	}{
		{"tokenizer_config.json", `{"eos_token": null}`, idEOT},
		{"tokenizer_config.json", `{"eos_token": "<end>", "extra_special_tokens": {}}`, idEnd},
		{"tokenizer_config.json", `{"eos_token": {"__type": "AddedToken", "content": "<end>"}}`, idEnd},
		{"tokenizer_config.json", `{"eos_token": "<new>"}`, idNext},
		{"special_tokens_map.json", `{"eos_token": "<end>"}`, idEnd},
		{"generation_config.json", `{"eos_token_id": [259, 257]}`, idEnd},
		{"config.json", `{"eos_token_id": 259}`, idEnd},
		{"config.json", `{"eos_token_id": 2}`, idEOT},
	} {
		tok, err := loadModelDir(t, "null", map[string]string{c.file: c.content})
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := tok.EndOfText(); got != c.want || !tok.IsStop(got) || tok.IsStop(idStart) {
			t.Errorf("%s %s: end of text %d and stops %v, want %d", c.file, c.content, got, tok.stops, c.want)
		}
	}
}

func TestModelFilesAddTokens(t *testing.T) {
	for _, files := range []map[string]string{
		{"tokenizer_config.json": `{"added_tokens_decoder": {"259": {"content": "<end>"}, "260": {"content": "<new>"}}}`},
		{"tokenizer_config.json": `{"pad_token": "<new>"}`},
		{"tokenizer_config.json": `{"extra_special_tokens": ["<new>"]}`},
		{"special_tokens_map.json": `{"additional_special_tokens": ["<end>", "<new>"]}`},
		{"added_tokens.json": `{"<new>": 260}`},
	} {
		tok, err := loadModelDir(t, "null", files)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := tok.Encode(nil, "<new><end>"), []int32{idNext, idEnd}; !slices.Equal(got, want) {
			t.Errorf("%.90v: ids %v, want %v", files, got, want)
		}
	}
}

func TestInvalidModelFileIsNamed(t *testing.T) {
	_, err := loadModelDir(t, "null", map[string]string{"generation_config.json": `{"eos_token_id": "x"}`})
	if err == nil || !strings.Contains(err.Error(), "generation_config.json") {
		t.Errorf("error = %v, want the file's name", err)
	}
}

func TestBOSIsAddedOnceAndSurvivesMarshal(t *testing.T) {
	const template = `{"type":"TemplateProcessing","special_tokens":{"<start>":{"ids":[258]},"<end>":{"ids":[259]}},
		"single":[{"SpecialToken":{"id":"<start>"}},{"Sequence":{"id":"A"}},{"SpecialToken":{"id":"<end>"}}]}`
	if _, err := loadModelDir(t, template, map[string]string{}); err == nil {
		t.Error("accepted a trailing token that is not the end of text")
	}
	tok, err := loadModelDir(t, template, map[string]string{"config.json": `{"eos_token_id": 259}`})
	if err != nil {
		t.Fatal(err)
	}
	saved, _ := tok.MarshalJSON()
	if tok, err = parseWith(saved, "saved", modelSettings{}); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string][]int32{"": {7, idStart}, "ab": {7, idStart, 256}, "<start>ab": {7, idStart, 256}} {
		if got := tok.EncodeDocument([]int32{7}, text); !slices.Equal(got, want) {
			t.Errorf("EncodeDocument(%q) = %v, want %v", text, got, want)
		}
	}
}

func TestLoadParsesAgainOnlyAfterAChange(t *testing.T) {
	first, err := loadModelDir(t, "null", map[string]string{})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(first.Dir(), "tokenizer.json")
	if again, _ := Load(path); again != first {
		t.Error("an unchanged file was parsed again")
	}
	if err := os.WriteFile(filepath.Join(first.Dir(), "config.json"), []byte(`{"eos_token_id": 259}`), 0o666); err != nil {
		t.Fatal(err)
	}
	if changed, err := Load(path); err != nil || !changed.IsStop(idEnd) {
		t.Errorf("a new stop token was not read: %v", err)
	}
	if err := os.WriteFile(path, []byte("{}"), 0o666); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(path); err == nil {
		t.Error("a damaged file was not read")
	}
}

func TestQuoteMatchesEncodingJSON(t *testing.T) {
	for _, s := range []string{"", "Ġa<b>&", `"`, `\`, "\n", "\x7f", "\xff", "\u2027", "\u2028", "中"} {
		var got, want bytes.Buffer
		quote(&got, s)
		e := json.NewEncoder(&want)
		e.SetEscapeHTML(false)
		if err := e.Encode(s); err != nil || got.String()+"\n" != want.String() {
			t.Errorf("got %s, want %s (%v)", &got, &want, err)
		}
	}
}
