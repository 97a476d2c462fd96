package columns

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// Mapping has the row templates for named columns. Each may be empty.
type Mapping struct {
	Prompt, Answer, Rejected string
	Each, Image              string   // the values of data.template.each and data.images.column
	References               string   // the template of the list of texts whose first is the answer
	Notes                    []string // about decisions that the user should check
	Err                      error    // why the columns give no templates
	TrainsHistory            bool     // for Preview: it stands for a layout that trains the replies in the prompt too
}

// Use is what the templates are written for.
type Use struct {
	Plain   bool // the rows do not become chats
	Rewards bool // the answer is compared, and not imitated
}

// The prompts of rows that have only an image and its text or class.
const (
	CaptionPrompt = "Describe this image."
	ClassPrompt   = "Classify this image."
)

// part is one paragraph of a prompt, or an answer: a column, or several that each hold one option.
type part struct {
	columns []*column
	keys    keyCounts // if the part were the answer's options
	// What all rows show.
	top                                       []string // the key at which each column's path starts
	hasEmpty, hasOther                        bool     // a value that is empty; one that is neither text nor a number
	first                                     string   // value
	varies                                    bool
	isOptions                                 bool
	rows                                      int
	hasNonFlag, hasNonNumber, hasNumberInText bool
	hasNonText                                bool // that is not empty
}

// valueOf returns the value of one column in a row, or the list of those of several.
func valueOf(columns []*column, row gjson.Result) gjson.Result {
	if len(columns) == 1 {
		return Get(row, columns[0].path)
	}
	values := make([]gjson.Result, len(columns))
	for i, c := range columns {
		values[i] = Get(row, c.path)
		values[i].Raw = cmp.Or(values[i].Raw, "null")
	}
	return jsonList(values)
}

func (p *part) observe(row gjson.Result) {
	p.rows++
	for i, c := range p.columns {
		key, v := Split(row, c.path)
		p.top[i] = cmp.Or(p.top[i], key)
		p.first = cmp.Or(p.first, v.Raw)
		p.varies = p.varies || v.Raw != p.first
		p.hasEmpty = p.hasEmpty || chat.IsEmpty(v)
		p.hasOther = p.hasOther || v.Type == gjson.JSON || v.IsBool() || c.embedded
		p.hasNonText = p.hasNonText || v.Type != gjson.String && !chat.IsEmpty(v) || c.embedded
		_, isFlag := flag(v)
		p.hasNonFlag = p.hasNonFlag || !isFlag
		p.hasNonNumber = p.hasNonNumber || number(v).Type == gjson.String
		p.hasNumberInText = p.hasNumberInText || v.Type == gjson.String && number(v).Type == gjson.Number
	}
}

// newParts makes one part of neighboring columns that are named as options.
func (t *Table) newParts(paths ...string) (parts []*part) {
	isOption := func(path string) bool { return IsOption(strings.ToUpper(lastKey(path))) }
	for i, path := range paths {
		if path == "" {
			continue
		} else if i == 0 || !isOption(path) || !isOption(paths[i-1]) {
			parts = append(parts, &part{})
		}
		p := parts[len(parts)-1]
		p.columns, p.top = append(p.columns, t.column(path)), append(p.top, "")
	}
	return parts
}

// mapper writes a Mapping.
type mapper struct {
	Mapping
	Use
	table     *Table
	options   *part // that the answer picks from, or nil
	key       answerKey
	hasAnswer bool
}

// Map reads all rows, and returns templates that store every decision about the named columns, which
// must exist. Without columns or an instruction for the prompt, that template stays empty.
func (t *Table) Map(n Names, use Use) Mapping {
	t, n = t.itemsOf(n)
	prompt, rejected := t.newParts(n.Prompt...), t.newParts(n.Rejected)
	verdict := t.newParts(n.Preference)
	var answers []*part
	for _, path := range n.Answers {
		answers = append(answers, t.newParts(path)...)
	}
	var references []*part
	if list, isFirst := strings.CutSuffix(n.Answer(), ".0"); isFirst && t.column(list) != nil {
		references = t.newParts(list)
	}
	all := slices.Concat(prompt, answers, rejected, verdict, references)
	candidates := slices.DeleteFunc(slices.Clone(prompt), func(p *part) bool { return len(p.columns) == 1 && !p.columns[0].holdsOptions() })
	oneHot, verdicts := len(answers) > 1, map[string]int{}
	for line := range t.rows {
		row := gjson.Parse(line)
		for _, p := range all {
			p.observe(row)
		}
		for _, p := range candidates {
			p.keys.add(Get(row, n.Answer()), valueOf(p.columns, row))
		}
		oneHot = oneHot && countSet(row, n.Answers) == 1
		if verdict != nil && len(verdicts) < maxColumns {
			verdicts[verdictText(Get(row, n.Preference))]++
		}
	}
	m := &mapper{Each: t.each.String(), Image: n.Image, Use: use, table: t, hasAnswer: answers != nil}
	m.chooseOptions(candidates, n.Answer())
	m.Prompt = m.promptTemplate(n.Instruction, prompt)
	switch {
	case len(answers) > 1:
		m.Answer = m.combinedAnswer(answers, oneHot)
	case answers != nil && rejected != nil && verdict != nil:
		m.Answer, m.Rejected = m.orderedPair([2]*part{answers[0], rejected[0]}, verdict[0], verdicts)
	case answers != nil && rejected != nil:
		rejected[0].varies = true // one refusal may be rejected in every row
		m.Answer = m.answerTemplate(answers[0], answers[0].expression(false))
		m.Rejected = m.answerTemplate(rejected[0], rejected[0].expression(false))
	case answers != nil:
		m.Answer = m.answerTemplate(answers[0], answers[0].expression(false))
		if references != nil && references[0].columns[0].holdsOnlyTextLists() {
			m.References = "{{ " + references[0].expression(false) + " | text }}"
		}
	case !use.Rewards && len(prompt) > 0 && t.CanBeChat(n.Prompt[len(n.Prompt)-1]):
		m.Prompt, m.Answer = "", m.Prompt
	}
	if use.Plain && m.Prompt != "" && !strings.HasSuffix(m.Prompt, ChatFilter+" }}") {
		m.separatePlain(n, prompt)
	}
	return m.Mapping
}

