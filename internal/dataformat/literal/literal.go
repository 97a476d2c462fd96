// Package literal keeps untrusted text, such as a tool's result, from becoming added tokens when it is rendered
// with a chat template. Escape hides the spellings of added tokens before rendering, and Encode gives them the
// ordinary tokens of their characters afterwards.
package literal

import (
	"encoding/hex"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// An escape is the hexadecimal form of some text between two of Unicode's noncharacters, which no template changes.
const opening, closing = "\uFDD0", "\uFDD1"

var escapes = lazyregexp.New(opening + `(?:[0-9a-f]{2})+` + closing)

// Tokenizer is the part of tokenizer.Tokenizer that this package needs.
type Tokenizer interface {
	Encode(dst []int32, text string) []int32
	EncodePlain(dst []int32, text string) []int32
	TokenBytes(id int32) []byte
	Added(id int32) bool
}

func hide(text string) string { return opening + hex.EncodeToString([]byte(text)) + closing }

// Escape hides the added tokens that text spells. Text without any is returned as it is.
func Escape(t Tokenizer, text string) string {
	text = strings.ReplaceAll(text, opening, hide(opening)) // text that looks like an escape stays as it is
	ids := t.Encode(nil, text)
	if !slices.ContainsFunc(ids, t.Added) {
		return text
	}
	var escaped strings.Builder
	for _, id := range ids {
		if t.Added(id) {
			escaped.WriteString(hide(string(t.TokenBytes(id))))
		} else {
			escaped.Write(t.TokenBytes(id))
		}
	}
	return escaped.String()
}

// Unescape restores the escaped parts of text.
func Unescape(text string) string {
	if !strings.Contains(text, opening) {
		return text
	}
	return escapes.ReplaceAllStringFunc(text, func(escape string) string {
		hidden, _ := hex.DecodeString(escape[len(opening) : len(escape)-len(closing)]) // the pattern has checked it
		return string(hidden)
	})
}

// Encode appends the ids of Unescape(text) to dst, with only those added tokens that are not escaped.
func Encode(t Tokenizer, dst []int32, text string) []int32 {
	if !strings.Contains(text, opening) {
		return t.Encode(dst, text)
	}
	var plain []byte // since the last added token
	for _, id := range t.Encode(nil, text) {
		if t.Added(id) {
			dst, plain = append(t.EncodePlain(dst, Unescape(string(plain))), id), plain[:0]
		} else {
			plain = append(plain, t.TokenBytes(id)...)
		}
	}
	return t.EncodePlain(dst, Unescape(string(plain)))
}
