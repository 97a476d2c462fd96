package initconfig

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

// guesser decides which columns of one dataset are read, and checks that decision on the rows.
type guesser struct {
	finder    *columnFinder
	set       *rowSet
	generates bool // the objective is GRPO
}

func (cf *columnFinder) guesser(set *rowSet) guesser {
	return guesser{cf, set, cf.cfg.Train.Generates()}
}

// guess completes names. Images alone get a question.
func (c guesser) guess(names columns.Names) columns.Guess {
	g := c.set.table.Guess(names, c.generates)
	if g.Image != "" && g.Prompt == nil && g.Answers != nil {
		g.Instruction = cmp.Or(g.Instruction, strings.Replace(c.set.table.ImagePrompt(g.Answer()), "this image", "this "+c.set.medium(), 1))
	}
	return g
}

// isComplete reports whether names give a prompt, and an answer if the objective needs one.
func (c guesser) isComplete(n columns.Names) bool {
	if n.Prompt == nil {
		return n.Image != "" && n.Instruction != "" && (n.Answers != nil || !c.needsAnswers())
	}
	return n.Answers != nil || n.Rejected == "" && (!c.needsAnswers() || c.set.table.CanBeChat(n.Prompt[len(n.Prompt)-1]))
}

func (c guesser) needsAnswers() bool {
	return !c.generates || c.finder.usesReward(reward.Answer) || c.finder.usesReward(reward.IoU) || c.finder.usesReward(reward.Point)
}

// choose completes set.names, and leaves them empty if a layout or the templates of --set read the rows.
func (c guesser) choose(ctx context.Context) error {
	set := c.set
	switch keys := set.table.Keys(); {
	case set.names.ShapesText():
		return c.completeNames(ctx)
	case c.finder.imported != nil: // the recipe has said how the rows are read
		return nil
	case set.isMapped():
		c.auditSettings()
		return nil
	case set.table.IsColumnOriented():
		return fmt.Errorf(`%s has an object for each column, and not for each row; save it with to_json(path, orient="records")`, set.name())
	case set.isGenerated(), columns.AreTokenized(keys):
		return nil
	case c.generates && columns.LayoutNamed(columns.XLAMRows).IsMarkedIn(keys):
		return nil
	case c.generates:
		return c.choosePrompts(ctx)
	}
	return c.chooseExamples(ctx)
}

// layout returns the names of the columns that the rows' layout reads, if that has both a prompt and a reply.
func (c guesser) layout() (_ columns.Layout, _ columns.Names, found bool) {
	layouts := columns.Layouts
	if !c.finder.fixed["train.objective"] || c.finder.cfg.Train.UsesPairs() {
		layouts = slices.Concat(columns.PairLayouts, layouts)
	}
	l, n, found := c.set.table.Layout(layouts)
	n.Image = c.set.names.Image
	return l, n, found
}

