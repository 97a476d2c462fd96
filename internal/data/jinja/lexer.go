package jinja

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

type tokenKind uint8

const (
	eofToken  tokenKind = iota
	textToken           // between tags
	nameToken
	literalToken
	symbolToken // an operator, a bracket or the start of a tag
	endToken    // of a tag
)

type token struct {
	kind     tokenKind
	text     string // as written; empty for a textToken
	value    Value  // of a textToken or literalToken
	at, line int
}

const digits = `\d+(?:_\d+)*`

var (
	floatPattern    = lazyregexp.New(`^` + digits + `(?:(?:\.` + digits + `)?[eE][-+]?` + digits + `|\.` + digits + `)`)
	integerPattern  = lazyregexp.New(`^(?i:0b(?:_?[01])+|0o(?:_?[0-7])+|0x(?:_?[\da-f])+|[1-9](?:_?\d)*|0(?:_?0)*)`)
	namePattern     = lazyregexp.New(`^[\pL_][\pL\pM\p{Nd}_]*`)
	stringPattern   = lazyregexp.New(`^(?s:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")`)
	symbolPattern   = lazyregexp.New(`^(?:\*\*|//|[=!<>]=|[-+*/%~\[\](){}<>=.:|,])`)
	tagStartPattern = lazyregexp.New(`\{[{%#][-+]?`)
	rawPattern      = lazyregexp.New(`^\s*raw\s*(-?)%\}`)
	endRawPattern   = lazyregexp.New(`\{%([-+]?)\s*endraw\s*([-+]?)%\}`)
)

// lexer splits a source into tokens, with Jinja2's trim_blocks and lstrip_blocks.
type lexer struct {
	source   string
	at, line int
	tokens   []token
}

func (l *lexer) rest() string { return l.source[l.at:] }

func (l *lexer) skip(n int) {
	l.line += strings.Count(l.rest()[:n], "\n")
	l.at += n
}

func (l *lexer) skipSpace() { l.skip(len(l.rest()) - len(strings.TrimLeftFunc(l.rest(), isSpace))) }

func (l *lexer) emit(kind tokenKind, text string, value Value) {
	l.tokens = append(l.tokens, token{kind, text, value, l.at, l.line})
	l.skip(len(text))
}

func (l *lexer) tokenize() {
	for {
		at := tagStartPattern.FindStringIndex(l.rest())
		if at == nil {
			l.text(len(l.rest()), "", false)
			l.emit(eofToken, "", nil)
			return
		}
		start := l.rest()[at[0]:at[1]]
		l.text(at[0], start[2:], start[1] != '{')
		if raw := rawPattern.FindStringSubmatch(l.rest()[len(start):]); raw != nil && start[1] == '%' {
			l.skip(len(start) + len(raw[0]))
			l.afterTag(raw[1], false)
			l.raw()
		} else if start[1] == '#' {
			l.skip(len(start))
			l.comment()
		} else {
			l.emit(symbolToken, start[:2], start[2:])
			l.skip(len(start) - 2)
			l.tag(start[1] == '%')
		}
	}
}

// text emits the n bytes before a tag that starts with the given sign.
func (l *lexer) text(n int, sign string, beforeBlock bool) {
	text := l.rest()[:n]
	lastLine := strings.LastIndexByte(text, '\n') + 1
	startsLine := lastLine > 0 || l.at == 0 || l.source[l.at-1] == '\n'
	if sign == "-" {
		text = strings.TrimRightFunc(text, isSpace)
	} else if sign == "" && beforeBlock && startsLine && strings.TrimFunc(text[lastLine:], isSpace) == "" {
		text = text[:lastLine]
	}
	if text != "" {
		l.emit(textToken, "", text)
	}
	l.skip(n)
}

// afterTag skips the whitespace that the end of a tag removes.
func (l *lexer) afterTag(sign string, isBlock bool) {
	if sign == "-" {
		l.skipSpace()
	} else if sign != "+" && isBlock && strings.HasPrefix(l.rest(), "\n") {
		l.skip(1)
	}
}

