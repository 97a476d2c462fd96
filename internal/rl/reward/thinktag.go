package reward

import (
	"cmp"
	"context"
	"fmt"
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

// addsThinkTag guesses whether a reward's file, or a module that it imports, restores the tag itself.
func addsThinkTag(file string) bool {
	source, _ := os.ReadFile(file) // it has been imported
	code := string(source)
	if match := tagConstant.FindStringSubmatch(code); match != nil {
		code = strings.NewReplacer(match[1]+" +", ` "<think>" +`, match[1]+"+", ` "<think>" +`).Replace(code)
	}
	return prependsTag.MatchString(code)
}

// probeThinkTag corrects the guess in spec.addsThinkTag if usual replies to c's prompt only gain, or only lose, when the tag
// replaces a word of the same length. Code that adds the tag itself can only lose by a second one.
func (s *Set) probeThinkTag(ctx context.Context, spec *Spec, c Completion) {
	probed := *spec
	probed.addsThinkTag = false
	if !probed.restoresTag(c) || spec.ofEnvironment || c.Messages != "" {
		return
	}
	control, signs := strings.Replace(c.ThinkTag, "<think>", "Perhaps", 1), map[int]bool{}
	for _, form := range []string{"%s", "<answer>%s</answer>", "<answer>\n%s\n</answer>", `\boxed{%s}`, "#### %s"} {
		c.Text = "hmm\n</think>\n" + fmt.Sprintf(form, cmp.Or(c.Answer, "1"))
		c.Transcript = c.Text
		batch := []Completion{c, c, c}
		batch[0].ThinkTag, batch[2].ThinkTag = control, control
		r := batchRequest{Function: spec.entry, Seed: s.options.Seed, Run: s.run, Batch: batch}
		result, err := s.call(ctx, probed, scoreRequest{batchRequest: r, Quiet: true})
		s.logWarning("reward "+spec.entry, result.Warning)
		if err != nil { // it may need a whole group
			return
		}
		score := func(i int) float64 { return *cmp.Or(result.Values[i], new(0.0)) }
		if score(0) != score(2) { // it is noisy
			return
		}
		signs[cmp.Compare(score(1), score(0))] = true
	}
	if signs[1] != signs[-1] {
		spec.addsThinkTag, spec.getsThinkTag = signs[-1], signs[1]
	}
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
