package hf_test

import (
	"cmp"
	"reflect"
	"strings"
	"testing"
)

const chatTokenizer = `{"added_tokens": [
	{"id": 0, "content": "</s>", "special": true}, {"id": 1, "content": "<pad>", "special": true},
	{"id": 2, "content": "<end>", "special": true}, {"id": 3, "content": "<tool>", "special": true}, {"id": 4, "content": "word"}]}`

func TestExportAddsPadToken(t *testing.T) {
	const eos = `{"eos_token": "</s>"}`
	for name, c := range map[string]struct {
		settings, special, config, tokenizer string
		want                                 any // nil: tokenizer_config.json is copied
	}{
		"absent":            {settings: eos, want: "</s>"},
		"null":              {settings: `{"eos_token": {"content": "</s>"}, "pad_token": null}`, want: "</s>"},
		"legacy file":       {settings: `{}`, special: `{"eos_token": "</s>", "pad_token": null}`, want: "</s>"},
		"id in config":      {settings: eos, config: `{"pad_token_id": 1}`, want: "<pad>"},
		"id of a word":      {settings: eos, config: `{"pad_token_id": 4}`, want: "</s>"},
		"Qwen's default":    {settings: eos, tokenizer: strings.Replace(chatTokenizer, "<tool>", "<|endoftext|>", 1), want: "<|endoftext|>"},
		"present":           {settings: `{"eos_token": "</s>", "pad_token": "<pad>"}`},
		"in legacy file":    {settings: eos, special: `{"pad_token": {"content": "<pad>"}}`},
		"in tokenizer.json": {settings: eos, tokenizer: `{"padding": {"pad_token": "<pad>"}}`},
		"no candidate":      {settings: `{}`},
	} {
		files := map[string]string{
			"tokenizer.json":        cmp.Or(c.tokenizer, chatTokenizer),
			"tokenizer_config.json": c.settings,
			"config.json":           cmp.Or(c.config, "{}"),
		}
		if c.special != "" {
			files["special_tokens_map.json"] = c.special
		}
		dir := written(t, exportFrom(t, files))
		got := file(t, dir, "tokenizer_config.json")
		if c.want == nil && got != c.settings || c.want != nil && fields(t, dir, "tokenizer_config.json")["pad_token"] != c.want {
			t.Errorf("%s: tokenizer_config.json is %s, want the pad token %v", name, got, c.want)
		}
		if c.special != "" && c.want != nil && fields(t, dir, "special_tokens_map.json")["pad_token"] != c.want {
			t.Errorf("%s: special_tokens_map.json lacks the pad token", name)
		}
		if file(t, dir, "tokenizer.json") != files["tokenizer.json"] {
			t.Errorf("%s: tokenizer.json has changed", name)
		}
	}
}

func TestExportEndsAtReply(t *testing.T) {
	for name, c := range map[string]struct {
		template, generation string
		stops                []int32
		want                 string
	}{
		"trained":             {"{{ m }}<end>", "0", []int32{0, 2}, "<end>"},
		"from a checkpoint":   {"{{ m }}<end>", "[0, 2]", nil, "<end>"},
		"trained on text":     {"{{ m }}<end>", "[0, 2]", []int32{0}, "</s>"},
		"template has eos":    {"{{ m }}<end>{{ eos_token }}", "0", []int32{0, 2}, "</s>"},
		"template has text":   {"{{ m }}<end></s>", "0", []int32{0, 2}, "</s>"},
		"two ends of replies": {"{{ m }}<end><tool>", "0", []int32{0, 2, 3}, "</s>"},
	} {
		x := exportFrom(t, map[string]string{
			"tokenizer.json": chatTokenizer, "tokenizer_config.json": `{"eos_token": "</s>"}`, "chat_template.jinja": c.template,
			"generation_config.json": `{"eos_token_id": ` + c.generation + `}`,
		})
		x.StopTokens = c.stops
		if got := fields(t, written(t, x), "tokenizer_config.json"); got["eos_token"] != c.want || got["pad_token"] != "</s>" {
			t.Errorf("%s: tokenizer_config.json is %v, want the eos_token %s", name, got, c.want)
		}
		files, err := x.Companions()
		check(t, err)
		if got := string(files["tokenizer_config.json"]); strings.Contains(got, "<end>") {
			t.Errorf("%s: a checkpoint would get %s", name, got)
		}
		saved := map[string]string{}
		for name, content := range files {
			saved[name] = string(content)
		}
		if got, want := file(t, written(t, exportFrom(t, saved)),
			"tokenizer_config.json"), file(t, written(t, x), "tokenizer_config.json"); got != want {
			t.Errorf("%s: the export of a checkpoint has %s, want %s", name, got, want)
		}
	}
}

func TestMergedAdapterKeepsTrainedStopTokens(t *testing.T) {
	for stops, want := range map[string]any{"[0, 1, 2]": []any{0.0, 1.0, 2.0}, "[0, 1]": 0.0} {
		x := exportFrom(t, map[string]string{"generation_config.json": `{"eos_token_id": ` + stops + `}`})
		x.Base = exportFrom(t, map[string]string{"config.json": `{"eos_token_id": 0}`, "generation_config.json": `{"eos_token_id": [0, 1]}`}).From
		if got := fields(t, written(t, x), "config.json")["eos_token_id"]; !reflect.DeepEqual(got, want) {
			t.Errorf("the adapter stops at %s: config.json has %v, want %v", stops, got, want)
		}
	}
}
