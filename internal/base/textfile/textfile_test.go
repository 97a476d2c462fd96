package textfile

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func TestDecodeEncodings(t *testing.T) {
	for content, want := range map[string]string{
		"":                         "",
		"a":                        "a",
		"é\r\n":                    "é\r\n",
		"\xef\xbb\xbfé":            "é",
		"\xff\xfe\xe9\x00\n\x00":   "é\n",
		"\xfe\xff\x00\xe9\x00\n":   "é\n",
		"caf\xe9":                  "caf\xe9",
		"\xef\xbb\xbfcaf\xe9 noir": "caf\xe9 noir",
	} {
		streamed, err := io.ReadAll(NewReader(iotest.OneByteReader(strings.NewReader(content))))
		if got := Decode([]byte(content)); string(got) != want || string(streamed) != want || err != nil {
			t.Errorf("%q: decoded %q, streamed %q (%v), want %q", content, got, streamed, err, want)
		}
	}
}
