package columns

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// rank returns the position of the column's name among names, or -1.
func (c *column) rank(names []string) int {
	return slices.IndexFunc(names, func(name string) bool { return c.name == name || c.name == name+"s" })
}

func (c *column) hasWord(words []string) bool { return hasWord(strings.Split(c.name, "_"), words) }

// isWithin reports whether c is other or a part of it.
func (c *column) isWithin(other *column) bool {
	return c != nil && (c == other || c.parent.isWithin(other))
}

// isMetadata goes by the name of the column or of any that holds it, unless the column has sentences.
// verl keeps its answers in reward_model.
func (c *column) isMetadata() bool {
	if c == nil || c.name == VerlAnswer {
		return false
	}
	isObject := c.hasParts && !c.isList
	return chat.IsMetadata(lastKey(c.path)) && (isObject || c.kind() != sentences) || c.parent.isMetadata()
}

// classifiesRows reports whether the column has recurring values under a name for metadata, as an author's profile has.
func (c *column) classifiesRows() bool {
	return chat.IsMetadata(lastKey(c.path)) && c.repeatsValues() && !c.hasWord(questionNames)
}

// holdsProse reports whether the column has sentences that differ from row to row.
func (c *column) holdsProse() bool { return c.kind() == sentences && !c.holdsLabels() }

// repeats reports whether other has the texts of c in most rows. other may be nil.
func (c *column) repeats(other *column) bool { return 2*c.countRepeats(other) > len(c.filled) }

func (c *column) countRepeats(other *column) (n int) {
	const maxParts = 16
	for i, v := range c.values {
		if other == nil || chat.IsEmpty(v) {
			continue
		}
		whole := other.textOf(i)
		isMissing := func(part string) bool { return !strings.Contains(whole, strings.TrimSpace(part)) }
		if !slices.ContainsFunc(firstTexts(v, maxParts), isMissing) {
			n++
		}
	}
	return n
}

// Guess is the likeliest use of a table's columns.
type Guess struct {
	Names
	// Sure means that the names and values leave no other reading, and no column with content unused.
	Sure bool
	// OwnPrompt and OwnAnswer mean that a layout finds the question, and GRPO's answer, without a template.
	OwnPrompt, OwnAnswer bool
	// ForRewards means that the prompts are messages without a reply to imitate, as in TRL's and verl's rows for GRPO.
	ForRewards bool
	// Needed are the columns of options and context, which a layout would leave out.
	Needed []string
	// Doubtful are the columns of the prompt that only their sentences suggest. Those that follow the answer
	// in the rows, or that classify them, are likelier to be annotations, and are not in the prompt.
	Doubtful []string
	// Question is the column of the prompt that has a usual name, or "".
	Question string
	// HasTask means that the answer is a label or has a usual name, and that the prompt does not contain it.
	HasTask bool
	// IsLog means that the prompt is messages that await a reply, which another column has.
	IsLog bool
	// MayBeLog means that Other is such a reading, which no name confirms.
	MayBeLog bool
	// Other is a second reading that the rows do not rule out, or nil.
	Other *Reading
}

// Reading is a use of the columns, with the condition under which it is the right one.
type Reading struct {
	Condition string
	Names
}

// guesser assigns roles to the columns that have none yet.
type guesser struct {
	Guess
	table            *Table
	free             []*column
	question, answer *column
	options          []*column
}

// Guess completes the names that the user gave. With rewards, the answer is compared and not imitated.
func (t *Table) Guess(given Names, rewards bool) Guess {
	each, _ := given.Each()
	if each != nil {
		return t.guessItems(given, each, rewards)
	}
	if given.Answers == nil && !rewards && t.StreamedReplies() != "" {
		return Guess{Names: given}
	}
	if g, found := t.guessChat(given); found && !rewards {
		return g
	}
	if given.Prompt == nil && given.Answers == nil {
		each = t.exampleList()
	}
	if each == nil {
		g := t.guess(given, rewards)
		if whole, found := t.guessUtterances(given); found && !rewards && given.Answers == nil && g.Rejected == "" && !g.HasTask {
			if g.Answers == nil {
				return whole
			}
			g.offer("or to train the chat itself", whole.Names)
		}
		return g
	}
	g := t.guessItems(given, each, rewards)
	g.Sure = g.Sure && t.hasOneItemPerRow(each) // the list then only wraps the row's example
	g.OwnPrompt = false
	g.ForRewards = false
	if !rewards {
		t.offerAsChat(&g, each)
	}
	return g
}

