package reward

import (
	"cmp"
	"os"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// TagFromTemplate returns the open think tag with which a chat template has ended c's prompt, or "". A tag that the row
// has written itself does not count, since the row's rewards expect replies without it.
func (c Completion) TagFromTemplate() string {
	prompt := gjson.Parse(c.Prompt)
	if opensReasoning.MatchString(cmp.Or(prompt.Str, prompt.Get("@reverse.0.content").Str)) {
		return ""
	}
	return opensReasoning.FindString(c.Rendered)
}

// prependsTag matches code such as "<think>" + reply and f"<think>{reply}", but not the parts of a pattern.
var prependsTag = lazyregexp.New(`(?m)[^r]["']<think>(\\n)?["']\s*\+\s*\w+([^\w"']|$)|f["']<think>(\\n)?\{[^{}]+\}["']` +
	`|["']<think>(\\n)?%s["']|join\([\[(]["']<think>(\\n)?["'], *\w+[^"']*?[\[\])]`)

var tagConstant = lazyregexp.New(`(?m)^(\w+)(?:: *str)? *= *["']<think>(?:\\n)?["']`)

// addsThinkTag reports whether a reward's file, or a module that it imports, restores the tag itself.
func addsThinkTag(file string) bool {
	source, _ := os.ReadFile(file) // it has been imported
	code := string(source)
	if match := tagConstant.FindStringSubmatch(code); match != nil {
		code = strings.NewReplacer(match[1]+" +", ` "<think>" +`, match[1]+"+", ` "<think>" +`).Replace(code)
	}
	return prependsTag.MatchString(code)
}

// restoresTag reports whether s gets c.ThinkTag. ms-swift's convention has the tag anyway.
func (s Spec) restoresTag(c Completion) bool {
	return c.ThinkTag != "" && s.Kind == Python && !s.addsThinkTag && s.convention.Trainer != swift
}

// withThinkTag returns c as s receives it.
func (s Spec) withThinkTag(c Completion) Completion {
	if s.restoresTag(c) {
		c.Text, c.Transcript = c.ThinkTag+c.Text, c.ThinkTag+c.Transcript
	}
	return c
}
