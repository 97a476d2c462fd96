package tokenizer

import (
	"sync"
	"unicode"
	"unicode/utf8"
)

// A class is what the splitting patterns can tell apart about a character.
type class uint8

const (
	other   class = iota // none of the below: marks, punctuation, controls, bytes that are not UTF-8
	letter               // \p{L}
	number               // \p{N}
	blank                // \s without \r and \n
	newline              // \r or \n
)

// unicode17 are the letters, marks and numbers that Unicode 17 added. Go's tables
// have them, but the regular expressions of Hugging Face's library know only
// version 16 (measured with tokenizers 0.23.3, every code point).
var unicode17 = &unicode.RangeTable{
	R16: []unicode.Range16{
		{0x088F, 0x088F, 1},
		{0x0C5C, 0x0C5C, 1},
		{0x0CDC, 0x0CDC, 1},
		{0x1ACF, 0x1ADD, 1},
		{0x1AE0, 0x1AEB, 1},
		{0xA7CE, 0xA7CF, 1},
		{0xA7D2, 0xA7D2, 1},
		{0xA7D4, 0xA7D4, 1},
		{0xA7F1, 0xA7F1, 1},
	},
	R32: []unicode.Range32{
		{0x10940, 0x10959, 1},
		{0x10EC5, 0x10EC7, 1},
		{0x10EFA, 0x10EFB, 1},
		{0x11B60, 0x11B67, 1},
		{0x11DB0, 0x11DDB, 1},
		{0x11DE0, 0x11DE9, 1},
		{0x16EA0, 0x16EB8, 1},
		{0x16EBB, 0x16ED3, 1},
		{0x16FF2, 0x16FF6, 1},
		{0x187F8, 0x187FF, 1},
		{0x18D09, 0x18D1E, 1},
		{0x18D80, 0x18DF2, 1},
		{0x1E6C0, 0x1E6DE, 1},
		{0x1E6E0, 0x1E6F5, 1},
		{0x1E6FE, 0x1E6FF, 1},
		{0x2B73A, 0x2B73F, 1},
		{0x2CEA2, 0x2CEAD, 1},
		{0x323B0, 0x33479, 1},
	},
}

// classOf looks a character up in the Unicode tables.
func classOf(r rune) class {
	switch {
	case r == '\r' || r == '\n':
		return newline
	case unicode.IsSpace(r):
		return blank
	case unicode.Is(unicode17, r):
		return other
	case unicode.IsLetter(r):
		return letter
	case unicode.IsNumber(r):
		return number
	}
	return other
}

// IsLetterOrNumber reports whether the splitting patterns take r as \p{L} or \p{N}.
func IsLetterOrNumber(r rune) bool {
	c := classOf(r)
	return c == letter || c == number
}

// ascii has the classes of the first 128 characters.
var ascii = func() (table [utf8.RuneSelf]class) {
	for r := range table {
		table[r] = classOf(rune(r))
	}
	return table
}()

// plane0 has the classes of the characters below U+10000, because a binary
// search for each would be most of the time spent on Chinese text.
var plane0 = sync.OnceValue(func() *[1 << 16]class {
	table := new([1 << 16]class)
	for r := range table {
		table[r] = classOf(rune(r))
	}
	return table
})

// classAt returns the class and the length in bytes of the character that
// begins at s[i].
func classAt(s string, i int) (class, int) {
	if b := s[i]; b < utf8.RuneSelf {
		return ascii[b], 1
	}
	r, size := utf8.DecodeRuneInString(s[i:])
	if r == utf8.RuneError && size == 1 {
		return other, 1
	}
	if r < 1<<16 {
		return plane0()[r], size
	}
	return classOf(r), size
}

// wideRuneAt decodes a character of three bytes at s[i] without a call. It returns 0 if there is none.
func wideRuneAt(s string, i int) rune {
	if i+2 >= len(s) {
		return 0
	}
	x := rune(s[i])<<16 | rune(s[i+1])<<8 | rune(s[i+2])
	if x&0xF0C0C0 != 0xE08080 {
		return 0
	}
	return x>>4&0xF000 | x>>2&0xFC0 | x&0x3F
}

// isIdeograph reports whether r is in the main block of Chinese characters, which are all letters.
func isIdeograph(r rune) bool { return 0x4E00 <= r && r <= 0x9FFF }

// isMark reports whether s starts with a combining mark, \p{M}. c is the class of that character.
func isMark(s string, c class) bool {
	if c != other || s[0] < utf8.RuneSelf {
		return false
	}
	r, _ := utf8.DecodeRuneInString(s)
	return unicode.IsMark(r) && !unicode.Is(unicode17, r)
}

// digitAt is classAt for the pre-tokenizer Digits. That asks Rust's
// char::is_numeric, which knows Unicode 17.
func digitAt(s string, i int) (bool, int) {
	c, size := classAt(s, i)
	if c == other && size == 4 {
		r, _ := utf8.DecodeRuneInString(s[i:])
		return unicode.IsNumber(r), size
	}
	return c == number, size
}
