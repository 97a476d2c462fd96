package unicode15

import (
	"crypto/sha256"
	"fmt"
	"testing"
	"unicode"
)

func TestAppendfQuotesEveryCodePointAsUnicode15(t *testing.T) {
	var all []rune
	for r := range rune(unicode.MaxRune + 1) {
		all = append(all, r)
	}
	const want = "816110a5962bd630" // of fmt.Appendf in Go 1.26
	if got := fmt.Sprintf("%.8x", sha256.Sum256(Appendf(nil, "%q", string(all)))); got != want {
		t.Errorf("digest %s, want %s; add the new characters of Unicode %s to the table newer", got, want, unicode.Version)
	}
}

func TestAppendfKeepsPrefix(t *testing.T) {
	got := Appendf([]byte("\U0001FAE9 "), "%q %d", "é\U0001FAE9\u20C1", 7)
	if want := "\U0001FAE9 " + `"é\U0001fae9\u20c1" 7`; string(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
