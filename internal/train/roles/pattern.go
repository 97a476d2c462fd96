package roles

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
)

const (
	visual   = "visual"  // the component without which a pattern stays out of the vision encoder
	decoder  = "decoder" // as a pattern's first component, all but the vision encoder
	headName = "lm_head.weight"
)

var (
	component  = lazyregexp.New(`^(\w+|\*|\d+-\d+)$`)
	identifier = lazyregexp.New(`\b\w\w+|\d`)
)

// pattern matches consecutive whole components of a parameter's name.
type pattern []string

func parsePattern(source string) pattern {
	p := pattern(strings.Split(source, "."))
	if p[0] == decoder {
		p = p[1:]
	}
	i := slices.Index(p, "language_model") // parameters are named as in a text-only model
	if i >= 0 && (i == 0 || i == 1 && p[0] == "model") {
		return append(pattern{"model"}, p[i+1:]...)
	}
	return p
}

func (p pattern) inTower() bool { return slices.Contains(p, visual) }

// matches reports whether p selects a parameter. A tied table also has the LM head's name.
func (p pattern) matches(param string, tied bool) bool {
	if tied && param == model.EmbedName && p.matches(headName, false) {
		return true
	}
	if p.inTower() != strings.HasPrefix(param, vision.Prefix) {
		return false
	}
	for rest := strings.Split(param, "."); len(rest) >= len(p); rest = rest[1:] {
		if slices.EqualFunc(p, rest[:len(p)], componentMatches) {
			return true
		}
	}
	return false
}

func componentMatches(want, got string) bool {
	from, to, isRange := strings.Cut(want, "-")
	if !isRange {
		return want == "*" || want == got
	}
	first, _ := strconv.Atoi(from) // checkSyntax has seen only digits
	last, _ := strconv.Atoi(to)
	index, err := strconv.Atoi(got)
	return err == nil && first <= index && index <= last
}

func anyMatches(patterns []string, param string, tied bool) bool {
	return slices.ContainsFunc(patterns, func(source string) bool { return parsePattern(source).matches(param, tied) })
}

// checkSyntax rejects regular expressions and globs, which other trainers use.
func checkSyntax(key, source string) error {
	for part := range strings.SplitSeq(source, ".") {
		if !component.MatchString(part) {
			example := "layers.0-13.mlp"
			if words := identifier.FindAllString(source, -1); len(words) > 0 && !strings.ContainsAny(source, "[(|, ") {
				example = strings.Join(words, ".")
			}
			return fmt.Errorf("%s: %q is not a pattern, and regular expressions are not supported; "+
				"use whole components of a name, * for any one, and ranges of numbers, such as %s", key, source, example)
		}
	}
	return nil
}

// checkMatches rejects a pattern that selects none of params, or whose range ends beyond the last block.
func checkMatches(key, source string, params []model.Param, tied bool) error {
	selects := func(p pattern) bool {
		return slices.ContainsFunc(params, func(x model.Param) bool { return p.matches(x.Name, tied) })
	}
	p := parsePattern(source)
	for i := 1; i < len(p); i++ {
		last, err := strconv.Atoi(p[i][strings.IndexByte(p[i], '-')+1:])
		if err != nil || p[i-1] != "layers" && p[i-1] != "blocks" {
			continue
		}
		count := 0
		for selects(append(slices.Clone(p[:i]), strconv.Itoa(count))) {
			count++
		}
		if count > 0 && last >= count {
			return fmt.Errorf("%s: %q goes beyond the model, which has %s.0-%d", key, source, strings.Join(p[:i], "."), count-1)
		}
	}
	if selects(p) {
		return nil
	}
	return fmt.Errorf("%s: %q matches no parameter of the model; the nearest name is %s", key, source, nearestName(p, params))
}

// nearestName returns the pattern with the least edit distance to p that matches a parameter. It keeps p's
// ranges and wildcards where they match.
func nearestName(p pattern, params []model.Param) (nearest string) {
	source := strings.Join(p, ".")
	least := len(source) + 64
	for _, param := range append(slices.Clip(params), model.Param{Name: headName}) {
		parts := strings.Split(param.Name, ".")
		for from := range parts {
			to := min(from+len(p), len(parts))
			window := slices.Clone(parts[from:to])
			for i := range window {
				if componentMatches(p[i], window[i]) {
					window[i] = p[i]
				}
			}
			distance := text.EditDistance(source, strings.Join(window, "."), least)
			if distance >= least {
				continue
			}
			if i := slices.Index(parts[:from], visual); i >= 0 {
				window = slices.Concat(parts[i:from], window)
			}
			least, nearest = distance, strings.Join(window, ".")
		}
	}
	return nearest
}
