// Package textfile turns the bytes of a file into UTF-8 text. A byte order mark is removed, and UTF-16 with
// one is converted. All other bytes stay as they are, so the caller still checks that they are UTF-8.
package textfile

import (
	"io"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

func decoder() transform.Transformer { return unicode.BOMOverride(transform.Nop) }

// NewReader decodes a stream.
func NewReader(r io.Reader) io.Reader { return transform.NewReader(r, decoder()) }

// Decode decodes a file's content.
func Decode(content []byte) []byte {
	text, _, _ := transform.Bytes(decoder(), content) // cannot fail: damaged UTF-16 becomes U+FFFD
	return text
}

// Read is os.ReadFile followed by Decode.
func Read(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return Decode(content), nil
}
