package score

import (
	"cmp"
	"math/big"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// maxExponent bounds the digits that scientific notation stands for.
const maxExponent = 400

var (
	// plainNumber excludes leading zeros, which suggest an identifier, and commas other than those of thousands.
	plainNumber = lazyregexp.New(`^-?(0|[1-9]\d*|[1-9]\d{0,2}(,\d{3})+)(\.\d+)?([eE][-+]?\d+)?$`)
	// code has leading zeros, or a letter before a decimal, as ICD's V58.69 has. AIME pads its answers to three digits.
	code = lazyregexp.New(`^(0\d{3,}|(0\d\d|[A-Z]\d\d+)\.\d+)$`)
	// hexadecimal needs a digit after a letter, which a product such as 2ab lacks.
	hexadecimal = lazyregexp.New(`^(?i)[\da-f]*[a-f]\d[\da-f]*$`)
	// paddedDate is a day and a month, such as 03/06. No fraction has leading zeros.
	paddedDate   = lazyregexp.New(`^(0\d/\d+|\d+/0\d)$`)
	decimalToken = lazyregexp.New(`^(\d+(?:\.\d+)?|\.\d+)(?:[eE]([-+]?\d+))?$`)
)

// decimalValue returns the value of an unsigned decimal, or nil.
func decimalValue(text string) *big.Rat {
	m := decimalToken.FindStringSubmatch(text)
	if m == nil {
		return nil
	}
	whole, fraction, _ := strings.Cut(m[1], ".")
	digits, _ := new(big.Int).SetString(whole+fraction, 10)
	exponent, _ := strconv.Atoi(m[2]) // 0 if there is none, and out of range if it overflows
	if exponent < -maxExponent || exponent > maxExponent {
		return nil
	}
	return timesPowerOfTen(new(big.Rat).SetInt(digits), exponent-len(fraction))
}

func timesPowerOfTen(x *big.Rat, exponent int) *big.Rat {
	power := new(big.Rat).SetInt(new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(max(exponent, -exponent))), nil))
	if exponent < 0 {
		return x.Quo(x, power)
	}
	return x.Mul(x, power)
}

// rational returns the value of a decimal, a fraction, a mixed number or scientific notation, each with an
// optional sign. It returns nil for anything else: 1+1 is not 2.
func rational(terms []term) *big.Rat {
	if len(terms) > 1 && (terms[0].text == "-" || terms[0].text == "+") {
		x := unsignedRational(terms[1:])
		if x != nil && terms[0].text == "-" {
			x.Neg(x)
		}
		return x
	}
	return unsignedRational(terms)
}

func unsignedRational(terms []term) *big.Rat {
	if len(terms) == 0 {
		return nil
	} else if x := fraction(terms); x != nil {
		return x
	}
	first := decimalValue(terms[0].text)
	switch rest := terms[1:]; {
	case first == nil || len(rest) == 0:
		return first
	case len(rest) == 3 && (rest[0].text == `\times` || rest[0].text == "*" || rest[0].text == "x") && rest[1].text == "10":
		return scientific(first, rest[2])
	case len(rest) == 1 && terms[0].text == "10" && rest[0].text == "^":
		return scientific(big.NewRat(1, 1), rest[0])
	case first.IsInt():
		if part := fraction(rest); part != nil && part.Sign() > 0 && part.Cmp(big.NewRat(1, 1)) < 0 {
			return first.Add(first, part)
		}
	}
	return nil
}

// scientific returns x times the power of ten that a superscript gives, or nil unless that is an integer.
func scientific(x *big.Rat, superscript term) *big.Rat {
	if superscript.text != "^" || len(superscript.args[0]) > 2 {
		return nil
	}
	var digits string
	for _, t := range superscript.args[0] {
		digits += cmp.Or(t.text, "{")
	}
	exponent, err := strconv.Atoi(digits)
	if err != nil || exponent < -maxExponent || exponent > maxExponent {
		return nil
	}
	return timesPowerOfTen(x, exponent)
}

