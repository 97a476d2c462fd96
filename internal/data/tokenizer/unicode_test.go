package tokenizer

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

func TestUnicodeVersion(t *testing.T) {
	const want = "17.0.0"
	if unicode.Version != want || norm.Version != want {
		t.Fatalf(`Go has Unicode %s and x/text has %s, but the tokenizer corrects the tables of %s.
Add the new letters, marks and numbers to unicode17 in class.go, the new combining classes to youngMarks and the new
decompositions to youngComposites in nfc.go, until this package's comparisons with Hugging Face pass.
Then change the version here.`, unicode.Version, norm.Version, want)
	}
}

// The probes are those of nfc_digests in tools/golden/tokenizer/make.py.
func TestNFCEqualsHuggingFaceOnEveryCodePoint(t *testing.T) {
	const blockSize = 4096
	golden := readGolden[struct{ Characters, Decompositions []string }](t, "nfc_digests.json")
	digest := func(text string) string { return fmt.Sprintf("%.4x", sha256.Sum256([]byte(composed(text)))) }
	for block := range (unicode.MaxRune + 1) / blockSize {
		var characters, decompositions strings.Builder
		first := rune(block * blockSize)
		for r := first; r < first+blockSize; r++ {
			if !utf8.ValidRune(r) {
				continue
			}
			// Alone; between a letter and a mark that compose; and between the highest combining class and the lowest.
			c := string(r)
			characters.WriteString(c + "\na" + c + "\u0323\nx\u0345" + c + "\u0334\n")
			if d := norm.NFD.String(c); d != c {
				decompositions.WriteString(d + "\n")
			}
		}
		if digest(characters.String()) != golden.Characters[block] {
			t.Errorf("a character from %U to %U is normalized differently", first, first+blockSize-1)
		}
		if digest(decompositions.String()) != golden.Decompositions[block] {
			t.Errorf("the decomposition of a character from %U to %U is composed differently", first, first+blockSize-1)
		}
	}
}
