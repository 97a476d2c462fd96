package chat

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// systemFlag is a word, such as /no_think, that a template looks for in the system message and may remove.
type systemFlag struct {
	word string
	mode Thinking // that it selects, whatever enable_thinking says; may be empty
}

func (f systemFlag) isSet(c Conversation) bool {
	return len(c.Messages) > 0 && c.Messages[0].Role == System && strings.Contains(c.Messages[0].Content, f.word)
}

var (
	flagLiteral = lazyregexp.New(`["'](/\w+)["']`)
	flagModes   = map[string]Thinking{"/no_think": ThinkingOff, "/think": ThinkingOn}
)

// probeFlags returns the flags that the template spells, in the order in which they take precedence.
func (t *Template) probeFlags() (flags []systemFlag) {
	switches := func(system string) bool {
		c := Conversation{Messages: []Message{{Role: System, Content: system}, {Role: User, Content: "Q"}}, thinking: ThinkingOff}
		off, _ := t.Render(c, true) // empty after an error
		c.thinking = ThinkingOn
		on, _ := t.Render(c, true)
		return off != on
	}
	var words []string
	for _, match := range flagLiteral.FindAllStringSubmatch(t.source, -1) {
		words = append(words, match[1])
	}
	slices.Sort(words) // /no_think wins over /think
	for _, word := range slices.Compact(words) {
		flag := systemFlag{word: word}
		if mode := flagModes[word]; mode != "" && switches("S") && !switches(word) {
			flag.mode = mode
		}
		flags = append(flags, flag)
	}
	return flags
}

// thinkingFlag returns the flag with which c's system message selects the thinking mode, or the zero value.
func (t *Template) thinkingFlag(c Conversation) systemFlag {
	for _, flag := range t.flags {
		if flag.mode != "" && flag.isSet(c) {
			return flag
		}
	}
	return systemFlag{}
}

// requestedThinking returns the mode that c itself sets, by a flag or a variable. A variable may have any JSON value.
func (t *Template) requestedThinking(c Conversation) Thinking {
	return cmp.Or(t.thinkingFlag(c).mode, Thinking(Message{Extra: c.Variables}.field(thinkingVariable)))
}

// addsEmptyBlocks reports whether the template prints contentRules.emptyBlock before the replies of c.
func (t *Template) addsEmptyBlocks(c Conversation) bool {
	return t.content.emptyBlock != "" && cmp.Or(t.requestedThinking(c), c.thinking) == ThinkingOff
}

// checkToolsListed fails if c has a flag, such as /system_override, and its prompt does not name all its tools.
func (t *Template) checkToolsListed(c Conversation, prompt string) error {
	for _, flag := range t.flags {
		if flag.mode != "" || !flag.isSet(c) {
			continue
		}
		for _, tool := range items(gjson.Parse(c.Tools)) {
			if name := callName(tool); !strings.Contains(prompt, name) {
				return fmt.Errorf("with %s, the chat template does not list the tool %q; remove the flag from the system message, or describe the tools there", flag.word, name)
			}
		}
	}
	return nil
}

// withoutFlags returns the part of a system message that the template is expected to print.
func (t *Template) withoutFlags(system string) string {
	for _, flag := range t.flags {
		system = strings.ReplaceAll(system, flag.word, " ")
	}
	return system
}
