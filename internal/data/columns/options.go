package columns

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"

// option is one choice of a multiple-choice question. Its label is empty unless the row gives one.
type option struct{ label, text string }

var (
	// optionColumn matches the name of a column with one option, such as A, opb or option_1.
	optionColumn = lazyregexp.New(`^(?:[A-J]|(?i:op[a-e]|a[0-4]|(?:option|choice|ending|distractor|sol|answer|ans)[_ ]?[a-j0-9]))$`)
	// letterPrefix matches the start of "(A) fig", "A. fig" or "a ) fig".
	letterPrefix = lazyregexp.New(`^\s*[(（]?([A-Za-z]) ?[.):．、）：]\s*`)
	optionLabel  = lazyregexp.New(`^(?:[A-Za-z]|\d\d?)$`)
)

// IsOption reports whether a column of this name holds one option of a multiple-choice question.
func IsOption(name string) bool { return optionColumn.MatchString(name) }

// parseOptions reads texts in a list, an object keyed by letters, or labels beside texts. ok is false for
// anything else. An empty value has no options.
func parseOptions(v gjson.Result) (options []option, ok bool) {
	if v = Parse(v); v.Type != gjson.JSON {
		return nil, chat.IsEmpty(v)
	}
	labels := firstOf(v, "label", "labels").Array()
	if texts := firstOf(v, "text", "texts"); texts.IsArray() && len(labels) == len(texts.Array()) {
		v = texts
	}
	for key, item := range v.ForEach {
		label := key.Str
		if item.IsObject() {
			label, item = firstOf(item, "label", "key", "letter", "id").String(), firstOf(item, "text", "value", "content")
			if label == "" || !item.Exists() {
				return nil, false
			}
		} else if v.IsArray() && len(options) < len(labels) {
			label = labels[len(options)].String()
		}
		if item.Type == gjson.JSON || label != "" && !optionLabel.MatchString(label) || len(options) == len(letters) {
			return nil, false
		}
		options = append(options, option{label, strings.TrimSpace(scalarText(item))})
	}
	if v.IsObject() { // the order of its keys means nothing
		slices.SortFunc(options, func(a, b option) int { return cmp.Or(len(a.label)-len(b.label), strings.Compare(a.label, b.label)) })
	}
	for len(options) > 0 && options[len(options)-1].text == "" { // a table pads the rows that have fewer
		options = options[:len(options)-1]
	}
	return withoutLetterPrefixes(options), true
}

// withoutLetterPrefixes makes labels of the letters that all texts start with, in order.
func withoutLetterPrefixes(options []option) []option {
	cut := make([]option, len(options))
	for i, o := range options {
		m := letterPrefix.FindStringSubmatch(o.text)
		if m == nil || !strings.EqualFold(m[1], letters[i:i+1]) {
			return options
		}
		cut[i] = option{cmp.Or(o.label, m[1]), cmp.Or(o.text[len(m[0]):], o.text)}
	}
	return cut
}

func optionsError(v gjson.Result) error {
	return fmt.Errorf("%.60s is no list of up to %d options", v.Raw, len(letters))
}

// lettered prints options as lines such as "A. fig".
func lettered(v gjson.Result) (gjson.Result, error) {
	options, ok := parseOptions(v)
	if !ok {
		return v, optionsError(v)
	}
	lines := make([]string, len(options))
	for i, o := range options {
		lines[i] = letters[i:i+1] + ". " + o.text
	}
	return jsonString(strings.Join(lines, "\n")), nil
}

// answerKey is the way in which the answers of a table pick their options.
type answerKey string

const (
	byText   answerKey = "text"
	byLabel  answerKey = "label"
	fromZero answerKey = "0"
	fromOne  answerKey = "1"
)

// answerKeys are in order of precedence, for tables that several fit.
var answerKeys = [...]answerKey{byText, byLabel, fromZero, fromOne}

func (k answerKey) isIndex() bool { return k == fromZero || k == fromOne }

func (k answerKey) String() string {
	if k.isIndex() {
		return "index from " + string(k)
	}
	return string(k)
}

// index returns the option that one answer picks, or -1.
func (k answerKey) index(answer gjson.Result, options []option) int {
	text := strings.TrimSpace(scalarText(answer))
	n, isInteger := integer(answer)
	for i, o := range options {
		switch label := cmp.Or(o.label, letters[i:i+1]); {
		case k == byText && (text == o.text || o.label != "" && letterPrefix.ReplaceAllString(text, "") == o.text),
			k == byLabel && strings.EqualFold(strings.Trim(text, "()."), label),
			isInteger && (k == fromZero && n == i || k == fromOne && n == i+1):
			return i
		}
	}
	return -1
}