// separatePlain marks where the answer starts, as a chat template otherwise does.
func (m *mapper) separatePlain(n Names, prompt []*part) {
	if n.Instruction == "" && prompt[0].columns[0].rank(questionNames) >= 0 {
		m.Prompt = "Question: " + m.Prompt
	}
	m.Prompt += "\nAnswer:"
	for _, answer := range []*string{&m.Answer, &m.Rejected} {
		if *answer != "" {
			*answer = " " + *answer
		}
	}
}

// ImagePrompt returns the question for rows that have only an image and this answer, or "" if that is a whole chat.
// An answer of "" stands for a column per class.
func (t *Table) ImagePrompt(answer string) string {
	switch c := t.items(eachOf(answer)).column(WithoutStars(answer)); {
	case c.holdsWholeChats():
		return ""
	case answer == "" || t.classes(answer) != nil || c.rank(labelNames) >= 0 && c.holdsLabels():
		return ClassPrompt
	case c.name != "" && !c.hasWord([]string{"text", "caption", "description", "sentence", "label"}):
		return fmt.Sprintf("Give the %s for this image.", strings.ReplaceAll(c.name, "_", " "))
	}
	return CaptionPrompt
}

// HoldsWholeChats reports whether a column needs no other, because it has both questions and replies.
func (t *Table) HoldsWholeChats(path string) bool {
	return t.items(eachOf(path)).column(WithoutStars(path)).holdsWholeChats()
}

// chooseOptions finds the part of the prompt that the answer picks from. Other options keep their letters,
// because a worked answer or a reward may refer to them.
func (m *mapper) chooseOptions(candidates []*part, answer string) {
	most, wasNamed := 0, false
	for _, p := range candidates {
		named := len(p.columns) > 1 || p.columns[0].hasWord(optionsNames)
		p.isOptions = named && (p.keys.labelled || answer == "" || len(p.columns) > 1 && IsOption(lastKey(p.columns[0].path)))
		if key, fits := p.keys.best(named); key != "" && (named && !wasNamed || named == wasNamed && fits >= most) {
			m.options = p
			m.key = key
			most = fits
			wasNamed = named
		}
	}
	if m.options == nil {
		return
	}
	m.options.isOptions = true
	counts := m.options.keys
	note := fmt.Sprintf("column %.40q is the %s of an option in %d of %s, and becomes that option's letter", answer, m.key, most, text.Count(counts.rows, "row"))
	if m.key == fromZero && counts.fits[slices.Index(answerKeys[:], fromOne)] == most {
		note += "; an index from 1 fits as well, so check the example, and change the 0 in data.template if it is wrong"
	}
	m.Notes = append(m.Notes, note)
}

func (m *mapper) promptTemplate(instruction string, parts []*part) string {
	alternates := func(p *part) bool {
		return !m.hasAnswer && !m.Rewards && p == parts[len(parts)-1] && p.columns[0].holdsUtterances()
	}
	holdsChat := func(p *part) bool {
		c := p.columns[0]
		isJudged := m.hasAnswer && c.endsWithReply() // a transcript that ends with a reply is what the answer is about
		if alternates(p) || c.mayHoldTurns() && !m.hasAnswer || c.holdsTools() && !m.Plain && len(parts) > 1 {
			return true
		}
		return c.holdsMessages() || !m.Plain && !isJudged && c.most(func(v gjson.Result) bool { return IsTranscript(v.Str) })
	}
	isSetting := func(p *part) bool { return !m.Plain && len(parts) > 1 && p.columns[0].isChatSetting() }
	isChat := slices.ContainsFunc(parts, holdsChat) || slices.ContainsFunc(parts, isSetting)
	asList := isChat || len(parts)+len(instruction) > 1 && slices.ContainsFunc(parts, func(p *part) bool { return p.hasEmpty })
	var items []string
	for _, p := range parts {
		switch x := p.expression(asList); {
		case isSetting(p): // a chat reads it
		case alternates(p):
			items = append(items, x+" | alternating")
		case holdsChat(p):
			items = append(items, x)
		case p.isOptions:
			items = append(items, x+" | "+LetteredFilter)
		case len(p.columns) > 1:
			items = append(items, x+" | map('string') | list | paragraphs")
		case p.columns[0].holdsTokens():
			items = append(items, x+" | text")
		case p.hasOther || asList:
			items = append(items, m.withClassNames(x, p)+" | paragraphs")
		default:
			items = append(items, m.withClassNames(x, p))
		}
	}
	if !asList {
		return joinParagraphs(instruction, items)
	}
	if instruction != "" {
		items = slices.Insert(items, 0, quote(instruction))
	}
	filter := "paragraphs"
	if isChat {
		filter = ChatFilter
	}
	return "{{ [" + strings.Join(items, ", ") + "] | " + filter + " }}"
}