// chooseExamples is choose for supervised examples, pairs and plain text, without flags.
func (c guesser) chooseExamples(ctx context.Context) error {
	set := c.set
	layout, own, hasLayout := c.layout()
	lacksLayout := set.lacksLayout(ctx)
	if hasLayout && !lacksLayout {
		if own.Answers == nil {
			if set.table.NeedsMapping(layout.Prompt) {
				return c.unreadChatError(ctx, layout.Prompt)
			}
			if err := c.auditChats(ctx, own); err != nil {
				return err
			}
		}
		if settings := set.table.SettingsBeside(layout.Prompt); len(settings) > 0 && own.Rejected == "" && !c.finder.isFixed(set, "rows") {
			own.Prompt = append(settings, layout.Prompt)
			return c.adopt(ctx, columns.Guess{Names: own})
		}
		if prompt := set.table.LonePairPrompt(own); prompt != "" && !c.finder.isFixed(set, "rows") {
			own.Prompt = set.table.PromptOf(prompt)
			return c.adopt(ctx, columns.Guess{Names: own})
		}
		return c.reportLayout(ctx, own, set.table.Audit(own, layout.Marks...))
	}
	g := c.guess(set.names)
	sure := g.Sure && c.isComplete(g.Names)
	each, _ := g.Each() // a guess passes through one list
	switch {
	case !lacksLayout && each != nil && c.isComplete(g.Names) && !slices.Contains(set.table.Keys(), "text") && !c.finder.isFixed(set, "rows"):
		return c.undecidedError(ctx, g) // the file is a document, and a layout would read only its list
	case lacksLayout:
		if g.OwnPrompt && !c.isComplete(g.Names) || g.ForRewards {
			return fmt.Errorf("--data: the rows of %s have prompts, but no completions to imitate:\n%s\n"+
				"if a column has them, name it with --answer-column\n%s, as in --reward answer or --reward FILE.py:FUNCTION", set.name(), set.table, chat.RewardHint)
		}
		if g.OwnPrompt && g.Rejected == "" && (!sure || slices.Contains(g.Prompt, "problem")) {
			c.finder.notef("%s", chat.RewardHint) // such datasets often have only the final answer
		}
	case !slices.Contains(set.table.Keys(), "text") || set.names.Image != "": // opening the data reports why it cannot be read
		return nil
	case g.Question != "" && g.HasTask && g.Rejected == "" && !slices.Contains(g.Prompt, "text"): // the text is a copy of those columns
	case g.Rejected != "" || !g.HasTask || g.Answers == nil || !slices.Contains(g.Prompt, "text"):
		return c.auditText(ctx, g)
	default:
		c.finder.notef("the model learns %s; to train on the text alone:\n  %s", columnList(g.Answers), c.plainTextCommand())
		sure = sure || len(g.Prompt) == 1 && g.Answer() == "label"
	}
	if sure {
		return c.adopt(ctx, g)
	}
	undecided := c.undecidedError(ctx, g)
	if !lacksLayout || !c.isComplete(g.Names) {
		return undecided
	}
	set.undecided, set.names = true, g.Names
	c.finder.undecided = exit.User(undecided)
	c.finder.todo = append(c.finder.todo, undecided.Error())
	return nil
}

// auditText checks rows that are read as plain text. It stops init if they may as well be examples with an answer.
func (c guesser) auditText(ctx context.Context, g columns.Guess) error {
	answers := c.set.table.AnswersBeside("text")
	if answers == nil || c.finder.isFixed(c.set, "rows") {
		c.noteUnread(c.set.table.Audit(columns.Names{Answers: []string{"text"}}))
		return nil
	}
	n := columns.Names{Prompt: []string{"text"}, Answers: answers[:1]}
	if g.Answers != nil && slices.Contains(answers, g.Answers[0]) && slices.Contains(g.Prompt, "text") {
		n.Answers = g.Answers
	}
	advice := c.advice(ctx, "to learn "+columnList(n.Answers), n)
	return fmt.Errorf("cannot tell whether the texts of %s are a corpus, or prompts whose answer is in another column:\n%s%s\n"+
		"to train on the text alone:\n  %s", c.set.name(), c.set.table, advice, c.plainTextCommand())
}

// plainTextCommand returns the command that trains on the column "text" alone, with its preview.
func (c guesser) plainTextCommand() string {
	return c.finder.command(columns.Names{}, c.set.key("rows")+"="+plainText) + c.previewText()
}

// unreadChatError is undecidedError for a column that has the name of a chat, but not its form.
func (c guesser) unreadChatError(ctx context.Context, column string) error {
	g := c.guess(c.set.names)
	if g.Answers == nil && g.Question != column { // it would train only a part of the column
		g = columns.Guess{Names: c.set.names}
	}
	return c.undecidedError(ctx, g)
}

