package reward

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

// reasoning matches through the end of a think block, which the prompt may have opened.
var reasoning = lazyregexp.New(`(?s)^.*?(</think>|</thinking>|\[/THINK\])`)

// opensReasoning matches a prompt that ends inside a think block.
var opensReasoning = lazyregexp.New(`(<think>|<thinking>|\[THINK\])\s*$`)

// scoreBuiltin returns the value of a built-in reward.
func (s Spec) scoreBuiltin(c Completion, maxLength int) float64 {
	var passed bool
	switch s.Kind {
	case Answer:
		if c.Correct == nil {
			return math.NaN()
		}
		passed = *c.Correct
	case IoU:
		return *cmp.Or(c.Overlap, new(math.NaN()))
	case Point:
		return *cmp.Or(c.Hit, new(math.NaN()))
	case JSON:
		passed = isJSON(c.Text) && !opensReasoning.MatchString(c.Rendered) ||
			reasoning.MatchString(c.Text) && isJSON(reasoning.ReplaceAllString(c.Text, ""))
	case Pattern:
		passed = s.pattern.MatchString(c.Text) ||
			s.namesOpeningTag() && s.pattern.MatchString(opensReasoning.FindString(c.Rendered)+c.Text)
	case Length: // DAPO's soft overlong punishment (arXiv:2503.14476)
		free := s.freeTokens
		if free < 0 {
			free = maxLength * 4 / 5
		}
		return max(-1, min(0, float64(free-len(c.IDs))/float64(maxLength-free)))
	}
	if passed {
		return 1
	}
	return 0
}

// namesOpeningTag reports whether s is a pattern with the tag that opens a think block. Many chat templates
// write that tag for the model, so the reply lacks it.
func (s Spec) namesOpeningTag() bool {
	return s.Kind == Pattern && strings.Contains(s.pattern.String(), "<think")
}

func isJSON(text string) bool { return score.Parse(text).Kind() == score.JSON }

// Satisfied returns, by name, the score at which a built-in reward stays as long as all replies are
// good. A pattern that even an empty reply matches has none, since it may be unable to fail.
func Satisfied(specs []string) map[string]float64 {
	scores := map[string]float64{}
	for i, name := range Names(specs) {
		switch s, _ := Parse(specs[i]); {
		case s.Kind == Length:
			scores[name] = 0
		case s.Kind == Answer, s.Kind == IoU, s.Kind == Point, s.Kind == JSON, s.Kind == Pattern && !s.pattern.MatchString(""):
			scores[name] = 1
		}
	}
	return scores
}

// These count the corrections of the rewards "iou", "point", "json" and "pattern".
const iouVersion, pointVersion, jsonVersion, patternVersion = 5, 2, 1, 1

// ScorerVersion rises with each correction of a built-in reward in specs. It is 0 if none has had one.
func ScorerVersion(specs []string) (version int) {
	if slices.Contains(specs, string(Answer)) {
		version = score.Version
	}
	if slices.Contains(specs, string(IoU)) {
		version += iouVersion
	}
	if slices.Contains(specs, string(Point)) {
		version += pointVersion
	}
	if slices.Contains(specs, string(JSON)) {
		version += jsonVersion
	}
	if slices.ContainsFunc(specs, func(entry string) bool { s, err := Parse(entry); return err == nil && s.namesOpeningTag() }) {
		version += patternVersion
	}
	return version
}