func (t *Table) hasOneItemPerRow(each Each) bool {
	return !slices.ContainsFunc(t.sample, func(row gjson.Result) bool {
		n := 0
		for range each.Items(row.Raw, nil) {
			n++
		}
		return n != 1
	})
}

// guessItems is Guess with an example for each item of a list.
func (t *Table) guessItems(given Names, each Each, rewards bool) Guess {
	items := t.items(each)
	given = given.rewrite(WithoutStars)
	g, found := items.guessChat(given)
	if !found || rewards || g.Other != nil {
		g = items.guess(given, rewards)
	}
	g.Names = g.rewrite(each.withStars)
	for i, path := range g.Doubtful {
		g.Doubtful[i] = each.withStars(path)
	}
	g.OwnAnswer = false
	return g
}

func (t *Table) guess(given Names, rewards bool) Guess {
	g := &guesser{Names: given, Sure: true, table: t}
	g.free = slices.DeleteFunc(slices.Clone(t.columns), func(c *column) bool {
		isGiven := func(path string) bool { return strings.HasPrefix(c.path+".", path+".") }
		holdsAnswer := func(path string) bool { return strings.HasPrefix(withoutIndexes(path)+".", c.path+".") }
		return len(c.filled) == 0 || c.parent.isMetadata() || slices.ContainsFunc(given.Columns(), isGiven) ||
			slices.ContainsFunc(given.Answers, holdsAnswer)
	})
	if t.each != nil { // the questions and answers of other lists are not those of the item
		item := WithoutStars(t.each.starred()) + "."
		g.free = slices.DeleteFunc(g.free, func(c *column) bool {
			return c.outerList() != nil && !strings.HasPrefix(c.path, item) && (c.hasWord(questionNames) || c.hasWord(answerNames))
		})
	}
	if given.Answers != nil {
		g.answer = t.column(given.Answers[0])
	}
	if g.answer == nil && g.Rejected == "" && !rewards {
		g.findRankedPair()
	}
	g.findPair()
	if rewards {
		g.Rejected = ""
	}
	if g.answer == nil && given.Prompt == nil && g.findTokenTags() {
		return g.Guess
	}
	g.findQuestion()
	if g.question == nil && g.answer == nil {
		g.findNamedPair()
	}
	g.findOptions()
	if given.Answers == nil {
		g.findAnswer(rewards)
	}
	if given.Prompt == nil {
		g.findPrompt()
	}
	if given.Prompt == nil && given.Answers == nil && g.isImplausible(rewards) {
		return Guess{Names: given}
	}
	isChat := g.OwnPrompt && g.question.holdsMessages()
	g.OwnAnswer = g.Answers == nil || slices.Contains(layoutAnswers, g.Answer()) || isChat && g.question.endsWithReply() ||
		g.OwnPrompt && g.question.name == "instruction" && g.Answer() == "output"
	g.ForRewards = isChat && g.Rejected == "" && (g.OwnAnswer || !g.HasTask)
	return g.Guess
}

// isImplausible reports whether the prompt contains the answer's column,
// or a doubtful column or numbered objects would have to be a chat.
func (g *guesser) isImplausible(rewards bool) bool {
	if g.Answers == nil {
		hasNoSpeakers := g.Prompt != nil && g.table.column(g.Prompt[len(g.Prompt)-1]).holdsUtterances() // see guessUtterances
		return !rewards && (g.question == nil && g.Doubtful != nil || hasNoSpeakers)
	}
	return g.answersNumberedTurn() || slices.ContainsFunc(g.Prompt, func(path string) bool { return strings.HasPrefix(g.Answer(), path+".") })
}

// answersNumberedTurn reports whether the answer is in an object such as turn_1, and so only a part of a chat in an unknown form.
func (g *guesser) answersNumberedTurn() bool {
	if g.answer == nil || g.answer.parent == nil || g.Rejected != "" {
		return false
	}
	turn := g.answer.parent
	return slices.ContainsFunc(g.table.members(turn.parent), func(c *column) bool { return c != turn && c.hasParts && c.name == turn.name })
}

