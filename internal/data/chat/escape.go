package chat

import (
	"encoding/hex"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// An escape is the hexadecimal form of some text between two of Unicode's noncharacters, which no template changes.
const escapeStart, escapeEnd = "\uFDD0", "\uFDD1"

var escapedToken = lazyregexp.New(escapeStart + `(?:[0-9a-f]{2})+` + escapeEnd)

// Tokenizer is the part of tokenizer.Tokenizer that escaping needs.
type Tokenizer interface {
	Encode(dst []int32, text string) []int32
	EncodePlain(dst []int32, text string) []int32
	TokenBytes(id int32) []byte
	Added(id int32) bool
}

func escapeToken(text string) string {
	return escapeStart + hex.EncodeToString([]byte(text)) + escapeEnd
}

// EscapeTokens hides the added tokens that text spells, so that untrusted text, such as a tool's result, cannot become
// those tokens when a template renders it. Text without any is returned as it is.
func EscapeTokens(t Tokenizer, text string) string {
	text = strings.ReplaceAll(text, escapeStart, escapeToken(escapeStart)) // text that looks like an escape stays as it is
	ids := t.Encode(nil, text)
	if !slices.ContainsFunc(ids, t.Added) {
		return text
	}
	var escaped strings.Builder
	for _, id := range ids {
		if t.Added(id) {
			escaped.WriteString(escapeToken(string(t.TokenBytes(id))))
		} else {
			escaped.Write(t.TokenBytes(id))
		}
	}
	return escaped.String()
}

// UnescapeTokens restores the escaped parts of text.
func UnescapeTokens(text string) string {
	if !strings.Contains(text, escapeStart) {
		return text
	}
	return escapedToken.ReplaceAllStringFunc(text, func(escape string) string {
		hidden, _ := hex.DecodeString(escape[len(escapeStart) : len(escape)-len(escapeEnd)]) // the pattern has checked it
		return string(hidden)
	})
}

// EncodeEscaped appends the ids of UnescapeTokens(text) to dst, with only those added tokens that are not escaped.
func EncodeEscaped(t Tokenizer, dst []int32, text string) []int32 {
	if !strings.Contains(text, escapeStart) {
		return t.Encode(dst, text)
	}
	var plain []byte // since the last added token
	for _, id := range t.Encode(nil, text) {
		if t.Added(id) {
			dst, plain = append(t.EncodePlain(dst, UnescapeTokens(string(plain))), id), plain[:0]
		} else {
			plain = append(plain, t.TokenBytes(id)...)
		}
	}
	return t.EncodePlain(dst, UnescapeTokens(string(plain)))
}
