package config

import (
	"strings"

	"github.com/goccy/go-yaml/lexer"
	"github.com/goccy/go-yaml/token"
)

// hiddenColon is a Unicode noncharacter.
const hiddenColon = '\uFDD0'

// tokenize is lexer.Tokenize, but reads {rewards: [score.py:odd]} as YAML 1.2 does (§7.3.3). Within braces, the
// lexer also splits a list's item at a colon that no space follows, so such colons are hidden from it.
func tokenize(text string) token.Tokens {
	tokens := lexer.Tokenize(text)
	if !splitsListItem(tokens) || strings.ContainsRune(text, hiddenColon) {
		return tokens
	}
	runes := []rune(text)
	for i := 1; i+1 < len(runes); i++ {
		followsQuotedKey := strings.ContainsRune(`"'`, runes[i-1])
		if runes[i] == ':' && !followsQuotedKey && !strings.ContainsRune(" \t\r\n,[]{}", runes[i+1]) {
			runes[i] = hiddenColon
		}
	}
	tokens = lexer.Tokenize(string(runes))
	for _, t := range tokens {
		t.Value = strings.ReplaceAll(t.Value, string(hiddenColon), ":")
	}
	return tokens
}

// splitsListItem reports whether a colon is a token directly within square brackets.
func splitsListItem(tokens token.Tokens) bool {
	var open []token.Type
	for _, t := range tokens {
		switch t.Type {
		case token.MappingStartType, token.SequenceStartType:
			open = append(open, t.Type)
		case token.MappingEndType, token.SequenceEndType:
			open = open[:max(len(open)-1, 0)]
		case token.MappingValueType:
			if len(open) > 0 && open[len(open)-1] == token.SequenceStartType {
				return true
			}
		}
	}
	return false
}
