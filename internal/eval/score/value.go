package score

import (
	"fmt"
	"math/big"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// maxValueBytes bounds the digits and the work of a comparison by value. Longer answers are compared as text.
const maxValueBytes = 1000

// value is what an answer means once its notation is removed. There is no algebra and no tolerance,
// because a false reward does more harm than a missed one.
type value struct {
	body     string // canonical; empty if the answer is compared as text
	isNumber bool
	// Either answer may leave these out, but they must not differ: (B) x = 5 cm.
	choice, variable, unit string
}

func (v value) equals(w value) bool {
	agree := func(a, b string) bool { return a == b || a == "" || b == "" }
	if v.choice != "" && v.choice == w.body || w.choice != "" && w.choice == v.body {
		return true
	}
	return v.body != "" && v.body == w.body && agree(v.choice, w.choice) && agree(v.variable, w.variable) && agree(v.unit, w.unit)
}

var (
	// groupedNumber matches an answer whose only number has commas, which are then not those of a list.
	groupedNumber = lazyregexp.New(`^[^\d(\[,]*\b[1-9]\d{0,2}(?:,\d{3})+(?:\.\d+)?(?:[^\d,][^,]*)?$`)
	dollarAmount  = lazyregexp.New(`^(-?)\$([-\d. ][^$]*)$`)
	spacedNumber  = lazyregexp.New(`^-?[1-9]\d{0,2}(?:\pZ\d{3})+(?:\.\d+)?$`)
	// labelledChoice matches an option with its text, such as "B. Paris" or \textbf{(B) } 12.
	labelledChoice = lazyregexp.New(`(?s)^\$?(?:\\(?:text|math)[a-z]*\{ *\(?([A-J])[).] *\\? *\}|\(?([A-J])(?:\)|[.:] ))(.*)$`)
	otherChoice    = lazyregexp.New(`(?:^|[\s,({])[A-J][).:]|(?:^|\b(?:or|and|wait|actually|rather)\b|[,/])[\s(]*[A-J]\b[^\w\s]*$|^\s*(?:is|or|and)\b`)
	// quantityWord matches words that scale a number, or are a variable.
	quantityWord = lazyregexp.New(`ill?i?on|(?:[^n]|ten|seven|nin)ths?$|^(?:alpha|beta|gamma|delta|theta|lambda|sigma|omega|phi)$|[十百千万萬亿億兆成半或]`)
	// plainFormula matches algebra without LaTeX, whose variables are lower-case letters.
	plainFormula = lazyregexp.New(`^(?:[-+*/^=<>()\[\]{}.,:;$|!%√π≤≥∞\d ]|sqrt|sin|cos|tan|log|[a-z]{1,2}\b|[a-z]\d)+$`)
	// atoms matches the symbols around a double bond, as in C=O.
	atoms = lazyregexp.New(`^[A-Z]{2}`)
	date  = lazyregexp.New(`^\d+[-/.]\d+[-/.]\d+$`)

	currencies = map[string]string{`\$`: "dollar", "€": "euro", "£": "pound", "¥": "¥"}
	shortUnits = strings.Fields("cm mm km kg mg ml mL ft in yd mi lb lbs oz hr hrs mph sq")
	// Any other word with a capital is a name, such as a month's.
	capitalUnits = strings.Fields("A C F J K L N V W Hz Pa kJ kW kWh mL eV GB MB USD EUR Celsius Fahrenheit Kelvin Newtons Joules")
	// notUnits change the value of the number before them, or make a sentence of it.
	notUnits = strings.Fields(`hundred thousand bn lakh crore dozen half halve third quarter
		squared cubed factorial plus minus over root sqrt pi i j e k x y z sin cos tan cot sec csc log ln exp mod or and to not no is are was more less fewer than
		least most below above negative maybe`)
)

// parseValueOf reads a short answer, which may be LaTeX.
func parseValueOf(text string) (v value) {
	if len(text) > maxValueBytes {
		return v
	}
	if text = trimDecoration(text); spacedNumber.MatchString(text) {
		text = strings.Join(strings.Fields(text), "")
	}
	if paddedDate.MatchString(text) {
		return value{body: "date " + text}
	}
	if m := labelledChoice.FindStringSubmatch(text); m != nil && !otherChoice.MatchString(m[3]) {
		if v = parseValueOf(strings.TrimSpace(m[3])); v.body == "" {
			return value{body: m[1] + m[2]}
		}
		v.choice, v.isNumber = m[1]+m[2], false
		return v
	}
	source := dollarAmount.ReplaceAllString(text, `$1\$$$2`)
	if groupedNumber.MatchString(source) {
		source = strings.ReplaceAll(source, ",", "")
	}
	terms, ok := parseLaTeX(source)
	if n := len(terms); n > 1 && terms[n-1].text == "." && terms[n-2].text != "." { // $5.$
		terms = terms[:n-1]
	}
	if !ok || len(terms) == 0 {
		return v
	}
	if n := len(terms); n == 3 && terms[0].text == "(" && terms[2].text == ")" &&
		(terms[1].isText || terms[1].isWord() && len(terms[1].text) == 1) {
		terms = terms[1:2] // a contest's (C) or \textbf{(113)}
	}
	v.variable, terms = cutVariable(terms)
	if number, unit := cutUnit(terms); number != nil {
		v.body = number.RatString()
		v.unit = unit
		v.isNumber = true
		if unit == "%" && number.Num().CmpAbs(number.Denom()) < 0 && number.Sign() != 0 { // 0.5 more likely means 50%
			v.body += unit
		}
		return v
	}
	isLong := func(t term) bool { return t.isWord() && utf8.RuneCountInString(t.text) > 3 }
	switch isTeX := strings.Contains(text, `\`) || strings.HasPrefix(text, "$"); {
	case len(terms) == 1 && slices.Contains([]string{"yes", "no", "true", "false"}, strings.ToLower(terms[0].text)):
		return value{body: strings.ToLower(terms[0].text)}
	case !isTeX && strings.ContainsAny(text, "\n~$`'\""): // code, whose spacing matters
		return value{body: text}
	case !slices.ContainsFunc(terms, func(t term) bool { return !t.isWord() }) && v.variable == "":
		words := make([]string, len(terms))
		for i, t := range terms {
			words[i] = t.text
		}
		return value{body: strings.Join(words, " ")}
	case !strings.Contains(text, `\`) && slices.ContainsFunc(terms, isLong): // prose
		return value{body: strings.Trim(text, "$ ")}
	}
	v.body = canonical(terms)
	return v
}

// trimDecoration removes Markdown's bold type and a sentence's period.
func trimDecoration(text string) string {
	if inner, bold := strings.CutPrefix(text, "**"); bold {
		text = strings.Replace(inner, "**", "", 1) // **72** clips
	}
	for range 2 {
		text = strings.TrimSpace(strings.TrimSuffix(text, "**"))
		if !strings.HasSuffix(text, "..") {
			text = strings.TrimSuffix(strings.TrimSuffix(text, "."), "。")
		}
	}
	return text
}

// cutVariable removes the start of "x = 5" or "x \in [0, 1]", unless the rest is an equation or a list of them.
func cutVariable(terms []term) (variable string, rest []term) {
	isEquals := func(t term) bool { return t.text == "=" || t.text == `\in` }
	n := slices.IndexFunc(terms, isEquals)
	if n != 1 && (n != 2 || terms[1].text != "_") || n == len(terms)-1 || slices.ContainsFunc(terms[n+1:], isEquals) {
		return "", terms
	}
	name := terms[0].text
	if atoms.MatchString(name + terms[n+1].text) {
		return "", terms
	}
	if terms[0].isWord() && utf8.RuneCountInString(name) == 1 || name[:min(len(name), 1)] == `\` && quantityWord.MatchString(name[1:]) {
		return canonical(terms[:n]), terms[n+1:]
	}
	return "", terms
}

// cutUnit returns the number and the unit of an answer that has nothing else, or nil.
func cutUnit(terms []term) (number *big.Rat, unit string) {
	if i := slices.IndexFunc(terms, func(t term) bool { return currencies[t.text] != "" }); i == 0 || i == 1 && terms[0].text == "-" {
		unit, terms = currencies[terms[i].text], slices.Delete(slices.Clone(terms), i, i+1)
	}
	const maxNumberTerms = 5
	for n := min(len(terms), maxNumberTerms); n > 0; n-- {
		if number = rational(terms[:n]); number == nil {
			continue
		} else if n == len(terms) {
			return number, unit
		} else if unit = unitName(terms[n:]); unit != "" {
			return number, unit
		}
		break
	}
	return nil, ""
}

// unitName returns a canonical name for terms that are a unit, or "". A bare letter is a variable.
func unitName(terms []term) string {
	const maxWords = 5
	isNoun := func(t term) bool { return t.isWord() && len(t.text) > 2 }
	// 15 (T-shirts).
	if n := len(terms); n > 2 && terms[0].text == "(" && terms[0].spaced && terms[n-1].text == ")" && slices.ContainsFunc(terms, isNoun) {
		terms = slices.DeleteFunc(slices.Clone(terms[1:n-1]), func(t term) bool { return t.text == "-" })
		for i := range terms {
			terms[i].isText, terms[i].text = true, strings.ToLower(terms[i].text)
		}
	}
	var words []string
	for i, t := range terms {
		word := t.text
		switch {
		case word == "%" || word == "percent":
			word = "%"
		case currencies[word] != "":
			word = currencies[word]
		case word == `\degree` || word == "^" && canonical(t.args[0]) == `\circ`:
			word = "degree"
		case i > 0 && word == "^" && rational(t.args[0]) != nil:
			words[len(words)-1] += fmt.Sprint("^", rational(t.args[0]))
			continue
		case i > 0 && (word == "/" || word == "."):
			words[len(words)-1] += strings.TrimSuffix(word, ".")
			continue
		case !t.isWord() || word != strings.ToLower(word) && !slices.Contains(capitalUnits, word),
			quantityWord.MatchString(word) || slices.Contains(notUnits, word) || slices.Contains(notUnits, strings.TrimSuffix(word, "s")):
			return ""
		case t.isText || i > 0 && (len(word) > 1 || terms[i-1].text == "/" || word == "C" || word == "F") ||
			strings.IndexFunc(word, func(r rune) bool { return unicode.Is(unicode.Han, r) }) == 0:
		case slices.Contains(shortUnits, word):
		case !t.spaced || len(word) < 3 || !strings.ContainsAny(word, "aeiou"):
			return ""
		}
		if len(word) > 2 {
			word = strings.TrimSuffix(word, "s")
		}
		words = append(words, word)
	}
	if len(words) > maxWords {
		return ""
	}
	return strings.Join(words, " ")
}

// IsNumber reports whether an answer is one number, perhaps with a unit.
func IsNumber(text string) bool { return parseValueOf(text).isNumber }

// IsMath reports whether an answer is a number or a formula, as opposed to words.
func IsMath(text string) bool {
	isFormula := strings.ContainsAny(text, `\^`) ||
		strings.ContainsAny(text, "0123456789=") && plainFormula.MatchString(text) && !date.MatchString(text)
	return IsNumber(text) || isFormula && isExpression(text) && Parse(text).Kind() == Text
}

// isExpression reports whether text is a bare answer, and not a sentence or a worked solution.
func isExpression(text string) bool {
	const maxWords = 2
	return len(text) <= maxValueBytes && !strings.Contains(strings.TrimSpace(text), "\n") &&
		countWords(text) <= maxWords
}

// countWords counts the runs of two or more letters that start the text, or follow ASCII white space or "(".
func countWords(text string) (n int) {
	letters := 0 // since the start of a word; negative elsewhere
	for _, r := range text {
		switch {
		case r == ' ' || r == '(' || r == '\t' || r == '\n' || r == '\f' || r == '\r':
			letters = 0
		case letters < 0 || !unicode.IsLetter(r):
			letters = -1
		case letters == 1:
			n++
			letters = -1
		default:
			letters++
		}
	}
	return n
}
