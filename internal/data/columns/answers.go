package columns

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// setNames returns the keys of an object whose values are 1 or true.
func setNames(flags gjson.Result) (gjson.Result, error) {
	var names []gjson.Result
	for name, v := range flags.ForEach {
		set, ok := flag(v)
		if !ok || !flags.IsObject() {
			return v, fmt.Errorf("%.40q is %.40s, but must be 0 or 1", name.Str, v.Raw)
		} else if set {
			names = append(names, name)
		}
	}
	return jsonList(names), nil
}

// setName is setNames for rows with exactly one class.
func setName(flags gjson.Result) (gjson.Result, error) {
	list, err := setNames(flags)
	if names := list.Array(); err == nil && len(names) != 1 {
		return list, fmt.Errorf("exactly one class must be set, but the row has %.80s", list.Raw)
	}
	return list.Get("0"), err
}

var jsonNumber = lazyregexp.New(`^-?(?:0|[1-9]\d{0,14})(?:\.\d+)?$`)

// number returns the number that a cell spells, null for an empty cell, and any other value as it is.
func number(v gjson.Result) gjson.Result {
	if v.Type == gjson.String && v.Str == "" {
		return gjson.Result{}
	} else if jsonNumber.MatchString(v.Str) {
		return gjson.Parse(v.Str)
	}
	return v
}

// combinedAnswer returns the template of an answer in several columns.
func (m *mapper) combinedAnswer(parts []*part, oneHot bool) string {
	areFlags := !slices.ContainsFunc(parts, func(p *part) bool { return p.hasNonFlag })
	var members []string
	for _, p := range parts {
		c, x := p.columns[0], p.expressionOr("none")
		key := lastKey(c.path)
		if slices.ContainsFunc(parts, func(other *part) bool { return other != p && lastKey(other.columns[0].path) == key }) {
			key = c.path
		}
		switch named := m.withClassNames(x, p); {
		case areFlags:
		case named != x:
			x = named
		case p.hasNumberInText && !p.hasNonNumber:
			x += " | number"
		}
		members = append(members, quote(key)+": "+x)
	}
	object := "{" + strings.Join(members, ", ") + "}"
	switch {
	case areFlags && oneHot:
		m.Notes = append(m.Notes, "each row has exactly one of the answer's columns set, so the answer is that column's name")
		return "{{ " + object + " | set_name }}"
	case areFlags:
		m.Notes = append(m.Notes, "the answer is a JSON list of the names of the columns that are set, which may be empty")
		return "{{ " + object + " | set_names | text }}"
	}
	return "{{ " + object + " | text }}"
}

// countSet returns how many of a row's flags are set.
func countSet(row gjson.Result, paths []string) (n int) {
	for _, path := range paths {
		if set, _ := flag(Get(row, path)); set {
			n++
		}
	}
	return n
}

// verdictText makes the spellings of a verdict comparable.
func verdictText(v gjson.Result) string {
	if n, ok := integer(v); ok {
		return fmt.Sprint(n)
	}
	return strings.ToLower(strings.TrimSpace(scalarText(v)))
}

// pick returns the item whose key is value, or "" if there is none, as for a tie.
func pick(items, value, keys gjson.Result) gjson.Result {
	i := slices.IndexFunc(keys.Array(), func(key gjson.Result) bool { return verdictText(key) == verdictText(value) })
	if list := items.Array(); i >= 0 && i < len(list) {
		return list[i]
	}
	return jsonString("")
}

// sideSuffix matches the name of one of two replies, such as response_0 or OutputB.
var sideSuffix = lazyregexp.New(`^(.+?)[_ -]?([012ab])$`)

// sideOf splits the name of a reply's column. suffix is empty if it has none.
func sideOf(path string) (stem, suffix string) {
	if m := sideSuffix.FindStringSubmatch(strings.ToLower(lastKey(path))); m != nil {
		return m[1], m[2]
	}
	return "", ""
}

// verdicts are the values with which a column prefers the first and the second of two replies.
type verdicts struct {
	keys    [2]string
	decided int  // rows that have one of them
	assumed bool // the keys do not name the replies, so only their order suggests the reading
}

// readVerdicts interprets the counts of a column's values. It decides no row unless it explains most.
func readVerdicts(counts map[string]int, column string, replies [2]string) (best verdicts) {
	total := 0
	var named verdicts
	for value, n := range counts {
		total += n
		for side, path := range replies {
			_, suffix := sideOf(path)
			_, own := sideOf(value)
			namesSide := value == strings.ToLower(lastKey(path)) || suffix != "" && (value == suffix || own == suffix && len(value) > 2)
			if old := named.keys[side]; namesSide && (old == "" || n > counts[old] || n == counts[old] && value < old) {
				named.keys[side] = value
			}
		}
	}
	candidates := []verdicts{named}
	_, about := sideOf(column) // winner_a is 1 if the reply A is better
	_, first := sideOf(replies[0])
	orders := [][2]string{{"0", "1"}, {"1", "2"}, {"true", "false"}, {"a", "b"}, {"first", "second"}, {"left", "right"}}
	if about != "" && about == first {
		orders[0] = [2]string{"1", "0"}
	}
	for _, keys := range orders {
		candidates = append(candidates, verdicts{keys: keys, assumed: true})
	}
	for i, v := range candidates {
		for _, key := range v.keys {
			if key != "" {
				v.decided += counts[key]
			}
		}
		namesBoth := i == 0 && v.keys[0] != "" && v.keys[1] != ""
		if namesBoth || v.decided > best.decided && 2*v.decided > total {
			best = v
		}
		if namesBoth {
			break
		}
	}
	return best
}