func (l *lexer) comment() {
	body, _, closed := strings.Cut(l.rest(), "#}")
	if !closed {
		panic(fail("unclosed comment; end it with #}"))
	}
	l.skip(len(body) + 2)
	l.afterTag(body[max(len(body)-1, 0):], true)
}

func (l *lexer) raw() {
	rest := l.rest()
	at := endRawPattern.FindStringSubmatchIndex(rest)
	if at == nil {
		panic(fail("unclosed raw block; end it with {%% endraw %%}"))
	}
	l.text(at[0], rest[at[2]:at[3]], true)
	l.skip(at[1] - at[0])
	l.afterTag(rest[at[4]:at[5]], true)
}

func (l *lexer) tag(isBlock bool) {
	end, signs := "}}", []string{"", "-"}
	if isBlock {
		end, signs = "%}", []string{"", "-", "+"}
	}
	line := l.line
	for brackets := 0; ; {
		l.skipSpace()
		if l.rest() == "" {
			l.line = line
			panic(fail("unclosed tag; end it with %s", end))
		}
		for _, sign := range signs {
			if brackets <= 0 && strings.HasPrefix(l.rest(), sign+end) {
				l.skip(len(sign))
				l.emit(endToken, end, sign)
				l.afterTag(sign, isBlock)
				return
			}
		}
		switch l.word(); l.tokens[len(l.tokens)-1].text {
		case "(", "[", "{":
			brackets++
		case ")", "]", "}":
			brackets--
		}
	}
}

// word emits the next token inside a tag.
func (l *lexer) word() {
	rest := l.rest()
	if s := floatPattern.FindString(rest); s != "" && l.source[l.at-1] != '.' {
		x, _ := strconv.ParseFloat(strings.ReplaceAll(s, "_", ""), 64) // infinite if out of range
		l.emit(literalToken, s, x)
	} else if s := integerPattern.FindString(rest); s != "" {
		n, err := strconv.ParseInt(s, 0, 64)
		if err != nil && s[0] == '0' {
			panic(unsupported("the integer %.40s", s))
		} else if err != nil {
			l.emit(literalToken, s, parseInteger(strings.ReplaceAll(s, "_", "")))
			return
		}
		l.emit(literalToken, s, int(n))
	} else if s := namePattern.FindString(rest); s != "" {
		l.emit(nameToken, s, nil)
	} else if s := symbolPattern.FindString(rest); s != "" {
		l.emit(symbolToken, s, nil)
	} else if s := stringPattern.FindString(rest); s != "" {
		l.emit(literalToken, s, unescape(s[1:len(s)-1]))
	} else if rest[0] == '\'' || rest[0] == '"' {
		panic(fail("unclosed string %.20q", rest))
	} else {
		panic(fail("unexpected character %.1q", rest))
	}
}

var escapePattern = lazyregexp.New(`(?s)\\(?:[0-7]{1,3}|x[[:xdigit:]]{2}|u[[:xdigit:]]{4}|U[[:xdigit:]]{8}|.)`)

// unescape decodes Python's escapes. Unknown ones stay as written.
func unescape(s string) string {
	return escapePattern.ReplaceAllStringFunc(s, func(escape string) string {
		code, base := escape[2:], 16
		switch c := escape[1]; {
		case c == '\n':
			return ""
		case c >= '0' && c <= '7':
			code, base = escape[1:], 8
		case c > unicode.MaxASCII || strings.IndexByte("xuUN", c) >= 0:
		default:
			if i := strings.IndexByte(`abfnrtv\'"`, c); i >= 0 {
				return "\a\b\f\n\r\t\v\\'\""[i : i+1]
			}
			return escape
		}
		n, err := strconv.ParseInt(code, base, 32)
		if err != nil || !utf8.ValidRune(rune(n)) {
			panic(unsupported("the escape %s", escape))
		}
		return string(rune(n))
	})
}
