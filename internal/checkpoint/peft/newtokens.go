package peft

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

const (
	vocabMultiple   = 64 // of a grown vocabulary, for tensor cores
	maxResizedVocab = 1 << 22
)

// NewTokens maps the ids of the tokens that a run adds to the tokens that spelled each before.
type NewTokens map[int32][]int32

// IDs returns the tokens in ascending order.
func (n NewTokens) IDs() []int32 { return slices.Sorted(maps.Keys(n)) }

// Vocab returns the size of a model's vocabulary with the tokens. They use its spare rows first.
func (n NewTokens) Vocab(vocab int) int {
	for id := range n {
		if int(id) >= vocab {
			vocab = (int(id)/vocabMultiple + 1) * vocabMultiple
		}
	}
	return vocab
}

// Initialize returns the weights of base, in whose tables each token's row is the mean of its former pieces' rows.
func (n NewTokens) Initialize(base ReadFunc, cfg model.Config) ReadFunc {
	return func(param string, first int, dst []float32) {
		base(param, first, dst)
		if len(n) == 0 || param != model.EmbedName && param != cfg.HeadName() {
			return
		}
		for id := first / cfg.Hidden; id*cfg.Hidden < first+len(dst); id++ {
			if pieces := n[int32(id)]; pieces != nil {
				row := meanRow(base, param, cfg.Hidden, len(pieces), func(i int) int { return int(pieces[i]) })
				replaceRows(dst, first, []int32{int32(id)}, row)
			}
		}
	}
}

// AddTokens returns tok with those of the distinct spellings that are not one token yet, as added tokens that
// are not special. The result's files are in the user's cache, unless it is tok.
func AddTokens(tok *tokenizer.Tokenizer, spellings []string) (*tokenizer.Tokenizer, NewTokens, error) {
	tokens := NewTokens{}
	var added []string
	for _, spelling := range spellings {
		pieces := tok.Encode(nil, spelling)
		if len(pieces) == 1 {
			continue
		}
		if _, taken := tok.ID(spelling); taken || len(pieces) == 0 {
			return nil, nil, fmt.Errorf("%q cannot be added, because tokenizer.json has that name for other text, or lacks its bytes; spell it differently", spelling)
		}
		tokens[int32(tok.VocabSize()+len(added))] = pieces
		added = append(added, spelling)
	}
	if len(added) == 0 {
		return tok, nil, nil
	}
	files, err := readCompanions(tok.Dir(), slices.Concat(hfcache.Companions, hfcache.ProcessorFiles, []string{hfcache.ConfigFile})...)
	if err == nil {
		err = files.addTokens(tok, added)
	}
	if err != nil {
		return nil, nil, err
	}
	dir, err := files.store()
	if err != nil {
		return nil, nil, fmt.Errorf("writing the tokenizer: %w; set XDG_CACHE_HOME to a writable directory", err)
	}
	tok, err = tokenizer.Load(filepath.Join(dir, hfcache.TokenizerFile))
	return tok, tokens, err
}

// addTokens appends tokens to each of tok's files that lists added tokens. Ids must be consecutive in
// tokenizer.json, so it also gets those that only the other files had.
func (files companions) addTokens(tok *tokenizer.Tokenizer, spellings []string) error {
	const listKey, decoderKey, legacyFile = "added_tokens", "added_tokens_decoder", "added_tokens.json"
	encoded, err := tok.MarshalJSON()
	if err != nil {
		return err
	}
	var list []any
	var decoder, legacy map[string]any
	// The tokenizer has parsed these. Those that are absent stay nil.
	_ = json.Unmarshal(companions{"": encoded}.field("", listKey), &list)
	_ = json.Unmarshal(files.field(tokenizerConfigFile, decoderKey), &decoder)
	_ = json.Unmarshal(files[legacyFile], &legacy)
	for i, spelling := range spellings {
		id := tok.VocabSize() + i
		token := map[string]any{"content": spelling, "single_word": false, "lstrip": false, "rstrip": false, "normalized": false, "special": false}
		if decoder != nil {
			decoder[strconv.Itoa(id)] = maps.Clone(token)
		}
		if legacy != nil {
			legacy[spelling] = id
		}
		token["id"] = id
		list = append(list, token)
	}
	files.setField(hfcache.TokenizerFile, listKey, list)
	if decoder != nil {
		files.setField(tokenizerConfigFile, decoderKey, decoder)
	}
	if legacy != nil {
		files[legacyFile] = encodeJSON(legacy)
	}
	return nil
}
