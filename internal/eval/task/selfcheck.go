package task

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

const (
	maxCheckedRows = 10000
	namedFailures  = 3
	// maxAnswerWords separates an answer from a worked solution, which no reply would repeat.
	maxAnswerWords = 40
)

// SelfCheck is a test of the scorer on the rows, without a model: a reply that is made from a row's
// reference must score 1, and one with a different answer 0. Replies that need no skill must not score 1.
type SelfCheck struct {
	rows, failed        int
	failures            []string // of the first rows
	format              replyFormat
	shortcut, conflicts string   // see findShortcut and findConflicts
	unreachable         []string // see checkFullScore
}

// exampleList gives the self-check a Task's examples, or those that a Scorer makes on demand.
type exampleList struct {
	n            int
	at           func(i int) example
	promptGroups func() (group []int, groups int) // see Task.promptGroups
}

func (t *Task) list() exampleList {
	return exampleList{len(t.examples), func(i int) example { return t.examples[i] }, t.promptGroups}
}

// SelfCheck tests the marker, pattern or aliases. If the task has none, it only compares the rows.
func (t *Task) SelfCheck() SelfCheck {
	if !t.format.extracts() && !t.aliases {
		return SelfCheck{conflicts: t.list().findConflicts()}
	}
	return t.selfCheck(t.list())
}

// AllowingEqualPrompts returns c without its warning about rows that have one prompt and different answers.
func (c SelfCheck) AllowingEqualPrompts() SelfCheck {
	c.conflicts = ""
	return c
}

func (t *Task) selfCheck(all exampleList) SelfCheck {
	c := SelfCheck{rows: min(all.n, maxCheckedRows), format: t.format, shortcut: t.findShortcut(all), conflicts: all.findConflicts()}
	for k := range c.rows {
		i := k * all.n / c.rows
		x := all.at(i)
		if failure := t.checkRow(x, func() example { return all.at((i + 1) % all.n) }); failure != "" {
			if c.failed++; c.failed <= namedFailures {
				c.failures = append(c.failures, x.Where+": "+failure)
			}
		}
	}
	return c
}

// Warn logs what failed, with the first rows.
func (c SelfCheck) Warn(log func(string, ...any)) {
	if c.shortcut != "" {
		log("warning: the scorer's self-check failed, with %v: %s", c.format, c.shortcut)
	}
	if c.conflicts != "" {
		log("warning: %s", c.conflicts)
	}
	for _, warning := range c.unreachable {
		log("warning: %s", warning)
	}
	if c.failed > 0 {
		log("warning: the scorer's self-check failed on %d of %s, with %v: %s:\n  - correct those rows\n  - or change %s",
			c.failed, text.Count(c.rows, "row"), c.format, strings.Join(c.failures, "; "), markerSetting)
	}
}

// Print logs the result.
func (c SelfCheck) Print(log func(string, ...any)) {
	c.Warn(log)
	if c.rows > 0 && c.failed == 0 && c.shortcut == "" {
		log("the scorer's self-check passed on %s, with %v: a row's own answer scores 1, and a different one 0", text.Count(c.rows, "row"), c.format)
	}
}

// checkRow returns why the scorer fails on x, or "".
func (t *Task) checkRow(x example, nextRow func() example) string {
	if x.want.Kind() == score.Calls || x.ToolCalls != "" || x.want.ExpectsNoCall() {
		return "" // no marker applies, and readAnswer has parsed the calls
	}
	if words := len(strings.Fields(x.Answer)); words > maxAnswerWords && x.want.Kind() == score.Text && t.aliasesOf(x) == nil {
		return fmt.Sprintf("a reply must repeat all %d words of %q", words, abbreviate(x.Answer))
	}
	answer, write := t.ownAnswer(x)
	if !t.isRight(x, write(answer)) {
		return fmt.Sprintf("the reply %q scores 0 against %q", abbreviate(write(answer)), abbreviate(x.Answer))
	}
	other, changed := changeDigit(answer)
	different := write(other)
	if !changed {
		next := nextRow()
		other, write = t.ownAnswer(next)
		different, changed = write(other), next.want.Key() != x.want.Key()
	}
	if changed && t.aliasesOf(x) == nil && t.isRight(x, different) {
		return fmt.Sprintf("the wrong reply %q scores 1 against %q", abbreviate(different), abbreviate(x.Answer))
	}
	solution := gjson.Get(x.Row, "solution").Str
	worked, _ := score.Boxed.FindExpected(solution)
	isPart := strings.Count(solution, `\boxed`) > 1 && strings.Contains(x.Answer, worked) // each root has a box
	if score.IsMath(worked) && !isPart && t.format.extracts() && !score.Match(x.want, parseAnswer(worked)) {
		return fmt.Sprintf("its solution ends in %q, which scores 0 against %q", abbreviate(worked), abbreviate(x.Answer))
	}
	return ""
}

// ownAnswer returns x's answer, and a function that puts an answer into a reply. If a pattern is too complex
// to write one from, the reply imitates the row's reference.
func (t *Task) ownAnswer(x example) (answer string, write func(string) string) {
	answer, pattern := x.Answer, t.format.pattern
	if items := t.aliasesOf(x); items != nil {
		answer = items[len(items)-1]
	}
	if pattern == nil {
		return answer, t.format.marker.Reply
	}
	if before, after, ok := textAroundGroup(pattern); ok || answer != x.Answer {
		if boxed, found := score.Boxed.Find(x.expected, false); found && strings.Contains(before, "boxed") {
			answer = boxed // independently of the pattern
		}
		return answer, func(answer string) string { return before + answer + after }
	}
	if score.IsMath(x.expected) && !strings.ContainsAny(x.expected, " <") {
		answer = x.expected
	}
	at := max(strings.LastIndex(x.expected, answer), 0)
	if matches := pattern.FindAllStringIndex(x.expected, -1); matches != nil && answer == x.Answer {
		last := matches[len(matches)-1]
		at = last[0] + strings.LastIndex(x.expected[last[0]:last[1]], answer)
	}
	return answer, func(other string) string {
		return x.expected[:max(at, 0)] + other + x.expected[max(at, 0)+len(answer):]
	}
}

// textAroundGroup returns the fixed text before and after a pattern's group. It fails if the pattern requires
// anything else, or has no such text.
func textAroundGroup(pattern *regexp.Regexp) (before, after string, ok bool) {
	tree, err := syntax.Parse(pattern.String(), syntax.Perl)
	if err != nil || tree.Op != syntax.OpConcat || pattern.NumSubexp() != 1 {
		return "", "", false
	}
	side := &before
	for _, part := range tree.Sub {
		switch part.Op {
		case syntax.OpLiteral:
			*side += string(part.Rune)
		case syntax.OpCapture:
			side = &after
		case syntax.OpStar, syntax.OpQuest, syntax.OpBeginLine, syntax.OpEndLine, syntax.OpBeginText, syntax.OpEndText:
		default:
			return "", "", false
		}
	}
	return before, after, side == &after && before+after != ""
}

// changeDigit returns answer with another first digit, if it has one.
func changeDigit(answer string) (_ string, changed bool) {
	i := strings.IndexAny(answer, "0123456789")
	if i < 0 {
		return answer, false
	}
	return string(slices.Replace([]byte(answer), i, i+1, '1'+(answer[i]-'0')%9)), true
}
