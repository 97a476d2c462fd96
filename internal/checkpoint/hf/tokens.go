package hf

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

const (
	specialTokensFile = "special_tokens_map.json"
	// endOfTextKey keeps the eos_token that endAtReply replaces. Package tokenizer goes on
	// ending documents with it, so an export evaluates as its run did.
	endOfTextKey = "gofsdp_end_of_text"
	// trainedStopsKey keeps Export.StopTokens for later exports of a checkpoint or an adapter.
	trainedStopsKey = "gofsdp_trained_stop_ids"
)

// tokenizerInfo is the part of a tokenizer.json that concerns special tokens.
type tokenizerInfo struct {
	Added []struct {
		ID      int32  `json:"id"`
		Content string `json:"content"`
		Special bool   `json:"special"`
	} `json:"added_tokens"`
	Padding struct {
		Token string `json:"pad_token"`
	} `json:"padding"`
}

// special returns the text of a special token, or "". Only these may get a role: giving
// one to an ordinary token would change how text is split.
func (t tokenizerInfo) special(match func(id int32, text string) bool) string {
	for _, token := range t.Added {
		if token.Special && match(token.ID, token.Content) {
			return token.Content
		}
	}
	return ""
}

func (files companions) tokenizer() (t tokenizerInfo) {
	_ = json.Unmarshal(files[hfcache.TokenizerFile], &t) // an unreadable one has no special tokens
	return t
}

// token returns the text of the token with a role such as "pad_token", or "".
func (files companions) token(role string) string {
	for _, name := range []string{tokenizerConfigFile, specialTokensFile} {
		settings, _ := files.object(name)
		var token struct{ Content string }
		if json.Unmarshal(settings[role], &token.Content) != nil {
			_ = json.Unmarshal(settings[role], &token)
		}
		if token.Content != "" {
			return token.Content
		}
	}
	return ""
}

// setToken assigns a role in both files that can hold it. It leaves a malformed file as it is.
func (files companions) setToken(role, text string) {
	for _, name := range []string{tokenizerConfigFile, specialTokensFile} {
		if settings, err := files.object(name); err == nil && (name == tokenizerConfigFile || files[name] != nil) {
			settings[role] = encodeJSON(text)
			files[name] = encodeJSON(settings)
		}
	}
}

// addPadToken lets transformers pad batches, with a token that the vocabulary has. config.json
// gets no pad_token_id, which would freeze that token's embedding in later training.
func (files companions) addPadToken(config jsonObject) {
	if files.token("pad_token") != "" {
		return
	}
	t := files.tokenizer()
	if t.Padding.Token != "" {
		return
	}
	configured := parseIDs(config["pad_token_id"])
	pad := cmp.Or(
		t.special(func(id int32, _ string) bool { return slices.Contains(configured, id) }),
		t.special(func(_ int32, text string) bool { return text == "<|endoftext|>" }), // Qwen's implicit one
		files.token("eos_token"))
	if pad != "" {
		files.setToken("pad_token", pad)
	}
}

// endAtReply makes the token that ends a reply the tokenizer's eos_token, as instruct models
// have it. llama.cpp's converter reads no other stop token. stops are the tokens that ended
// the training data; nil means those of keepTrainedStops, or else of the generation settings.
//
// Nothing changes if the template could render differently, or if the token is ambiguous.
func (files companions) endAtReply(stops []int32) {
	settings, err := files.object(tokenizerConfigFile)
	if stops == nil {
		stops = parseIDs(settings[trainedStopsKey])
	}
	if end := files.replyEnd(stops); end != "" && err == nil {
		settings[endOfTextKey] = encodeJSON(cmp.Or(files.token(endOfTextKey), files.token("eos_token")))
		files[tokenizerConfigFile] = encodeJSON(settings)
		files.setToken("eos_token", end)
	}
}

// keepTrainedStops records stops if the generation settings, which also have the stop tokens of
// the base, would lead endAtReply to another token.
func (files companions) keepTrainedStops(stops []int32) {
	settings, err := files.object(tokenizerConfigFile)
	switch {
	case err != nil:
		return
	case files.replyEnd(stops) != files.replyEnd(nil):
		settings[trainedStopsKey] = encodeJSON(stops)
	case settings[trainedStopsKey] != nil: // of an earlier stage
		delete(settings, trainedStopsKey)
	default:
		return
	}
	files[tokenizerConfigFile] = encodeJSON(settings)
}

// replyEnd returns the eos_token for endAtReply, or "" to keep the current one.
func (files companions) replyEnd(stops []int32) string {
	template := string(files["chat_template.jinja"])
	settings, _ := files.object(tokenizerConfigFile)
	if template == "" {
		_ = json.Unmarshal(settings["chat_template"], &template)
	}
	eos := files.token("eos_token")
	if template == "" || strings.Contains(template, "eos_token") || strings.Contains(template, eos) {
		return ""
	}
	generation, _ := files.object(generationConfigFile)
	if stops == nil {
		stops = parseIDs(generation[stopKey])
	}
	var ends []string
	t := files.tokenizer()
	for _, token := range t.Added {
		if token.Special && slices.Contains(stops, token.ID) && strings.Contains(template, token.Content) {
			ends = append(ends, token.Content)
		}
	}
	if staysSpecial := t.special(func(_ int32, text string) bool { return text == eos }) != ""; !staysSpecial || len(ends) != 1 {
		return ""
	}
	return ends[0]
}
