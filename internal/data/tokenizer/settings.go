package tokenizer

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
)

// modelSettings is what the files beside a tokenizer.json say about tokens.
type modelSettings struct {
	dir      string
	eosToken string
	stopIDs  []int32
	// tokens are added to the vocabulary, in order, unless tokenizer.json adds them.
	tokens []addedTokenJSON
}

// specialTokensJSON is special_tokens_map.json, and part of tokenizer_config.json.
type specialTokensJSON struct {
	BOS        tokenJSON       `json:"bos_token"`
	EOS        tokenJSON       `json:"eos_token"`
	Unknown    tokenJSON       `json:"unk_token"`
	Separator  tokenJSON       `json:"sep_token"`
	Pad        tokenJSON       `json:"pad_token"`
	Class      tokenJSON       `json:"cls_token"`
	Mask       tokenJSON       `json:"mask_token"`
	Additional []tokenJSON     `json:"additional_special_tokens"`
	Extra      json.RawMessage `json:"extra_special_tokens"`
}

// list returns the tokens in the order in which transformers adds them.
func (s specialTokensJSON) list() []tokenJSON {
	var extra []tokenJSON
	_ = json.Unmarshal(s.Extra, &extra) // a list since transformers 5; before, an object of aliases
	return slices.Concat([]tokenJSON{s.BOS, s.EOS, s.Unknown, s.Separator, s.Pad, s.Class, s.Mask}, s.Additional, extra)
}

// tokenJSON is a token written as a string or as an object.
type tokenJSON addedTokenJSON

func (t *tokenJSON) UnmarshalJSON(text []byte) error {
	if text[0] == '{' {
		return json.Unmarshal(text, (*addedTokenJSON)(t))
	}
	return json.Unmarshal(text, &t.Content)
}

// idsJSON is one token id or a list of them.
type idsJSON []int32

func (ids *idsJSON) UnmarshalJSON(text []byte) error {
	if isNull(text) {
		return nil
	}
	if text[0] != '[' {
		text = fmt.Appendf(nil, "[%s]", text)
	}
	return json.Unmarshal(text, (*[]int32)(ids))
}

// readModelSettings follows the precedence of transformers 5. All files are optional.
func readModelSettings(dir string) (modelSettings, error) {
	var config struct {
		specialTokensJSON
		Added map[int64]addedTokenJSON `json:"added_tokens_decoder"`
		// EndOfText is set in an export whose eos_token became the end of a reply.
		EndOfText string `json:"gofsdp_end_of_text"`
	}
	var generation struct {
		Stops idsJSON `json:"eos_token_id"`
	}
	multimodal := struct {
		Text any `json:"text_config"`
	}{&generation}
	err := cmp.Or(
		readJSON(dir, "tokenizer_config.json", &config),
		readJSON(dir, "config.json", &multimodal),
		readJSON(dir, "config.json", &generation),
		readJSON(dir, "generation_config.json", &generation))
	if config.Added == nil { // only then do the two legacy files count
		var legacy map[string]int64
		err = cmp.Or(err, readJSON(dir, "special_tokens_map.json", &config.specialTokensJSON), readJSON(dir, "added_tokens.json", &legacy))
		config.Added = map[int64]addedTokenJSON{}
		for content, id := range legacy {
			config.Added[id] = addedTokenJSON{Content: content, Normalized: true}
		}
	}
	s := modelSettings{dir: dir, eosToken: cmp.Or(config.EndOfText, config.EOS.Content), stopIDs: generation.Stops}
	for _, id := range slices.Sorted(maps.Keys(config.Added)) {
		s.tokens = append(s.tokens, config.Added[id])
	}
	for _, token := range config.list() {
		if token.Content != "" {
			token.Special = true
			s.tokens = append(s.tokens, addedTokenJSON(token))
		}
	}
	return s, err
}

// readJSON decodes a file over the values in dst, if the file exists.
func readJSON(dir, name string, dst any) error {
	path := filepath.Join(dir, name)
	text, err := textfile.Read(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, dst); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// apply sets the end-of-text and stop tokens of a finished tokenizer.
func (s modelSettings) apply(t *Tokenizer) {
	t.dir, t.stops = s.dir, s.stopIDs
	if id, ok := t.ID(s.eosToken); ok {
		t.endOfText = id
		return
	}
	// A config.json may carry its family's default id, which here is ordinary
	// text. A token with a well-known name takes precedence over such an id.
	for _, id := range s.stopIDs {
		if t.Special(id) || t.endOfText < 0 && t.TokenBytes(id) != nil {
			t.endOfText = id
			return
		}
	}
}