// take removes the first free column that satisfies a condition, and its parts. It returns nil if there is none.
func (g *guesser) take(condition func(*column) bool) *column {
	i := slices.IndexFunc(g.free, condition)
	if i < 0 {
		return nil
	}
	taken := g.free[i]
	g.free = slices.DeleteFunc(g.free, func(c *column) bool { return c.isWithin(taken) || taken.isWithin(c) })
	if list := taken.outerList(); list != nil { // its other items may be meant too
		g.Sure = g.Sure && !list.hasSeveralItems()
	}
	return taken
}

func (c *column) holdsOnlyTextLists() bool {
	return len(c.filled) > 0 && !slices.ContainsFunc(c.filled, func(v gjson.Result) bool { return !isTextList(v) })
}

func (c *column) hasSeveralItems() bool {
	return slices.ContainsFunc(c.filled, func(v gjson.Result) bool { return len(v.Array()) > 1 })
}

// isMislabelled reports whether a column with the name of a label has different sentences, as CoNaLa's intent has.
func (c *column) isMislabelled() bool {
	return c.rank(labelNames) >= 0 && c.holdsProse() && c.most(func(v gjson.Result) bool { return v.Type == gjson.String })
}

// takeNamed takes the column with the earliest of names, and prefers one that is not nested.
func (g *guesser) takeNamed(names []string, mayHaveParts bool) *column {
	for _, nested := range []bool{false, true} {
		for i := range names {
			if c := g.take(func(c *column) bool {
				return c.rank(names) == i && (c.parent != nil) == nested && (mayHaveParts || !c.hasParts) && !c.isMislabelled()
			}); c != nil {
				return c
			}
		}
	}
	return nil
}

func (g *guesser) findPair() {
	isSide := func(words []string) func(*column) bool {
		return func(c *column) bool {
			return c.hasWord(words) && !c.isMetadata() && !c.most(func(v gjson.Result) bool { _, isFlag := chat.Flag(v); return isFlag })
		}
	}
	if g.answer != nil || g.Rejected == "" && !slices.ContainsFunc(g.free, isSide(rejectedWords)) {
		return
	}
	g.answer = g.take(isSide(chosenWords))
	if g.Rejected != "" {
		return
	}
	if c := g.take(isSide(rejectedWords)); c != nil {
		g.Rejected, g.Sure = c.path, g.Sure && g.answer != nil
	}
}

func (g *guesser) findQuestion() {
	if g.Prompt != nil {
		g.question = g.table.column(g.Prompt[len(g.Prompt)-1])
	} else if g.question = g.takeNamed(questionNames, false); g.question == nil {
		g.question = g.take(func(c *column) bool { return c.holdsMessages() && c.name != "history" })
	}
	if g.question == nil && g.table.each != nil { // the items were chosen for such a column
		g.question = g.take(func(c *column) bool { return c.hasWord(questionNames) && !c.hasParts && c.kind() == sentences })
	}
	if g.question == nil && g.table.each != nil { // a turn of input and output
		g.question = g.take(func(c *column) bool { return c.name == "input" && c.parent != nil && !c.hasParts })
	}
	if g.question != nil {
		g.Question = g.question.path
	}
	g.OwnPrompt = g.Prompt == nil && g.question != nil && slices.Contains(layoutPrompts, g.question.path)
}

// namedPairs are the names that mean a prompt and its answer only together.
var namedPairs = [][2]string{{"q", "a"}, {"user", "assistant"}, {"input_text", "target_text"}, {"input_text", "output_text"}}

// findNamedPair takes the columns of one of namedPairs. Q and A need the user's confirmation, and are options beside B.
func (g *guesser) findNamedPair() {
	named := func(name string) func(*column) bool {
		return func(c *column) bool { return strings.EqualFold(c.path, name) }
	}
	has := func(name string) bool { return slices.ContainsFunc(g.free, named(name)) }
	if i := slices.IndexFunc(namedPairs, func(pair [2]string) bool { return has(pair[0]) && has(pair[1]) }); i >= 0 && !has("b") {
		g.question, g.answer = g.take(named(namedPairs[i][0])), g.take(named(namedPairs[i][1]))
		g.Sure = g.Sure && i > 0 && g.question.holdsSentences()
	}
}