var severalLetters = lazyregexp.New(`^[A-Z](?:[, ]*[A-Z])+$`)

// pick returns the letters of the options that an answer picks, or "". Several are a list, or text such as "AC".
func (k answerKey) pick(answer gjson.Result, options []option) string {
	if i := k.index(answer, options); i >= 0 {
		return letters[i : i+1]
	}
	items := Parse(answer).Array()
	if k == byLabel && severalLetters.MatchString(answer.Str) {
		items = nil
		for _, r := range strings.NewReplacer(",", "", " ", "").Replace(answer.Str) {
			items = append(items, jsonString(string(r)))
		}
	}
	var picked []string
	for _, item := range items {
		i := k.index(item, options)
		if i < 0 || slices.Contains(picked, letters[i:i+1]) || k.isIndex() && len(items) == len(options) { // such a list has a flag per option
			return ""
		}
		picked = append(picked, letters[i:i+1])
	}
	return strings.Join(picked, ", ")
}

// letter returns the letter of the option that an answer picks. A row without options keeps its answer.
func letter(answer, list gjson.Result, key answerKey) (gjson.Result, error) {
	options, ok := parseOptions(list)
	switch picked := key.pick(answer, options); {
	case !slices.Contains(answerKeys[:], key):
		return answer, fmt.Errorf("the filter letter needs the key 0, 1, 'label' or 'text', not %.20q", string(key))
	case !ok:
		return answer, optionsError(list)
	case len(options) == 0:
		return jsonString(scalarText(answer)), nil
	case picked == "":
		return answer, fmt.Errorf("the answer %.60s is not the %s of one of the row's %d options", answer.Raw, key, len(options))
	default:
		return jsonString(picked), nil
	}
}

// keyCounts tests each answerKey on rows.
type keyCounts struct {
	rows     int // that have both values
	fits     [len(answerKeys)]int
	last     [len(answerKeys)]bool // some answer picks the last option
	sizes    map[int]bool          // numbers of options
	labelled bool                  // the options have their own labels
}

func (c *keyCounts) add(answer, list gjson.Result) {
	options, ok := parseOptions(list)
	if ok && len(options) == 0 || chat.IsEmpty(answer) {
		return
	}
	c.rows++
	if len(options) < 2 {
		return
	} else if c.sizes == nil {
		c.sizes = map[int]bool{}
	}
	c.sizes[len(options)], c.labelled = true, c.labelled || options[0].label != ""
	for i, key := range answerKeys {
		if picked := key.pick(answer, options); picked != "" {
			c.fits[i]++
			c.last[i] = c.last[i] || picked[0] == letters[len(options)-1]
		}
	}
}

// best returns the way of naming an option that explains the most answers, and how many it explains.
// It returns "" if that is at most half of the rows.
//
// An answer can match a list by chance: a class id of 2 is also a valid index into a list of sentences. So unless the
// column's name or the items' labels show that the list holds options, it must have one or two distinct lengths in
// all rows, and some answer must pick its last item.
func (c *keyCounts) best(namedOptions bool) (answerKey, int) {
	const maxSizes = 2
	i := slices.Index(c.fits[:], slices.Max(c.fits[:]))
	if 2*c.fits[i] <= c.rows || !namedOptions && !c.labelled && answerKeys[i] != byLabel && (len(c.sizes) > maxSizes || !c.last[i]) {
		return "", 0
	}
	return answerKeys[i], c.fits[i]
}

// listedOption matches the letter of an option in a prompt, at the start of a line or in parentheses.
var listedOption = lazyregexp.New(`(?m)^[ \t]*([A-Z])[.):．、]|\(([A-Z])\)|[ \t]([A-Z])\)`)

// Options returns the texts of a question's options from A on, or nil. They are the last that its message
// lists, since a template may have reordered the row's, or else those of the row.
func Options(message, row string) (texts []string) {
	var current []string
	marks := listedOption.FindAllStringIndex(message, -1)
	for i, at := range marks {
		end := len(message)
		if i+1 < len(marks) {
			end = marks[i+1][0]
		}
		text, _, _ := strings.Cut(message[at[1]:end], "\n")
		n := strings.IndexByte(letters, strings.TrimLeft(message[at[0]:], " \t(")[0])
		if n == 0 {
			current = nil
		}
		if n == len(current) {
			current = append(current, strings.TrimSpace(text))
			if n > 0 {
				texts = current
			}
		}
	}
	var own []string
	options, _ := parseOptions(firstOf(gjson.Parse(row), "options", "choices"))
	for _, o := range options {
		own = append(own, o.text)
	}
	overlaps := func(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }
	if texts == nil || slices.EqualFunc(texts, own, overlaps) { // the row tells where each ends
		return own
	}
	return texts
}
