package peft

import (
	"slices"
	"testing"
)

func TestCombineTokenizerFiles(t *testing.T) {
	vocabulary := []byte(`{"added_tokens": [{"id": 1, "content": "<eot>"}, {"id": 2, "content": "<end>"}]}`)
	base := companions{
		"tokenizer.json": vocabulary, "vocab.json": []byte(`{}`), "special_tokens_map.json": []byte(`{"eos_token": "<eot>"}`),
		tokenizerConfigFile: []byte(`{"eos_token": "<eot>", "chat_template": "base"}`),
		"config.json":       []byte(`{"text_config": {"eos_token_id": [1, 7]}}`),
	}
	files := combine(companions{"tokenizer.json": vocabulary, tokenizerConfigFile: []byte(`{"eos_token": {"content": "<end>"}}`)}, base)
	if got := files.stops(); !slices.Equal(got, []int32{1, 7, 2}) {
		t.Errorf("the stop tokens are %v, want the base's and the adapter's eos_token", got)
	}
	if got := string(files.field(tokenizerConfigFile, "chat_template")); got != `"base"` {
		t.Errorf("the template is %s, want the base's", got)
	}
	if files["special_tokens_map.json"] != nil || files["vocab.json"] != nil {
		t.Error("older files of the base contradict the adapter's")
	}

	base[templateFile] = []byte("base")
	files = combine(companions{
		tokenizerConfigFile:  []byte(`{"chat_template": "own"}`),
		generationConfigFile: []byte(`{"eos_token_id": 2, "top_k": 5}`),
	}, base)
	if files[templateFile] != nil || files["tokenizer.json"] == nil || files["vocab.json"] == nil {
		t.Error("want the adapter's template and the base's vocabulary")
	}
	if got := files.stops(); !slices.Equal(got, []int32{2, 1, 7}) || string(files.field(generationConfigFile, "top_k")) != "5" {
		t.Errorf("the generation settings are %s", files[generationConfigFile])
	}
}