// fraction returns the value of \frac{a}{b} or a/b, where both are decimals, or nil.
func fraction(terms []term) *big.Rat {
	signed := func(terms []term) (x *big.Rat) {
		if n := len(terms); n == 1 || n == 2 && terms[0].text == "-" {
			if x = decimalValue(terms[n-1].text); x != nil && n == 2 {
				x.Neg(x)
			}
		}
		return x
	}
	var top, bottom *big.Rat
	if len(terms) == 1 && terms[0].text == `\frac` {
		top, bottom = signed(terms[0].args[0]), signed(terms[0].args[1])
	} else if len(terms) == 3 && terms[1].text == "/" {
		top, bottom = signed(terms[:1]), signed(terms[2:])
	}
	if top == nil || bottom == nil || bottom.Sign() == 0 {
		return nil
	}
	return top.Quo(top, bottom)
}

// AreCodes is CodeDetector.Found for these answers.
func AreCodes(answers []string) bool {
	var d CodeDetector
	for _, text := range answers {
		d.Add(text)
	}
	return d.Found()
}

// CodeDetector examines expected answers one at a time.
type CodeDetector struct {
	answers, codes, decimals int
	hexadecimals             int
	written                  map[string]string // decimals, by their text without trailing zeros
	wholeParts               map[string]int    // of the decimals
	commonestWhole           int               // the highest of those counts, apart from that of 0
	largestFraction          int               // as an integer, such as 25 for 1.25
	ambiguous                bool
	zeroPadded, shortest     int // the most digits of a fraction that ends with 0, and the fewest of any
}

// Add counts an answer.
func (d *CodeDetector) Add(text string) {
	d.answers++
	if code.MatchString(text) {
		d.codes++
	} else if hexadecimal.MatchString(text) && !plainNumber.MatchString(text) {
		d.hexadecimals++
	}
	whole, fraction, _ := strings.Cut(text, ".")
	if strings.Trim(fraction, "0") == "" || !plainNumber.MatchString(text) {
		return
	}
	d.shortest = min(cmp.Or(d.shortest, len(fraction)), len(fraction))
	if strings.HasSuffix(fraction, "0") {
		d.zeroPadded = max(d.zeroPadded, len(fraction))
	}
	if d.written == nil {
		d.written, d.wholeParts = map[string]string{}, map[string]int{}
	}
	minor, _ := strconv.Atoi(fraction) // out of range if it overflows
	d.largestFraction = max(d.largestFraction, minor)
	if whole != "0" {
		d.wholeParts[strings.Clone(whole)]++
		d.commonestWhole = max(d.commonestWhole, d.wholeParts[whole])
	}
	text = strings.Clone(text)
	short := strings.TrimRight(text, "0")
	d.ambiguous = d.ambiguous || cmp.Or(d.written[short], text) != text
	d.written[short] = text
	d.decimals++
}

// Found reports whether expected answers that look like numbers are codes: a few are clearly so, as
// postal codes with leading zeros are, or most are decimals and two differ only in trailing zeros, as versions 1.1 and 1.10 do.
func (d *CodeDetector) Found() bool {
	return 50*d.codes > d.answers || d.ambiguous && 2*d.decimals > d.answers || d.Certain()
}

// Certain is the part of Found that the results of calculations do not meet: a tenth of the answers can only be hexadecimal, or most
// are versions. Those are decimals whose trailing zeros do not pad them to one width, as with 3.9 and 3.10. They repeat, or else they
// share a major version and have small minor ones.
func (d *CodeDetector) Certain() bool {
	const maxMinor = 24 // below the 25 of a quarter
	hasMixedWidths := 2*d.decimals > d.answers && d.zeroPadded > d.shortest
	repeat, shareMajor := 4*len(d.written) <= d.decimals, 2*d.commonestWhole > d.answers
	return 10*d.hexadecimals > d.answers || hasMixedWidths && (repeat || shareMajor && d.largestFraction <= maxMinor)
}
