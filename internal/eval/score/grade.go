package score

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/record"
)

// The kinds of failures, as in record.Grade.
const (
	CutOff        = "cut off"
	EmptyReply    = "empty reply"
	InvalidJSON   = "invalid JSON"
	MissingItems  = "missing items"
	ExtraItems    = "extra items"
	WrongItems    = "wrong items"
	WrongOrder    = "other order"
	MissingFields = "missing fields"
	ExtraFields   = "extra fields"
	WrongFields   = "wrong fields"
	MissingCall   = "no call"
	WrongCall     = "wrong call"
	UnknownLabel  = "unknown label"
	WrongLabel    = "wrong label"
	WrongPlace    = "wrong place"
	TooLong       = "too long"
	TooShort      = "too short"
	OtherWording  = "other wording"
	WrongAnswer   = "wrong answer"
	Unchanged     = "unchanged input"
	TooHigh       = "too high"
	TooLow        = "too low"
	NotANumber    = "not a number"
)

// A Grader grades the single replies of a task.
type Grader struct {
	Metric   string // the task's graded one, or "" for accuracy
	ListUnit string
	// Separator divides the items of answers that are lists in plain text; see ItemSeparator.
	Separator string
	// IsLabel reports whether a text is one of the task's labels. It is nil if the answers are no labels.
	IsLabel func(string) bool
	Scale   *Scale // of the answers, for RSquared
}

// Grade compares a reply with the expected answer. freeText says whether chrF covers the row.
func (g Grader) Grade(row Row, got Answer, correct, freeText bool) (grade record.Grade) {
	want := row.Want
	if correct {
		return record.Grade{Score: Maximum(g.Metric)}
	}
	switch {
	case g.Metric == BoxF1 || g.Metric == PointAccuracy || g.Metric == SpanIoU:
		grade = record.Grade{Score: g.placeScore(want, got), Failure: WrongPlace}
		if grade.Score == 1 {
			grade.Failure = ""
		}
	case g.Metric == RSquared:
		grade = g.Scale.grade(want, got)
	case want.Kind() == Calls && got.calls == nil && got.malformed == 0:
		grade.Failure = MissingCall
	case want.Kind() == Calls || want.noCall:
		grade.Failure = WrongCall
	case want.aliases == nil && (want.value != nil || itemsIn(want, g.ListUnit).lists != nil):
		grade = g.gradeStructure(want, got)
	case freeText || g.Separator != "":
		grade = g.gradeText(row.References, got.text)
	case g.IsLabel == nil:
		grade.Failure = WrongAnswer
	case g.IsLabel(got.text):
		grade.Failure = WrongLabel
	default:
		grade.Failure = UnknownLabel
	}
	if g.Metric == EditF1 {
		grade.Score = row.scorer()(wordGrams(got.text))
	}
	if got.text == "" {
		grade.Failure = EmptyReply
	} else if got.text == row.Input && grade.Failure != "" {
		grade.Failure = Unchanged
	}
	return grade
}

// gradeText grades a wrong reply against the reference that is closest to it.
func (g Grader) gradeText(references []string, got string) record.Grade {
	reply, closest, chrF := newNgrams(got), "", -1.0
	for _, reference := range references {
		if s := newChrfCounts(newNgrams(reference), reply).score(); s > chrF {
			closest, chrF = reference, s
		}
	}
	grade := record.Grade{Failure: lengthFailure(closest, got)}
	if g.Separator != "" {
		grade = compareItems(splitItems(closest, g.Separator), splitItems(got, g.Separator), itemFailures)
	}
	if g.Metric == ChrF {
		grade.Score = chrF
	}
	return grade
}

func (g Grader) placeScore(want, got Answer) float64 {
	switch g.Metric {
	case PointAccuracy:
		if want.radius > 0 {
			return nearPoints(want, got)
		}
		return Hit(want, got)
	case SpanIoU:
		return SpanOverlap(want, got)
	}
	if s, _ := CompareBoxes([]Answer{want}, []Answer{got}); s != nil {
		return s.F1
	}
	return 0
}

