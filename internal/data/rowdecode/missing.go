package rowdecode

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/jinja"
)

// MissingAnswer says how a row lacks its answer, and what becomes of it.
type MissingAnswer uint8

// The ways to lack an answer. From EmptyLeftOut on, the row is left out.
const (
	Answered     MissingAnswer = iota
	EmptyTrained               // it teaches an empty reply
	EmptyMasked                // only the other replies of the chat are trained
	EmptyLeftOut
	NullLeftOut    // the answer is null or its column is absent
	UnansweredItem // of data.template.each
	ErrorCell
	NumMissingAnswers
)

// ErrNoAnswer is returned for a row that is left out on purpose. Document.Missing has the reason.
var ErrNoAnswer = errors.New("the row has no answer")

// checkAnswer decides about a missing answer, for all layouts, templates and items. err is the result of decoding d.
func (x *Decoder) checkAnswer(d *Document, err error) error {
	if x.Unanswered && !x.TrainsOnPrompts || jinja.IsFatal(err) {
		return err
	}
	skip := x.Options.SkipEmptyAnswers
	switch {
	case errors.Is(err, ErrNoAnswer):
		d.Missing = UnansweredItem
	case x.answersWithErrorCell(d, err):
		d.Missing = ErrorCell
		x.Correct("rows whose answer is an error cell, such as #N/A, are left out")
	case skip && (x.nullAnswer || errors.Is(err, chat.ErrNullReply)):
		d.Missing = NullLeftOut
	case err != nil, d.Kind == PlainText, d.Rejected != nil: // tokenizing drops a pair with an empty side
	case x.TrainsOnPrompts: // a reward may need no answer
		if skip && d.HasNoAnswer() {
			d.Missing = EmptyLeftOut
		}
	case skip && x.answersWithBlanks():
		d.Missing = EmptyLeftOut
	case skip:
		d.Missing = x.skipEmptyReplies(d)
	case !x.WholeRows && (d.Kind == PromptCompletion && d.HasNoAnswer() || d.emptyReplies() != nil || x.answersWithBlanks()):
		d.Missing = EmptyTrained
	}
	switch {
	case d.Missing < EmptyLeftOut:
		return err
	case d.Missing == NullLeftOut && err != nil:
		return fmt.Errorf("%w: %w", ErrNoAnswer, err)
	}
	return ErrNoAnswer
}

var (
	// printedExpression matches one {{ expression }} of a template.
	printedExpression = lazyregexp.New(`(?s)\{\{-?(.*?)-?\}\}`)
	// printingSyntax matches syntax that selects or formats a value without testing it, such as ['name'] or "| trim".
	printingSyntax = lazyregexp.New(`\| *(?:(?:text|number|trim|lower|upper|string|tojson|parse)\b|default\((?:''|none)\)|member\('[^']*'\))|'[^']*':|\['[^']*'\]|[{}]`)
	// listOfNames matches bare column names, separated by commas.
	listOfNames = lazyregexp.New(`^\s*\w+\s*(?:,\s*\w+\s*)*$`)
)

// onlyPrintsColumns reports whether a template has no logic that could give a blank value a meaning, as {{ label or 'None' }} has.
func onlyPrintsColumns(source string) bool {
	for _, match := range printedExpression.FindAllStringSubmatch(source, -1) {
		if !listOfNames.MatchString(printingSyntax.ReplaceAllString(match[1], "")) {
			return false
		}
	}
	return !strings.Contains(source, "{%")
}

// answersWithBlanks reports whether the answer's template prints only blank values, in fixed text such as "Answer: " or in an object.
func (x *Decoder) answersWithBlanks() bool {
	t := &x.Templates
	return t.printsAnswerAsIs && !slices.ContainsFunc(t.answerPaths, func(path string) bool { return !x.isBlank(path) })
}

// emptyReplies returns the trained turns of a chat that have neither text nor calls.
func (d *Document) emptyReplies() (empty []*chat.Message) {
	messages := d.Chat.Messages
	for i, m := range messages {
		if m.Role != chat.Assistant || m.NoLoss || strings.TrimSpace(m.Content) != "" || m.Calls() != "" {
			continue
		}
		// Normalize joins such a message to the calls that follow it, and its reasoning to any reply.
		next := i + 1
		if next == len(messages) || messages[next].Role != chat.Assistant || messages[next].Calls() == "" && !m.HasReasoning() {
			empty = append(empty, &messages[i])
		}
	}
	return empty
}

func (x *Decoder) skipEmptyReplies(d *Document) MissingAnswer {
	empty := d.emptyReplies()
	switch {
	case empty == nil && (d.Kind == Conversation || !d.HasNoAnswer()):
		return Answered
	case d.HasNoAnswer(), x.Options.LossOnAll:
		return EmptyLeftOut
	case x.WholeRows && empty[len(empty)-1] == &d.Chat.Messages[len(d.Chat.Messages)-1]: // a task scores the last reply
		return EmptyLeftOut
	}
	for _, m := range empty {
		m.NoLoss = true
	}
	return EmptyMasked
}

// answersWithErrorCell reports whether an answer is a spreadsheet's error, or its template prints one or fails on one.
func (x *Decoder) answersWithErrorCell(d *Document, err error) bool {
	return slices.ContainsFunc(x.Cells, func(c chat.Column) bool {
		value := c.Value.Str
		if !d.Row.IsErrorCell(value) {
			return false
		} else if slices.Contains(x.Templates.answerPaths, c.Name) {
			return err != nil || strings.Contains(d.Answer(), value)
		}
		return d.Kind != PlainText && d.Answer() == value || d.Rejected != nil && d.Rejected.Answer() == value
	})
}

// noteMissingCompletion examines the result of the answer's template. It returns ErrNoAnswer for an unanswered item.
func (x *Decoder) noteMissingCompletion(answer pairPart, err error) error {
	t := &x.Templates
	if t.completion == nil || x.Unanswered && !x.TrainsOnPrompts {
		return nil
	}
	if t.Each != nil && (jinja.IsMissing(err) || err == nil && strings.TrimSpace(answer.text) == "") {
		return ErrNoAnswer
	}
	// Some filters fail on a blank value, and chat prints it as an empty list.
	if err != nil || answer.text == "[]" && t.completion.UsesFilter(columns.ChatFilter) {
		x.nullAnswer = jinja.IsMissing(err) ||
			len(t.answerPaths) > 0 && (x.isBlank(t.answerPaths[0]) || x.isFailedResponse(t.answerPaths[0]))
	}
	if x.nullAnswer && t.Each != nil {
		x.Correct("an item whose answer is blank is left out, whatever filter reads it")
		return ErrNoAnswer
	}
	return nil
}

func (x *Decoder) isBlank(path string) bool {
	_, v := x.CellAt(path)
	return strings.TrimSpace(v.String()) == ""
}

func (x *Decoder) isFailedResponse(path string) bool {
	_, v := x.CellAt(path)
	return chat.IsFailure(columns.Parse(v))
}
