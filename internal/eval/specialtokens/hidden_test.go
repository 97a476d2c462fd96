package specialtokens

import "testing"

func TestSpellingsThatServersHide(t *testing.T) {
	for _, token := range []string{"<|LABEL_0|>", "<｜a｜>", "<unused7>", "<pad>", "[@BOS@]", "<MID>", "[PAD]", "</s>", "<|pad|>"} {
		if plain := plainSpelling(token); !looksSpecial(token) || looksSpecial(plain) {
			t.Errorf("want %q hidden, and %q shown", token, plain)
		}
	}
	for _, token := range []string{"<LABEL_0>", "<|a", "a|>", "<|a|>b", "[LABEL]", "unused", "✅"} {
		if looksSpecial(token) {
			t.Errorf("%q is not hidden", token)
		}
	}
}