// choosePrompts is choose for GRPO, without flags.
func (c guesser) choosePrompts(ctx context.Context) error {
	g := c.guess(c.set.names)
	if c.finder.hasEnvironment() && (!g.OwnPrompt || !c.needsAnswers() && !c.finder.rowsAsk) { // reset gets all columns
		return nil
	}
	// A bare question gets its passage and options, and any text its system prompt.
	g = c.withoutRead(g)
	lacksSettings := len(c.set.table.SettingsBeside(g.Question)) > 0
	isBare := lacksSettings || slices.Contains(columns.TaskPrompts[1:], g.Question)
	isComplete := g.Needed == nil && !lacksSettings && !c.finder.rowsAsk
	if g.OwnPrompt && (!c.needsAnswers() || g.OwnAnswer) && (isComplete || !isBare) {
		own, audit := c.set.table.AuditPrompts(c.guess(c.set.names), c.promptUse())
		return c.reportLayout(ctx, own, audit)
	}
	sure := g.Sure && c.isComplete(g.Names)
	if !c.needsAnswers() && !g.HasTask {
		g.Answers = nil
	}
	if !sure {
		return c.undecidedError(ctx, g)
	}
	if added := g.Without(c.set.table.PromptOf(g.Question)).Prompt; g.OwnPrompt && len(added) > 0 {
		c.finder.notef("the prompt also has %s; to leave that out:\n  %s", columnList(added), c.finder.command(g.Without(added))+c.preview(g.Without(added)))
	}
	return c.adopt(ctx, g)
}

func (c guesser) promptUse() columns.PromptUse {
	g := c.finder.cfg.Train.GRPO
	return columns.PromptUse{CodeColumns: g.CodeColumns(), Tools: g.HasTools()}
}

// withoutRead removes the passages that belong to the rewards or the tools from the prompt of a guess.
func (c guesser) withoutRead(g columns.Guess) columns.Guess {
	read := c.set.table.ReadElsewhere(g, c.promptUse())
	g.Names, g.Needed = g.Without(read), columns.Names{Prompt: g.Needed}.Without(read).Prompt
	if len(g.Needed) == 0 {
		g.Needed = nil
	}
	return g
}

// audit is Table.Audit, for which the columns that the rewards or the tools provide for count as read.
func (c guesser) audit(n columns.Names, alsoRead ...string) columns.Audit {
	if c.generates {
		use := c.promptUse()
		alsoRead = slices.Concat(alsoRead, use.CodeColumns, c.set.table.ReadElsewhere(c.set.table.Guess(c.set.names, true), use))
	}
	return c.set.table.Audit(n, alsoRead...)
}

// adopt uses a guess that the names and values leave no doubt about.
func (c guesser) adopt(ctx context.Context, g columns.Guess) error {
	a := c.audit(g.Names)
	if a.Needed != nil {
		return c.neededError(ctx, g.Names, a, c.finder.command(g.Names)+c.preview(g.Names))
	}
	c.set.names = g.Names
	c.noteChoice(g.Names)
	c.noteOmissions(ctx, g.Names, a)
	return nil
}

// noteChoice names the columns that init has chosen.
func (c guesser) noteChoice(n columns.Names) {
	var parts []string
	add := func(role string, paths ...string) {
		if len(paths) > 0 && paths[0] != "" {
			parts = append(parts, role+" from "+columnList(paths))
		}
	}
	add("the "+c.set.medium()+"s", n.Image)
	add("the prompt", n.Prompt...)
	add("the answer", n.Answers...)
	add("the rejected one", n.Rejected)
	c.finder.notef("reading %s: %s", c.set.name(), strings.Join(parts, "; "))
}

// completeNames adds what the flags and --set leave open.
func (c guesser) completeNames(ctx context.Context) error {
	set := c.set
	n, t := set.names, set.settings.Template
	g := c.guess(n)
	if c.generates {
		g = c.withoutRead(g)
	}
	keepsPrompt := n.Instruction == "" && (g.OwnPrompt && g.Needed == nil || n.Answer() != "" && set.table.HoldsWholeChats(n.Answer()))
	hasPrompt := n.Prompt != nil || t.Prompt != "" || keepsPrompt || n.Instruction != "" && n.Image != "" && !g.OwnPrompt
	hasAnswer := n.Answers != nil || t.Completion+t.Chosen != "" || !c.needsAnswers()
	if !hasPrompt {
		n.Prompt, n.Instruction = g.Prompt, g.Instruction
	}
	if !hasAnswer {
		n.Answers, n.Rejected = g.Answers, g.Rejected
	}
	sure := g.Sure || hasAnswer && g.OwnPrompt && g.Doubtful == nil
	if !(hasPrompt && hasAnswer) && !(sure && c.isComplete(g.Names)) {
		return c.undecidedError(ctx, g)
	}
	set.names = n
	if !hasPrompt || !hasAnswer {
		c.noteChoice(n)
	}
	read := n
	if n.Prompt == nil && t.Prompt == "" && keepsPrompt && g.OwnPrompt {
		read.Prompt = set.table.PromptOf(g.Question)
	}
	a := c.audit(read, c.readBySettings()...)
	if a.Needed != nil && set.names.Prompt == nil && read.Prompt != nil || a.Needed != nil && !hasPrompt { // init chose the prompt
		return c.neededError(ctx, read, a, c.finder.command(read)+c.preview(read))
	}
	if a.PicksOptions && !set.settings.Allows(data.AllowUnusedData) {
		return c.neededError(ctx, read, a, c.finder.command(read, c.allowingUnusedData())+c.preview(read))
	}
	c.noteOmissions(ctx, read, a)
	return nil
}