func joinParagraphs(instruction string, expressions []string) string {
	var paragraphs []string
	if strings.ContainsAny(instruction, "{\r\\") { // it must stay literal
		expressions = slices.Insert(expressions, 0, quote(instruction))
	} else if instruction != "" {
		paragraphs = []string{instruction}
	}
	for _, x := range expressions {
		paragraphs = append(paragraphs, "{{ "+x+" }}")
	}
	return strings.Join(paragraphs, "\n\n")
}

// answerTemplate prints x, which has a value of p's column.
func (m *mapper) answerTemplate(p *part, x string) string {
	c := p.columns[0]
	if !p.varies && len(c.values) > 1 {
		m.Notes = append(m.Notes, fmt.Sprintf("column %.40q is %.40s in every row, so it teaches nothing about the prompts; check that it is the answer", c.path, p.first))
	}
	switch {
	case m.options != nil:
		key := string(m.key)
		if !m.key.isIndex() {
			key = quote(key)
		}
		x += fmt.Sprintf(" | letter(%s, %s)", m.options.expression(true), key)
	case c.holdsMessages(), !m.Plain && (c.endsWithReply() || c.holdsCalls() && m.table.hasTools()):
		x += " | " + ChatFilter
	case p.hasOther && !p.hasNonText && c.filled != nil: // among texts, an empty list or object is a missing answer
		x += " or ''"
	case p.hasOther, p.hasEmpty && c.path != p.top[0]: // a missing member would print None
		x = m.withClassNames(x, p) + " | text"
		if !m.Rewards && c.holdsOnlyTextLists() && !c.holdsTokens() {
			m.Notes = append(m.Notes, fmt.Sprintf("column %.40q has lists, which are trained as JSON; if each item is a right answer, "+
				"train the first and score against all with --answer-column %s --set train.task.aliases=true", c.path, text.ShellJoin(m.table.each.withStars(c.path)+".0")))
		}
	default:
		x = m.withClassNames(x, p)
	}
	return "{{ " + x + " }}"
}

func (m *mapper) withClassNames(x string, p *part) string {
	var names []string
	for _, name := range m.table.classes(p.columns[0].path) {
		names = append(names, quote(name))
	}
	if names == nil {
		return x
	}
	return x + " | class_name([" + strings.Join(names, ", ") + "])"
}

var (
	identifier = lazyregexp.New(`^[A-Za-z]\w*$`)
	reserved   = strings.Fields("true false none True False None null if else or and not in is default loop self range dict cycler joiner namespace")
	escaper    = strings.NewReplacer(`\`, `\\`, "'", `\'`, "\n", `\n`, "\r", `\r`)
)

func quote(s string) string { return "'" + escaper.Replace(s) + "'" }

// expression returns the part's value in Jinja. With optional, one that some rows lack may be missing.
func (p *part) expression(optional bool) string {
	if optional || len(p.columns) > 1 {
		return p.expressionOr("''")
	}
	return p.expressionOr("")
}

// expressionOr is expression with the value of a missing column. If that is "", the column is required.
func (p *part) expressionOr(missing string) string {
	var items []string
	for i, c := range p.columns {
		x := p.top[i]
		if !isVariable(x, c) {
			x = "row[" + quote(x) + "]"
		}
		if p.hasEmpty && missing != "" {
			x += " | default(" + missing + ")"
		}
		if rest, nested := strings.CutPrefix(c.path, p.top[i]+"."); nested {
			x += " | member(" + quote(rest) + ")"
		}
		if c.embedded && !p.isOptions {
			x += " | parse"
		}
		items = append(items, x)
	}
	if len(items) == 1 {
		return items[0]
	}
	return "[" + strings.Join(items, ", ") + "]"
}

// isVariable reports whether a template can write {{ key }} instead of {{ row['key'] }}.
// key names a top-level column, and c is that column or a value nested in it.
func isVariable(key string, c *column) bool {
	if key != "row" {
		return identifier.MatchString(key) && !slices.Contains(reserved, key)
	}
	// The variable row is the whole row, unless a column of that name holds objects.
	isMember := c.path != key
	return isMember || c.most(gjson.Result.IsObject)
}
