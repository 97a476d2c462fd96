package tokenizer

import (
	"math/bits"
	"strings"
)

// A Pattern names the regular expression that cuts text into words. Merges
// never cross a cut.
type Pattern string

const (
	// Qwen2 is the pattern of Qwen 2, 2.5 and 3: numbers digit by digit.
	Qwen2 Pattern = "qwen2"
	// GPT2 is the pattern of GPT-2 and of SmolLM2.
	GPT2 Pattern = "gpt2"
	// Llama3 is Qwen2's with numbers in groups of up to three digits.
	Llama3 Pattern = "llama3"
	// Qwen35 is the pattern of Qwen 3.5 and later: Qwen2's with combining marks as letters.
	Qwen35 Pattern = "qwen3.5"
)

// The expressions as tokenizer.json files spell them. GPT-2's is built into
// the pre-tokenizer ByteLevel and not spelled.
const (
	qwen2Regex  = `(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+|\p{N}| ?[^\s\p{L}\p{N}]+[\r\n]*|\s*[\r\n]+|\s+(?!\S)|\s+`
	llama3Regex = `(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+|\p{N}{1,3}| ?[^\s\p{L}\p{N}]+[\r\n]*|\s*[\r\n]+|\s+(?!\S)|\s+`
	qwen35Regex = `(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?[\p{L}\p{M}]+|\p{N}| ?[^\s\p{L}\p{M}\p{N}]+[\r\n]*|\s*[\r\n]+|\s+(?!\S)|\s+`
)

var splitRegexes = map[Pattern]string{Qwen2: qwen2Regex, Llama3: llama3Regex, Qwen35: qwen35Regex}

// next returns the end of the word that begins at s[i]. Every character is
// looked at about once: none of the expressions needs to go back further than
// one blank.
func (p Pattern) next(s string, i int) int {
	switch p {
	case GPT2:
		return nextGPT2(s, i)
	case Llama3:
		return nextQwen2(s, i, 3, false)
	case Qwen35:
		return nextQwen2(s, i, 1, true)
	default:
		return nextQwen2(s, i, 1, false)
	}
}

// nextQwen2 follows qwen2Regex with numbers of at most maxDigits digits. With marks, it follows qwen35Regex.
func nextQwen2(s string, i, maxDigits int, marks bool) int {
	if s[i] == '\'' {
		if n := contraction(s[i+1:], true); n > 0 {
			return i + 1 + n
		}
	}
	c, size := classAt(s, i)
	after := i + size
	switch {
	case c == letter || marks && isMark(s[i:], c):
		return run(s, after, letter, marks)
	case c == number:
		for range maxDigits - 1 {
			if after == len(s) {
				break
			}
			c, size := classAt(s, after)
			if c != number {
				break
			}
			after += size
		}
		return after
	}
	// One character that is neither letter, number nor line end may lead a
	// run of letters; a space may lead a run of others.
	if c != newline && after < len(s) {
		switch c2, size2 := classAt(s, after); {
		case c2 == letter || marks && isMark(s[after:], c2):
			return run(s, after+size2, letter, marks)
		case c2 == other && s[i] == ' ':
			return run(s, run(s, after+size2, other, marks), newline, false)
		}
	}
	if c == other {
		return run(s, run(s, after, other, marks), newline, false)
	}
	return blanks(s, i, true)
}

// nextGPT2 follows
// 's|'t|'re|'ve|'m|'ll|'d| ?\p{L}+| ?\p{N}+| ?[^\s\p{L}\p{N}]+|\s+(?!\S)|\s+
func nextGPT2(s string, i int) int {
	if s[i] == '\'' {
		if n := contraction(s[i+1:], false); n > 0 {
			return i + 1 + n
		}
	}
	c, size := classAt(s, i)
	after := i + size
	if s[i] == ' ' && after < len(s) {
		if c2, size2 := classAt(s, after); c2 < blank {
			return run(s, after+size2, c2, false)
		}
	}
	if c < blank {
		return run(s, after, c, false)
	}
	return blanks(s, i, false)
}

// run returns the end of the characters of class c from s[i] on. With marks, combining marks are letters.
func run(s string, i int, c class, marks bool) int {
	for i < len(s) {
		if b := s[i]; b < 0x80 {
			if ascii[b] != c {
				break
			}
			i++
			continue
		}
		if c == letter && isIdeograph(wideRuneAt(s, i)) {
			i += 3
			continue
		}
		c2, size := classAt(s, i)
		if marks && isMark(s[i:], c2) {
			c2 = letter
		}
		if c2 != c {
			break
		}
		i += size
	}
	return i
}