// columnPlaceholder stands in a printed command for a column that the user must name.
const columnPlaceholder = "COLUMN"

// undecidedError lists the columns, and gives the command for a guess that reads the rows.
func (c guesser) undecidedError(ctx context.Context, g columns.Guess) error {
	n, optional := g.Names, g.Doubtful
	// Beside a named question, other prose may be another answer. Only evidence from the rows adds it again.
	each, _ := g.Each() // the text that a list of questions shares is the answer to none
	if without := n.Without(optional); each == nil && g.Question != "" && c.isComplete(without) {
		n, optional = without, nil
	}
	var advice string
	var failure error
	if c.isComplete(n) {
		needed := c.audit(n).Needed
		n, optional = c.set.table.With(n, needed), slices.Concat(optional, needed)
		advice, failure = c.tried(ctx, n)
	}
	if advice != "" {
		advice = "name them; this is a guess, and --instruction TEXT can add what the model is asked to do:\n  " + advice
		if g.Other != nil && c.isComplete(g.Other.Names) {
			advice += c.advice(ctx, g.Other.Condition, g.Other.Names)
		}
		if without := n.Without(optional); len(optional) > 0 && c.isComplete(without) {
			advice += c.advice(ctx, "or without "+columnList(optional), without)
		}
		if unread := c.set.table.Audit(n).Unread; unread != nil {
			advice += "\nthe guess leaves out " + columnList(unread) + addColumnAdvice
		}
	} else {
		if c.isComplete(n) || g.Question == "" && !g.HasTask { // the guess fails on the rows, or has no evidence
			n = c.finder.options.Columns
			n.Image = g.Image
		}
		if n.Prompt == nil {
			n.Prompt = []string{columnPlaceholder}
		}
		if n.Answers == nil {
			n.Answers = []string{columnPlaceholder}
		}
		advice = "name them in place of " + columnPlaceholder + ":\n  " + c.finder.command(n)
		if failure != nil && g.IsLog {
			advice = fmt.Sprintf("the rows look like requests with their replies, but cannot be read as such: %v\n%s", failure, advice)
		}
		if streams := c.set.table.StreamedReplies(); streams != "" {
			advice = fmt.Sprintf("column %.40q has the replies as streams of events; join each stream into one message, and repeat init", streams)
		} else if c.set.table.IsHalfOfBatch() {
			advice = `a batch has its requests and its results in separate files; merge the rows that have the same "custom_id", and repeat init`
		}
	}
	return fmt.Errorf("cannot tell the prompt and the answer among the columns of %s:\n%s\n%s\nor convert the rows to JSON lines like %s",
		c.set.name(), c.set.table, advice, c.convertedRow(g))
}

// convertedRow returns a row that the objective reads without any flags.
func (c guesser) convertedRow(g columns.Guess) string {
	switch {
	case c.generates:
		return `{"prompt": "...", "answer": "..."}`
	case g.Rejected != "" || c.finder.cfg.Train.UsesPairs():
		return `{"prompt": "...", "chosen": "...", "rejected": "..."}`
	}
	return `{"messages": [{"role": "user", "content": "..."}, {"role": "assistant", "content": "..."}]}`
}