// findOptions also finds the answer that picks from them.
func (g *guesser) findOptions() {
	isOption := func(c *column) bool { return IsOption(lastKey(c.path)) && c.name != "distractor" }
	if c := g.take(func(c *column) bool { return c.hasWord(optionsNames) && c.holdsOptions() }); c != nil {
		g.options = []*column{c}
	} else if others := slices.DeleteFunc(slices.Clone(g.free), isOption); len(g.free)-len(others) > 1 {
		g.options, g.free = slices.DeleteFunc(g.free, func(c *column) bool { return !isOption(c) }), others
		slices.SortStableFunc(g.options, func(a, b *column) int { return strings.Compare(a.path, b.path) })
	} else if c := g.takeNamed(optionsNames, true); c != nil {
		g.options = []*column{c}
		g.Sure = g.Sure && c.most(func(v gjson.Result) bool { return letterPrefix.MatchString(v.Str) })
	} else {
		return
	}
	var key answerKey
	picks := func(answer *column) bool {
		var counts keyCounts
		for i, row := range g.table.sample {
			counts.add(answer.values[i], valueOf(g.options, row))
		}
		key, _ = counts.best(true)
		return key != ""
	}
	if g.answer == nil {
		g.answer = g.take(func(c *column) bool { return c.rank(answerNames) >= 0 && picks(c) })
	}
	if g.answer == nil {
		g.answer = g.take(func(c *column) bool {
			return c.hasWord(keyWords) && !c.hasWord([]string{"type", "count", "num"}) && picks(c)
		})
	}
	if g.answer != nil && picks(g.answer) { // other columns may give the same answer in another way
		g.free = slices.DeleteFunc(g.free, func(c *column) bool { return c.hasWord(keyWords) })
	} else if len(g.options) > 1 {
		g.Sure = false
	}
	if !key.isIndex() && g.options[0].repeats(g.question) && g.question.most(func(v gjson.Result) bool {
		return key != byLabel || listedOption.MatchString(strings.Join(Texts(v), "\n"))
	}) {
		g.options = nil // the question lists them
	}
}

func (g *guesser) findAnswer(rewards bool) {
	if g.answer == nil && !rewards && g.question != nil && g.question.endsWithReply() {
		return
	}
	if g.answer == nil && g.question != nil && !slices.ContainsFunc(g.free, func(c *column) bool { return c.rank(replyNames) >= 0 }) {
		// A question has its answer in a column such as long_answer rather than in a label.
		g.answer = g.take(func(c *column) bool {
			return strings.HasSuffix(c.name, "_answer") && c.kind() == sentences && !c.hasParts
		})
		g.Sure = g.Sure && g.answer == nil
	}
	if g.answer == nil {
		g.answer = g.takeNamed(answerNames, true)
	}
	if g.answer == nil {
		g.answer = g.take(func(c *column) bool { return c.holdsLabels() && g.table.classes(c.path) != nil })
	}
	g.HasTask = g.answer != nil && (g.answer.rank(labelNames) < 0 || g.answer.holdsLabels() || g.table.classes(g.answer.path) != nil)
	if g.answer == nil {
		if g.takeFlags() {
			return
		}
		if g.answer = g.takeUnnamedAnswer(); g.answer == nil {
			return
		}
	}
	isRival := func(c *column) bool {
		return c.rank(answerNames) >= 0 && !c.isMetadata() && !c.isMislabelled() &&
			!strings.HasPrefix(g.answer.name, c.name+"_") // label beside label_text
	}
	g.free = slices.DeleteFunc(g.free, func(c *column) bool { return isRival(c) && c.name == g.answer.name && c.repeats(g.answer) }) // in another case
	g.Sure = g.Sure && (rewards || !slices.ContainsFunc(g.free, isRival))
	g.free = slices.DeleteFunc(g.free, isRival)
	g.Answers = []string{g.answer.path}
	if g.options == nil && g.Preference == "" && !g.answer.holdsCalls() && !g.answer.holdsMessages() {
		g.narrowAnswer(rewards)
	}
}

