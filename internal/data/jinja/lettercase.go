package jinja

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/cases"
	"golang.org/x/text/language"

	"github.com/gofsdp/gofsdp/internal/base/unicode15"
)

func isUpper(c rune) bool {
	return (unicode.IsUpper(c) || c > 0xff && unicode.Is(unicode.Other_Uppercase, c)) && !unicode15.IsNewer(c)
}

// isLower includes ʕ, which was lowercase in Unicode 15.
func isLower(c rune) bool {
	return (unicode.IsLower(c) || c == 'ʕ' || c > 0x7f && unicode.Is(unicode.Other_Lowercase, c)) && !unicode15.IsNewer(c)
}
func isCased(c rune) bool { return isLower(c) || isUpper(c) || unicode.IsTitle(c) }

// isCaseIgnorable is the Unicode property Case_Ignorable.
func isCaseIgnorable(c rune) bool {
	return unicode.In(c, unicode.Mn, unicode.Me, unicode.Cf, unicode.Lm, unicode.Sk) && !unicode15.IsNewer(c) ||
		strings.ContainsRune("'.:\u00b7\u0387\u055f\u05f4\u2018\u2019\u2024\u2027\ufe13\ufe52\ufe55\uff07\uff0e\uff1a", c)
}

// recase changes the case of each character to unicode.UpperCase, LowerCase or
// TitleCase, as chosen from the character before it, which is -1 at the start.
// Like Python, it uses Unicode's full mappings: ß becomes SS.
func (r *rendering) recase(s string, choose func(previous rune) int) string {
	r.step(len(s) / 2)
	r.alloc(1, len(s))
	var out strings.Builder
	out.Grow(len(s))
	previous := rune(-1)
	for i, c := range s {
		to := choose(previous)
		previous = c
		if c > unicode.MaxASCII && isCased(c) {
			r.step(2)
			if special := r.specialCase(s, i, c, to); special != "" {
				r.alloc(1, len(special))
				out.WriteString(special)
				continue
			}
		}
		if mapped := unicode.To(to, c); !unicode15.IsNewer(c) && !unicode15.IsNewer(mapped) {
			c = mapped
		}
		out.WriteRune(c)
	}
	return out.String()
}

// specialCase returns the mapping of c, which is at s[i], unless it is the simple one.
func (r *rendering) specialCase(s string, i int, c rune, to int) string {
	switch {
	case to == unicode.LowerCase && c == 'İ':
		return "i\u0307"
	case to == unicode.LowerCase && c == 'Σ':
		before, _ := utf8.DecodeLastRuneInString(strings.TrimRightFunc(s[:i], isCaseIgnorable))
		after, _ := utf8.DecodeRuneInString(strings.TrimLeftFunc(s[i+len("Σ"):], isCaseIgnorable))
		if isCased(before) && !isCased(after) {
			return "ς"
		}
	case to == unicode.LowerCase || unicode.ToUpper(c) != c && (c < 0x1f80 || c > 0x1fff):
	case to == unicode.UpperCase:
		r.step(10)
		return cases.Upper(language.Und).String(string(c))
	default:
		r.step(20)
		return cases.Title(language.Und, cases.NoLower).String(string(c))
	}
	return ""
}

func toUpper(rune) int { return unicode.UpperCase }
func toLower(rune) int { return unicode.LowerCase }

func capitalize(previous rune) int {
	if previous < 0 {
		return unicode.TitleCase
	}
	return unicode.LowerCase
}

// titleCase is str.title, for which a word is a run of letters.
func titleCase(previous rune) int {
	if previous < 0 || !isCased(previous) {
		return unicode.TitleCase
	}
	return unicode.LowerCase
}

func recaser(choose func(rune) int) func(*call) Value {
	return func(c *call) Value { return like(c.self, c.recase(c.str(c.self), choose)) }
}

// titleFilter starts words only after spaces, hyphens and opening brackets.
func titleFilter(c *call) Value {
	isBreak := func(c rune) bool { return isSpace(c) || strings.ContainsRune("-({[<", c) }
	var parts []string
	for s := c.str(c.self); s != ""; {
		word := strings.TrimLeftFunc(s, isBreak)
		rest := strings.TrimLeftFunc(word, func(c rune) bool { return !isBreak(c) })
		_, n := utf8.DecodeRuneInString(word)
		c.step(4 + (len(s)-len(word))/2)
		c.alloc(2, itemBytes)
		parts = append(parts, s[:len(s)-len(word)], c.recase(word[:n], toUpper), c.recase(word[n:len(word)-len(rest)], toLower))
		s = rest
	}
	return c.join(parts, "")
}

// hasCase is str.islower or str.isupper.
func hasCase(is func(rune) bool) func(*call) Value {
	return func(c *call) Value {
		s := c.str(c.self)
		c.step(len(s))
		return strings.ContainsFunc(s, is) && !strings.ContainsFunc(s, func(c rune) bool { return isCased(c) && !is(c) })
	}
}