// blanks returns the end of the word within the blanks and line ends that
// begin at s[i]. With stopAtNewline it ends after the last line end, if there
// is one. Otherwise the last blank is left to the word that follows, if one
// follows and the blank is not the only one.
func blanks(s string, i int, stopAtNewline bool) int {
	end, last, lastNewline := i, i, -1
	for end < len(s) {
		c, size := classAt(s, end)
		if c != blank && c != newline {
			break
		}
		last = end
		end += size
		if c == newline {
			lastNewline = end
		}
	}
	switch {
	case stopAtNewline && lastNewline >= 0:
		return lastNewline
	case end == len(s) || last == i:
		return end
	}
	return last
}

// contraction returns the length of the English ending, one of s t re ve m ll
// d, that s begins with, or 0. With fold it is found in both cases, and the
// long s (U+017F) is an s.
func contraction(s string, fold bool) int {
	if s == "" {
		return 0
	}
	lower := func(b byte) byte {
		if fold && 'A' <= b && b <= 'Z' {
			return b + 'a' - 'A'
		}
		return b
	}
	switch a := lower(s[0]); a {
	case 's', 't', 'm', 'd':
		return 1
	case 'r', 'v', 'l':
		if len(s) > 1 {
			if b := lower(s[1]); a == 'l' && b == 'l' || a != 'l' && b == 'e' {
				return 2
			}
		}
	}
	if fold && strings.HasPrefix(s, "ſ") {
		return len("ſ")
	}
	return 0
}

// cutDigits returns the end of the piece that begins at s[i] when every
// numeric character is a piece of its own.
func cutDigits(s string, i int) int {
	is, size := digitAt(s, i)
	i += size
	if is {
		return i
	}
	for i < len(s) {
		if i+8 <= len(s) { // skip ASCII characters that are no digits
			x := load64(s[i:])
			stops := bytesWithin(x, '0', '9') | x&highBits
			if stops == 0 {
				i += 8
				continue
			}
			i += bits.TrailingZeros64(stops) / 8
		}
		if isIdeograph(wideRuneAt(s, i)) {
			i += 3
			continue
		}
		is, size := digitAt(s, i)
		if is {
			break
		}
		i += size
	}
	return i
}

// eachWord calls f with the words of text, which holds no added token and is
// normalized.
func (r *rules) eachWord(text string, f func(word string)) {
	r.eachSpan(text, func(from, to int) { f(text[from:to]) })
}

// eachSpan is eachWord with the words' positions.
func (r *rules) eachSpan(text string, f func(from, to int)) {
	for i := 0; i < len(text); {
		piece := text
		if r.digits {
			piece = text[:cutDigits(text, i)]
		}
		for i < len(piece) {
			j := nextASCIIWord(piece, i)
			if j == 0 {
				j = r.pattern.next(piece, i)
			}
			f(i, j)
			i = j
		}
	}
}

const (
	eachByte = 0x0101010101010101
	highBits = 0x80 * eachByte
)

// bytesWithin sets the high bit of each byte of x that is between two ASCII characters, inclusive.
func bytesWithin(x, first, last uint64) uint64 {
	low := x &^ highBits
	return (low + (0x80-first)*eachByte) &^ (low + (0x7F-last)*eachByte) &^ x & highBits
}

// leadingLetters counts the ASCII letters with which the eight bytes of x begin.
func leadingLetters(x uint64) int {
	return bits.TrailingZeros64(bytesWithin(x|0x20*eachByte, 'a', 'z')^highBits) / 8
}

// nextASCIIWord is Pattern.next for the commonest words, on which all patterns agree: ASCII letters
// after an optional space. It needs no branch per letter. For other words, it returns 0.
func nextASCIIWord(s string, i int) int {
	if i+17 >= len(s) {
		return 0
	}
	space := 0
	if s[i] == ' ' {
		space = 1
	}
	i += space
	n := leadingLetters(load64(s[i:]))
	if n == 8 {
		n += leadingLetters(load64(s[i+8:]))
	}
	if n == 0 || n == 16 || s[i+n] >= 0x80 {
		return 0
	}
	return i + n
}
