package score

import (
	"maps"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/record"
)

// callSyntax matches a call, or an attempt at one, in the notation of any common template.
var callSyntax = lazyregexp.New(`(?i)^(?:[<\[{]|[\w.]+\()|"(?:arguments|parameters)"\s*:|<[^<>]*(?:call|function)[^<>]*>|\[TOOL_CALLS\]|(?m:^Action: )`)

// isProse reports whether a is text without anything like a call.
func (a Answer) isProse() bool {
	return a.Kind() == Text && a.text != "" && len(a.text) <= maxBytes && !callSyntax.MatchString(a.text)
}

// WithoutCall returns the expected answer of a turn at which tools are offered. If it is prose, its wording is
// free, and any reply that calls no tool is right. A number must still be the same.
func (a Answer) WithoutCall() Answer {
	a.noCall = a.isProse() && !IsNumber(a.text)
	return a
}

// ExpectsNoCall reports whether WithoutCall has freed the wording of a.
func (a Answer) ExpectsNoCall() bool { return a.noCall }

// scoreCalls returns nil if no call is expected or made.
func scoreCalls(want, got []Answer) *record.CallScore {
	var s record.CallScore
	for i := range want {
		addCalls(&s, want[i], got[i])
	}
	if s.Expected+s.Extra == 0 {
		return nil
	}
	return &s
}

// addCalls pairs each expected call with the closest unused call of the reply, and counts the results.
func addCalls(s *record.CallScore, want, got Answer) {
	expected, made := slices.Clone(want.calls), slices.Clone(got.calls)
	pair := func(matches func(a, b call) bool) (pairs int) {
		expected = slices.DeleteFunc(expected, func(a call) bool {
			i := slices.IndexFunc(made, func(b call) bool { return matches(a, b) })
			if i >= 0 {
				made, pairs = slices.Delete(made, i, i+1), pairs+1
			}
			return i >= 0
		})
		return pairs
	}
	s.Expected += len(expected)
	s.Correct += pair(func(a, b call) bool {
		return a.name == b.name && maps.EqualFunc(a.arguments, b.arguments, equalArguments)
	})
	s.WrongArguments += pair(func(a, b call) bool { return a.name == b.name })
	s.WrongName += pair(func(_, _ call) bool { return true })

	malformed := max(got.malformed-want.malformed, 0) // the expected text may mention the tag
	attempted := min(malformed, len(expected))
	s.Malformed += attempted
	s.Missing += len(expected) - attempted
	s.Extra += len(made) + malformed - attempted
}

// equalArguments reads an untyped argument as the type of the other one.
func equalArguments(a, b any) bool {
	x, ok := a.(untyped)
	if !ok {
		if x, ok = b.(untyped); !ok {
			return equal(a, b)
		}
		b = a
	}
	switch y := b.(type) {
	case string:
		return x.text == y
	case untyped:
		_, isNumber := x.value.(number) // 1.1 and 1.10 may be different strings
		return x.text == y.text || !isNumber && equal(x.value, y.value)
	}
	return equal(x.value, b)
}