// lengthFailure calls a text too long or too short beyond a factor of 1.5.
func lengthFailure(want, got string) string {
	switch expected, n := utf8.RuneCountInString(want), utf8.RuneCountInString(got); {
	case 2*n > 3*expected:
		return TooLong
	case 3*n < 2*expected:
		return TooShort
	}
	return OtherWording
}

// gradeStructure grades a wrong reply to an expected list or object.
func (g Grader) gradeStructure(want, got Answer) (grade record.Grade) {
	expected, reply := itemsIn(want, g.ListUnit), itemsIn(got, g.ListUnit)
	if got.value == nil && reply.lists == nil {
		return record.Grade{Failure: InvalidJSON}
	}
	if expected.scalars > 0 {
		grade = compareItems(fieldTexts("", want.value), fieldTexts("", got.value), fieldFailures)
	} else {
		grade = compareItems(expected.texts(g.ListUnit), reply.texts(g.ListUnit), itemFailures)
	}
	if g.Metric == ItemF1 {
		grade.Score = expected.overlap(reply, g.ListUnit).f1()
	}
	return grade
}

// The kinds of a reply that lacks something, has too much, or both.
var (
	itemFailures  = [3]string{MissingItems, ExtraItems, WrongItems}
	fieldFailures = [3]string{MissingFields, ExtraFields, WrongFields}
)

// compareItems returns the grade of a wrong reply, without a score.
func compareItems(wanted, given []string, kinds [3]string) (grade record.Grade) {
	grade.Missing, grade.Extra = without(wanted, given), without(given, wanted)
	switch {
	case grade.Missing != nil && grade.Extra != nil:
		grade.Failure = kinds[2]
	case grade.Missing != nil:
		grade.Failure = kinds[0]
	case grade.Extra != nil:
		grade.Failure = kinds[1]
	default:
		grade.Failure = WrongOrder
	}
	return grade
}

// texts is keys for a reader, in the answer's order.
func (l listItems) texts(unit string) (texts []string) {
	for _, list := range l.lists {
		field := ""
		if list.path != "" {
			field = strings.ReplaceAll(strings.TrimSuffix(list.path, "."), `"`, "") + ": "
		}
		for i, item := range list.items {
			text := field + jsonText(item)
			if unit == SpanUnit || unit == PositionUnit {
				text += fmt.Sprint(" at ", i)
			}
			texts = append(texts, text)
		}
	}
	return texts
}

// fieldTexts returns "path: value" for each field of an object, and for each item of a field that is a list.
func fieldTexts(path string, value any) (texts []string) {
	switch v := value.(type) {
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			texts = append(texts, fieldTexts(path+"."+key, v[key])...)
		}
	case []any:
		for _, item := range v {
			texts = append(texts, strings.TrimPrefix(path+": ", ".")+jsonText(item))
		}
	default:
		texts = []string{strings.TrimPrefix(path+": ", ".") + jsonText(v)}
	}
	return texts
}

// jsonText formats a parsed value. Equal values get equal texts.
func jsonText(value any) string {
	var out strings.Builder
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(value) // it was parsed from JSON
	return strings.TrimSpace(out.String())
}

// MarshalJSON writes the number without an exponent, unless it is very large or small.
func (n number) MarshalJSON() ([]byte, error) {
	const maxZeros = 20
	digits, isNegative := strings.CutPrefix(n.digits, "-")
	switch whole := len(digits) + int(n.exponent); {
	case digits == "":
		digits = "0"
	case n.exponent > maxZeros || whole < -maxZeros:
		digits += "e" + strconv.FormatInt(n.exponent, 10)
	case n.exponent >= 0:
		digits += strings.Repeat("0", int(n.exponent))
	case whole > 0:
		digits = digits[:whole] + "." + digits[whole:]
	default:
		digits = "0." + strings.Repeat("0", -whole) + digits
	}
	if isNegative {
		digits = "-" + digits
	}
	return []byte(digits), nil
}

// without returns the items of a that b lacks, counting repeated ones.
func without(a, b []string) (rest []string) {
	counts := map[string]int{}
	for _, item := range b {
		counts[item]++
	}
	for _, item := range a {
		if counts[item]--; counts[item] < 0 {
			rest = append(rest, item)
		}
	}
	return rest
}
