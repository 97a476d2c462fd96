package score

import (
	"slices"
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// term is a number, a word, a symbol or a command with its arguments, in a canonical notation.
type term struct {
	text   string
	args   [][]term // of \frac, \sqrt, ^ and _, or the content of braces, whose text is empty
	spaced bool     // white space precedes it
	isText bool     // it is in \text{} or the like
}

var (
	latexToken = lazyregexp.New(`(?s)\\[A-Za-z]+|\\.|\d+(?:\.\d+)?(?:[eE][-+]?\d+)?|\.\d+|\pL+|.`)
	// thousands matches digits whose separators cannot be the commas of a list.
	thousands = lazyregexp.New(`\b\d{1,3}(?:(?:,\\! *|\{,\}|\\,)\d{3})+\b`)
	// Plain text writes 2*sqrt(3) for 2\sqrt{3}.
	plainRoot, plainProduct = lazyregexp.New(`\\?\bsqrt\(([^()]*)\)`), lazyregexp.New(`^(-?\d+) ?\* ?(\\sqrt|\\pi)`)

	symbols = strings.NewReplacer("−", "-", "–", "-", "×", `\times `, "·", `\times `, "÷", "/", "π", `\pi `, "∞", `\infty `, "√", `\sqrt `, "°", `^\circ `,
		"²", "^2", "³", "^3", "≤", `\leq `, "≥", `\geq `, "≠", `\neq `, "±", `\pm `, "∪", `\cup `, "％", "%", "，", ", ", "（", "(", "）", ")")
	synonyms = map[string]string{
		`\dfrac`: `\frac`, `\tfrac`: `\frac`, `\cfrac`: `\frac`, `\dbinom`: `\binom`, `\cdot`: `\times`, `\le`: `\leq`, `\leqslant`: `\leq`, `\ge`: `\geq`,
		`\geqslant`: `\geq`, `\ne`: `\neq`, `\lt`: "<", `\gt`: ">", `\lbrace`: `\{`, `\rbrace`: `\}`, `\%`: "%", `\varnothing`: `\emptyset`,
	}
	layout       = strings.Fields(`$ ~ \, \; \: \! \( \) \[ \] \quad \qquad \left \right \big \Big \bigl \bigr \Bigl \Bigr \displaystyle \textstyle \rm \bf`)
	textCommands = strings.Fields(`\text \textrm \textnormal \textbf \textit \mbox \mathrm`)
	fontCommands = strings.Fields(`\mathbf \mathit \boldsymbol \operatorname \boxed \fbox`)
)

// latexParser reads tokens into terms. It accepts any text, and fails only on unbalanced or very deep braces.
type latexParser struct {
	tokens []string
	depth  int
	failed bool
}

func parseLaTeX(text string) (_ []term, ok bool) {
	text = thousands.ReplaceAllStringFunc(symbols.Replace(text), onlyDigits)
	text = plainProduct.ReplaceAllString(plainRoot.ReplaceAllString(text, `\sqrt{$1}`), "$1$2")
	p := &latexParser{tokens: latexToken.FindAllString(text, -1)}
	terms := p.sequence()
	return terms, !p.failed && len(p.tokens) == 0
}

func onlyDigits(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsDigit(r) {
			return -1
		}
		return r
	}, text)
}

