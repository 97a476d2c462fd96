package tokenizer

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/unicode/norm"
)

// referenceEncode merges each whole word, without a cache or a shortcut.
func referenceEncode(tok *Tokenizer, text string) (ids []int32) {
	for i := 0; i < len(text); {
		word := text[i:tok.pattern.next(text, i)]
		i += len(word)
		if id, ok := tok.words[word]; ok {
			ids = append(ids, id)
			continue
		}
		var single []int32
		for _, b := range []byte(word) {
			if id := tok.vocab.byteIDs[b]; id >= 0 {
				single = append(single, id)
			}
		}
		ids = append(ids, referenceMerge(&tok.merges, single)...)
	}
	return ids
}

// A small vocabulary has many rules that join parts of characters, which nextCut must respect.
func TestEncodeEqualsMergingWholeWords(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	fragments := strings.Split("中|文|丁|今天|天气|数据|한|ก|🙂|。|，|é|ж|a|Zebra|internationalize| | |\n|'s|@[`{|7|\x00|\xe4\xb8|\x80", "|")
	draw := func(n int) string {
		var text strings.Builder
		for range n {
			text.WriteString(fragments[random.IntN(1+random.IntN(len(fragments)))])
		}
		return text.String()
	}
	for round := range 24 {
		pattern := []Pattern{Qwen2, Qwen35, GPT2, Llama3}[round%4]
		tok, err := Train(texts(draw(3000)), Options{VocabSize: 265 + 8*round, Pattern: pattern})
		if err != nil {
			t.Fatal(err)
		}
		switch round % 3 {
		case 1:
			tok.ignoreMerges = true
			tok.words = map[string]int32{"中": 1, "中文丁": 2, "🙂": 3}
		case 2:
			tok.vocab.byteIDs[0] = -1
		}
		e := newEncoder(tok)
		e.cache.spilled = make([]int32, maxSpilled-100) // the cache is soon full
		for range 100 {
			text := draw(random.IntN(300))
			if got, want := e.encodePlain(nil, text), referenceEncode(tok, text); !slices.Equal(got, want) {
				t.Fatalf("round %d, %q: got %v, want %v", round, text, got, want)
			}
		}
	}
}

func TestShortcutsAgreeWithUnicodeTables(t *testing.T) {
	for r := range rune(0x11000) {
		s := string(r)
		if isInert(s) && !(norm.NFC.IsNormalString(s) && norm.NFC.PropertiesString(s).BoundaryBefore()) {
			t.Errorf("%U counts as inert", r)
		}
		if isIdeograph(wideRuneAt(s, 0)) && classOf(r) != letter {
			t.Errorf("%U counts as a letter", r)
		}
	}
}