// takeUnnamedAnswer takes a column whose name has the word for an answer, or else the only one that the prompt leaves.
func (g *guesser) takeUnnamedAnswer() *column {
	content := slices.DeleteFunc(slices.Clone(g.free), func(c *column) bool {
		return c.parent != nil || c.isChatSetting() || c.isMetadata() && c.name != "category" || g.question != nil && c.rank(contextNames) >= 0
	})
	if len(content) == 0 || len(content) == 1 && g.question == nil && g.Image == "" {
		return nil
	}
	g.Sure = g.Sure && len(content) == 1 && g.question == nil // an image's caption
	if c := g.take(func(c *column) bool {
		name := strings.Split(c.name, "_")
		isMeasure := (c.kind() == numbers || c.kind() == identifiers) && !hasWord(name[len(name)-1:], answerNames) // as response_ms is
		isDetail := c.parent != nil && !g.table.mostRowsHave(c.path)                                               // of one kind of event in a log
		return c.hasWord(answerNames) && !c.isMetadata() && !c.hasWord(labelNames) && !isMeasure && !isDetail
	}); c != nil {
		return c
	}
	if c := g.take(func(c *column) bool { return c.hasWord(labelNames) && !c.isMetadata() && !c.holdsProse() }); c != nil {
		return c
	}
	hasPrompt := g.question != nil || g.Image != ""
	if others := slices.DeleteFunc(slices.Clone(content), func(c *column) bool { return c.rank(inputNames) >= 0 }); len(others) > 0 {
		hasPrompt = hasPrompt || len(others) < len(content)
		content = others
	}
	// A dialogue whose speakers are unknown probably holds the answers itself.
	hasDialogue := slices.ContainsFunc(content, func(c *column) bool { return c.hasWord(TurnListNames) && c.most(gjson.Result.IsArray) })
	answer := onlyAnswer(content, hasPrompt)
	if answer == nil || hasDialogue {
		return nil
	}
	if q := g.question; q != nil && (answer.kind() == constant && q.kind() != constant || answer.kind() == numbers && q.holdsMessages()) {
		return nil
	}
	g.Sure = g.Sure && !(answer.isList && answer.hasParts) // a list of records may hold questions too
	return g.take(func(c *column) bool { return c == answer })
}

// onlyAnswer returns the only candidate, or the only one with text, or with sentences. Without a prompt, that is
// the second of two. Position is no evidence among more, so the result is then nil.
func onlyAnswer(candidates []*column, hasPrompt bool) *column {
	wanted := 2
	if hasPrompt {
		wanted = 1
	}
	for _, least := range []valueKind{constant, numbers, words, sentences} {
		candidates = slices.DeleteFunc(candidates, func(c *column) bool { return c.kind() < least })
		if len(candidates) > wanted {
			continue
		}
		if len(candidates) < wanted || least > constant && candidates[wanted-1].hasParts {
			return nil
		}
		return candidates[wanted-1]
	}
	return nil
}

// narrowAnswer selects the text of an answer that is a list of references or SQuAD's object. A list may
// also be the answer as a whole, so the user must confirm that.
func (g *guesser) narrowAnswer(rewards bool) {
	answer := g.answer
	members := g.table.members(answer)
	isText := func(c *column) bool { return c.name == "text" || c.kind() >= words && c.hasWord(answerNames) }
	isUsual := answer.rank(answerNames) >= 0 && answer.rank(labelNames) < 0
	if i := slices.IndexFunc(members, isText); i >= 0 && isUsual && strings.HasSuffix(answer.name, "s") {
		answer, g.Sure = members[i], false
	}
	g.Answers[0] = answer.path
	hasClasses := g.answer.rank(labelNames) >= 0 && (g.question == nil || g.answer.holdsLabels())
	if !rewards && answer.holdsOnlyTextLists() && (isUsual || !hasClasses && !answer.hasSeveralItems()) {
		g.Answers[0] += ".0"
		g.Sure = g.Sure && !answer.hasSeveralItems()
	}
}

func (g *guesser) followsAnswer(c *column) bool {
	at := slices.Index(g.table.columns, g.answer)
	return at >= 0 && slices.Index(g.table.columns, c) > at
}

// takeUnnamedPrompt takes the columns of prose, for rows in which no name suggests a prompt. Those that most rows
// lack, or that the answer separates from the first, are likelier to be annotations, and are left out.
func (g *guesser) takeUnnamedPrompt() (prompt []*column) {
	isProse := func(c *column) bool {
		return !c.hasParts && c.holdsProse() && c.mayBeInput(g.Names) && !c.classifiesRows()
	}
	for c := g.take(isProse); c != nil; c = g.take(isProse) {
		isSparse := 2*len(c.filled) < len(c.values)
		isAnnotation := prompt != nil && (isSparse || g.followsAnswer(c) && !g.followsAnswer(prompt[0]))
		if !isAnnotation {
			prompt = append(prompt, c)
		}
	}
	return prompt
}