// skipLayout reports whether it skipped anything.
func (p *latexParser) skipLayout() (skipped bool) {
	for len(p.tokens) > 0 && (strings.TrimSpace(strings.TrimPrefix(p.tokens[0], `\`)) == "" || slices.Contains(layout, p.tokens[0])) {
		p.tokens, skipped = p.tokens[1:], true
	}
	return skipped
}

// sequence reads terms up to a closing brace or the end.
func (p *latexParser) sequence() (terms []term) {
	for {
		spaced := p.skipLayout()
		if len(p.tokens) == 0 || p.tokens[0] == "}" || p.failed {
			return terms
		}
		next := p.next()
		if len(next) > 0 {
			next[0].spaced = next[0].spaced || spaced
		}
		terms = append(terms, next...)
	}
}

// next reads one token with its arguments.
func (p *latexParser) next() []term {
	defer func() { p.depth-- }()
	if p.depth++; p.depth > maxDepth {
		p.failed = true
		return nil
	}
	t := term{text: p.tokens[0]}
	if t.text == "{" {
		content := p.argument(false)
		if len(content) > 1 { // {2x}^2 is not 2x^2
			return []term{{args: [][]term{content}}}
		}
		return content
	}
	p.tokens = p.tokens[1:]
	if synonyms[t.text] != "" {
		t.text = synonyms[t.text]
	}
	switch {
	case t.text == `\frac` || t.text == `\binom`:
		t.args = [][]term{p.argument(true), p.argument(true)}
	case t.text == `\sqrt` || t.text == "^" || t.text == "_":
		t.args = [][]term{p.argument(false)}
	case slices.Contains(fontCommands, t.text):
		return p.argument(false)
	case slices.Contains(textCommands, t.text):
		content := p.argument(false)
		for i := range content {
			content[i].isText = true
		}
		return content
	}
	return []term{t}
}

// argument reads a group in braces, or else one token. With oneDigit, that is one character, as in \frac12.
func (p *latexParser) argument(oneDigit bool) []term {
	switch p.skipLayout(); {
	case len(p.tokens) == 0 || p.tokens[0] == "}":
		p.failed = true
		return nil
	case p.tokens[0] == "{":
		p.tokens = p.tokens[1:]
		content := p.sequence()
		if p.failed = p.failed || len(p.tokens) == 0; !p.failed {
			p.tokens = p.tokens[1:]
		}
		return content
	case oneDigit && len(p.tokens[0]) > 1 && unicode.IsDigit(rune(p.tokens[0][0])):
		digit := p.tokens[0][:1]
		p.tokens[0] = p.tokens[0][1:]
		return []term{{text: digit}}
	}
	return p.next()
}

func (t term) isWord() bool { return strings.IndexFunc(t.text, unicode.IsLetter) == 0 }

// separates reports whether t stands between values, as in a tuple, an equation or a matrix.
func (t term) separates() bool {
	return slices.Contains([]string{",", ";", "&", `\\`, "=", "<", ">", `\leq`, `\geq`, "(", ")", "[", "]", `\{`, `\}`}, t.text)
}

// canonical returns a text that is the same for terms that differ only in notation.
func canonical(terms []term) string {
	var parts []string
	for start, i := 0, 0; i <= len(terms); i++ {
		isEnvironment := i+1 < len(terms) && (terms[i].text == `\begin` || terms[i].text == `\end`)
		if i < len(terms) && !terms[i].separates() && !isEnvironment {
			continue
		}
		// In (x)-1/2 or 1/2(x), the part beside the parenthesis is no value of its own.
		isFactor := start > 0 && terms[start-1].text == ")" || i < len(terms) && terms[i].text == "("
		parts = append(parts, canonicalValue(terms[start:i], !isFactor))
		if isEnvironment {
			parts, i = append(parts, terms[i].text), i+1
		}
		start = i + 1
		if i < len(terms) {
			parts = append(parts, terms[i].text)
		}
	}
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " ")
}

// canonicalValue is canonical for terms without a separator.
func canonicalValue(terms []term, standsAlone bool) string {
	if standsAlone {
		if n := rational(terms); n != nil {
			return n.RatString()
		}
		if len(terms) == 2 && terms[0].text == "+" && terms[1].text == `\infty` {
			terms = terms[1:]
		}
		terms = asFraction(terms)
	}
	var parts []string
	for _, t := range terms {
		if t.isWord() && len(t.text) <= 2 && isASCII(t.text) { // xy is x y
			t.text = strings.Join(strings.Split(t.text, ""), " ")
		}
		for _, arg := range t.args {
			t.text += "{" + canonical(arg) + "}"
		}
		parts = append(parts, t.text)
	}
	return strings.Join(parts, " ")
}

// asFraction rewrites a product over one term, such as -3x/4 or \frac{-3x}{4}, as -\frac{3x}{4}.
func asFraction(terms []term) []term {
	var top, bottom []term
	switch n := len(terms); {
	case n == 1 && terms[0].text == `\frac`:
		top, bottom = terms[0].args[0], terms[0].args[1]
	case n > 2 && terms[n-2].text == "/":
		top, bottom = terms[:n-2], terms[n-1:]
	}
	var sign []term
	if len(top) > 1 && top[0].text == "-" {
		sign, top = top[:1:1], top[1:]
	}
	isOperator := func(t term) bool {
		return t.args == nil && t.text != `\pi` && decimalValue(t.text) == nil && !(t.isWord() && len(t.text) <= 2)
	}
	if top == nil || slices.ContainsFunc(top, isOperator) {
		return terms
	}
	return append(sign, term{text: `\frac`, args: [][]term{top, bottom}})
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII })
}