// orderedPair returns the templates of the better and the worse of two replies.
func (m *mapper) orderedPair(replies [2]*part, verdict *part, counts map[string]int) (chosen, rejected string) {
	path := verdict.columns[0].path
	names := [2]string{replies[0].columns[0].path, replies[1].columns[0].path}
	v := readVerdicts(counts, path, names)
	if v.decided == 0 {
		m.Err = fmt.Errorf("--preference-column: column %.40q does not say which of %.40q and %.40q is better; it needs values such as 0 and 1, or A and B",
			path, names[0], names[1])
		return "", ""
	}
	note := fmt.Sprintf("column %.40q prefers %.40q where it is %q, and %.40q where it is %q", path, names[0], v.keys[0], names[1], v.keys[1])
	if ties := verdict.rows - v.decided; ties > 0 {
		note += fmt.Sprintf("; %s with another value are left out as ties", text.Count(ties, "row"))
	}
	if v.assumed {
		note += "; check the example, and if it is the other way round, swap --answer-column and --rejected-column"
	}
	m.Notes = append(m.Notes, note)
	template := func(first, second *part) string {
		x := fmt.Sprintf("[%s, %s] | pick(%s, [%s, %s])",
			first.expression(true), second.expression(true), verdict.expression(true), quote(v.keys[0]), quote(v.keys[1]))
		return m.answerTemplate(first, x)
	}
	return template(replies[0], replies[1]), template(replies[1], replies[0])
}

var (
	replyWords   = strings.Fields("response reply output completion generation summary answer ref")
	verdictWords = strings.Fields("better winner preferred preference prefer best chosen choice label safer")
)

// findVerdict returns the one of candidates that says which of two replies is better, or nil. Both must win somewhere.
func findVerdict(candidates []*column, replies [2]string) *column {
	for _, word := range verdictWords {
		for _, c := range candidates {
			if !c.hasWord([]string{word}) {
				continue
			}
			counts := map[string]int{}
			for _, v := range c.filled {
				counts[verdictText(v)]++
			}
			if v := readVerdicts(counts, c.path, replies); v.decided > 0 && counts[v.keys[0]] > 0 && counts[v.keys[1]] > 0 {
				return c
			}
		}
	}
	return nil
}

// findRankedPair takes two replies, such as response_0 and response_1, and the column that ranks them.
func (g *guesser) findRankedPair() {
	for _, first := range g.free {
		stem, suffix := sideOf(first.path)
		i := slices.IndexFunc(g.free, func(c *column) bool {
			own, later := sideOf(c.path)
			return own == stem && later > suffix && c.parent == first.parent
		})
		if i < 0 || first.kind() < words || !hasWord(strings.Split(stem, "_"), replyWords) {
			continue
		}
		second := g.free[i]
		verdict := findVerdict(g.free, [2]string{first.path, second.path})
		// Two answers beside a label are the options of a question.
		if verdict == nil || IsOption(lastKey(first.path)) && !verdict.hasWord(verdictWords[:5]) {
			continue
		}
		g.free = slices.DeleteFunc(g.free, func(c *column) bool {
			return c.isWithin(first) || c.isWithin(second) || c.hasWord(verdictWords) || c.hasWord(replyWords)
		})
		g.answer, g.Sure = first, false
		g.Rejected, g.Preference = second.path, verdict.path
		return
	}
}

// takeFlags takes the columns of 0 and 1, if they are likelier to be the answer than a text is.
func (g *guesser) takeFlags() bool {
	var flags []string
	texts := 0
	for _, c := range g.free {
		if c.holdsFlags() && c.outerList() == nil {
			flags = append(flags, c.path)
		} else if c.parent == nil && c.holdsProse() {
			texts++
		}
	}
	if g.question != nil {
		texts++
	}
	if len(flags) < 2 || len(flags) == 2 && texts > 1 || !g.table.mostRowsHave(flags...) {
		return false
	}
	g.free = slices.DeleteFunc(g.free, func(c *column) bool { return slices.Contains(flags, c.path) })
	g.Answers, g.Sure = flags, false
	return true
}

// findTokenTags takes a list of words and one with a tag for each, unless the rows have a question.
func (g *guesser) findTokenTags() bool {
	i := slices.IndexFunc(g.free, func(c *column) bool {
		return c.holdsTokens() && c.hasWord([]string{"token", "word", "sentence", "text"})
	})
	if i < 0 || slices.ContainsFunc(g.free, func(c *column) bool { return c.rank(questionNames) >= 0 }) {
		return false
	}
	tokens := g.free[i]
	var tags *column
	for _, c := range g.free {
		aligned := c != tokens && len(c.filled) == len(tokens.filled)
		for row := 0; aligned && row < len(c.filled); row++ {
			aligned = c.filled[row].IsArray() && len(c.filled[row].Array()) == len(tokens.filled[row].Array())
		}
		if aligned && (tags == nil || !tags.hasWord([]string{"ner", "label"})) {
			tags = c
		}
	}
	if tags == nil {
		return false
	}
	g.Prompt, g.Answers = []string{tokens.path}, []string{tags.path}
	g.Sure, g.HasTask = false, true
	return true
}
