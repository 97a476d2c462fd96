package task

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/promptfile"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

const (
	// shortcutShare of the rows must reward a reply that needs no skill, for a warning.
	shortcutShare = 0.9
	// In fewer rows, that can be chance.
	minShortcutRows, maxShortcutRows = 10, 1000
	// copiedNumbers are tried from each end of a prompt.
	copiedNumbers = 12
)

// shortcut is a way to reply that needs no skill. reply returns "" where it does not apply.
type shortcut struct {
	name, fix string
	reply     func(example) string
}

var promptNumber = lazyregexp.New(`-?\d+(?:,\d{3}\b)*(?:\.\d+)?`)

func (t *Task) shortcuts(sample []example) []shortcut {
	const (
		verify = "if the answer is a goal to reach, check the reply with a Python reward, as examples/grpo/countdown.py does; otherwise take the answer out of the prompt"
		narrow = "use a marker such as boxed, and one right answer per row"
	)
	marked := func(x example, answer string) string {
		_, write := t.ownAnswer(x)
		return write(answer)
	}
	var accepted []string
	for _, x := range sample {
		promptfile.Touch(x.Row)
		accepted = append(append(accepted, t.aliasesOf(x)...), strings.Clone(x.Answer))
	}
	common, _ := score.MostFrequent(accepted)
	all := []shortcut{
		{"repeating the prompt", verify, func(x example) string { return x.UserText }},
		{"repeating the prompt", verify, func(x example) string { return marked(x, x.UserText) }},
		{
			fmt.Sprintf("always answering %q", abbreviate(common)),
			"balance the answers, and shuffle any options",
			func(x example) string { return marked(x, common) },
		},
	}
	for _, format := range []string{"%[1]c", "(%c) %s", "%[2]s"} {
		list := func(x example, wrap func(example, string) string) (items []string) {
			for i, option := range x.options {
				items = append(items, wrap(x, fmt.Sprintf(format, 'A'+i, option)))
			}
			return items
		}
		all = append(all, shortcut{"listing every option", narrow, func(x example) string { return strings.Join(list(x, marked), "\n") }},
			shortcut{"listing every option", narrow, func(x example) string {
				return marked(x, strings.Join(list(x, func(_ example, item string) string { return item }), ", "))
			}})
	}
	for i := -copiedNumbers; i < copiedNumbers; i++ {
		all = append(all, shortcut{"copying a number from the prompt", verify, func(x example) string {
			numbers := promptNumber.FindAllString(x.UserText, -1)
			if i < -len(numbers) || i >= len(numbers) {
				return ""
			}
			return marked(x, numbers[(i+len(numbers))%len(numbers)])
		}})
	}
	return all
}

// findShortcut describes the first reply that needs no skill and is right on nearly all rows, or returns "".
func (t *Task) findShortcut(all exampleList) string {
	n := min(all.n, maxShortcutRows)
	if n < minShortcutRows || t.format.calls {
		return ""
	}
	sample := make([]example, n)
	for k := range n {
		sample[k] = all.at(k * all.n / n)
	}
	for _, s := range t.shortcuts(sample) {
		right, example := n, ""
		for k := 0; k < n && float64(right) >= shortcutShare*float64(n); k++ {
			x := sample[k]
			promptfile.Touch(x.Row)
			if reply := s.reply(x); !t.isRight(x, reply) {
				right--
			} else if example == "" {
				example = fmt.Sprintf("%q for %s", abbreviate(reply), x.Where)
			}
		}
		if float64(right) >= shortcutShare*float64(n) {
			return fmt.Sprintf("%s scores 1 on %d of %s, as with %s; %s", s.name, right, text.Count(n, "row"), example, s.fix)
		}
	}
	return ""
}

func (t *Task) isRight(x example, text string) bool {
	_, got := t.answerIn(x, reply{text: text})
	return score.Match(x.want, got)
}

// findConflicts describes the prompts whose rows expect different answers, or returns "". They are not
// pooled, since nothing tells another reference from a wrong one.
func (all exampleList) findConflicts() string {
	group, groups := all.promptGroups()
	first := slices.Repeat([]int{-1}, groups) // the first example of each group
	differs := map[int]bool{}
	var example string
	for i := range all.n {
		g := group[i]
		if first[g] < 0 {
			first[g] = i
		}
		if first[g] == i || differs[g] {
			continue
		}
		if x, other := all.at(i), all.at(first[g]); len(x.PromptIDs) > 0 && x.want.Key() != other.want.Key() {
			differs[g] = true
			example = cmp.Or(example, other.Where+" and "+x.Where)
		}
	}
	if example == "" {
		return ""
	}
	return fmt.Sprintf("rows with the same prompt do not accept each other's answers, which differ for %d of %s, as in %s; "+
		"if all are right, give each prompt one row with a list of them, and set train.task.aliases (eval: --aliases)", len(differs), text.Count(groups, "prompt"), example)
}