// findPrompt lists the context before the question, but an instruction before its input.
func (g *guesser) findPrompt() {
	var prompt []*column
	add := func(condition func(*column) bool) {
		for c := g.take(condition); c != nil; c = g.take(condition) {
			isCopy := c.repeats(g.question) || c.name == "text" && g.question != nil && g.question.repeats(c)
			if c.isChatSetting() || !isCopy {
				prompt = append(prompt, c)
			}
		}
	}
	add(func(c *column) bool {
		return c.isChatSetting() || c.holdsTools() || c.name == "history" || c.holdsMessages() && c.endsWithReply() && c.hasWord(TurnListNames)
	})
	start := len(prompt)
	add(func(c *column) bool { return c.rank(inputNames) >= 0 })
	if g.table.each != nil && !slices.ContainsFunc(prompt[start:], (*column).holdsSentences) {
		n := len(prompt)
		add(g.table.isDocumentText)
		g.Sure = g.Sure && len(prompt) == n
		for _, c := range prompt[n:] {
			if c.parent != nil { // it may as well be a setting
				g.Doubtful = append(g.Doubtful, g.table.contentPath(c))
			}
		}
	}
	isInstruction := g.question != nil && g.question.name == "instruction"
	for _, c := range prompt[start:] {
		isRead := isInstruction && (c.name == "input" || c.name == "context")
		if c.rank(contextNames) >= 0 && c.parent == nil && !isRead && 2*len(c.filled) > len(c.values) {
			g.Needed = append(g.Needed, c.path)
		}
		if g.question == nil && g.answer != nil && !g.answer.holdsLabels() && g.answer.repeats(c) && c.name == "text" {
			g.HasTask = false
		}
	}
	hasContent := func(c *column) bool {
		isTag := c.holdsLabels() && !c.most(func(v gjson.Result) bool { return strings.Count(v.Raw, " ") > 1 })
		return !c.hasParts && !c.isMetadata() && !isTag && !c.hasWord(reasoningWords) && !c.repeats(g.question)
	}
	g.Sure = g.Sure && !slices.ContainsFunc(g.free, hasContent)
	addDoubtful := func() {
		n := len(prompt)
		add(func(c *column) bool {
			return hasContent(c) && c.holdsProse() && c.mayBeInput(g.Names) && !c.holdsKeywords() && c.outerList() == nil
		})
		candidates := slices.Clone(prompt[n:])
		prompt = prompt[:n]
		for _, c := range candidates {
			if g.question == nil || !g.followsAnswer(c) && !c.classifiesRows() {
				prompt = append(prompt, c)
				g.Doubtful = append(g.Doubtful, g.table.contentPath(c))
			}
		}
	}
	switch {
	case isInstruction:
		prompt = slices.Insert(prompt, start, g.question)
		add(func(c *column) bool { return c.rank(questionNames) >= 0 })
		addDoubtful()
	case g.question != nil:
		addDoubtful()
		prompt = append(prompt, g.question)
	case g.Image == "":
		n := len(prompt)
		// A column such as premises_fol or question_en is another form of one that the table has.
		g.free = slices.DeleteFunc(g.free, func(c *column) bool {
			return slices.ContainsFunc(g.table.columns, func(other *column) bool {
				return strings.HasPrefix(c.name, other.name+"_") && other.holdsProse() && !c.hasWord([]string{"pair", "b"})
			})
		})
		if n > start {
			addDoubtful()
		} else {
			prompt = append(prompt, g.takeUnnamedPrompt()...)
		}
		if len(prompt) == start {
			add(func(c *column) bool { return !c.hasParts && c.holdsProse() })
		}
		if len(prompt) == start {
			add(hasContent)
		}
		g.Sure = g.Sure && len(prompt) == n && n > start
		if g.Doubtful != nil { // such as a subject before its text
			slices.SortStableFunc(prompt[start:], func(a, b *column) int {
				return slices.Index(g.table.columns, a) - slices.Index(g.table.columns, b)
			})
		}
	}
	for i, c := range append(prompt, g.options...) {
		if path := g.table.contentPath(c); !slices.Contains(g.Prompt, path) {
			g.Prompt = append(g.Prompt, path)
		}
		if i >= len(prompt) {
			g.Needed = append(g.Needed, c.path)
		}
	}
}
