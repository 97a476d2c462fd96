package roles

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/model"
)

// maxListed bounds the names in a line of Describe.
const maxListed = 8

// Describe returns a line for each role that o uses, with its size and its parts, such as
// "trained: 1200 parameters (layers.26-27, lm_head)". Adapted weights count as frozen.
func Describe(o *fsdp.Options) (lines []string) {
	all := allParams(o)
	add := func(label string, size int64, has func(string) bool, among []model.Param) {
		if size == 0 {
			return
		}
		names := outline(among, has)
		if len(names) > maxListed {
			names = append(names[:maxListed], fmt.Sprintf("and %d more", len(names)-maxListed))
		}
		lines = append(lines, fmt.Sprintf("%s: %d parameters (%s)", label, size, strings.Join(names, ", ")))
	}
	trainedSize, frozenSize := Sizes(o)
	add("trained", trainedSize, o.Trains, all)
	if o.Adapter != nil {
		var weights []model.Param
		for _, m := range o.Adapter.Modules {
			weights = append(weights, model.Param{Name: m.Weight()})
		}
		add("adapters", peft.TrainableParams(o.Adapter, o.Model), func(string) bool { return true }, weights)
	}
	add("frozen", frozenSize, func(name string) bool { return !o.Trains(name) }, all)
	return lines
}

// Sizes counts the model's own trained and frozen parameters. They include the vision encoder's if o has images.
func Sizes(o *fsdp.Options) (trainedSize, frozenSize int64) {
	for _, p := range allParams(o) {
		if o.Trains(p.Name) {
			trainedSize += int64(p.Len())
		} else {
			frozenSize += int64(p.Len())
		}
	}
	return trainedSize, frozenSize
}

// topModule matches the block or other top-level module of a parameter's short name, and the block's index.
var topModule = lazyregexp.New(`^((?:visual\.)?\w+)(?:\.(\d+))?`)

// outline names the top-level modules in which has holds for a parameter. It joins consecutive blocks in a range.
func outline(params []model.Param, has func(string) bool) (names []string) {
	var modules []string
	incomplete := map[string]bool{}
	for _, p := range params {
		module := topModule.FindString(shortName(p.Name))
		if has(p.Name) {
			modules = append(modules, module)
		} else {
			incomplete[module] = true
		}
	}
	for modules = slices.Compact(modules); len(modules) > 0; {
		name := modules[0]
		match := topModule.FindStringSubmatch(name)
		first, _ := strconv.Atoi(match[2]) // a module without an index has no successor
		n := 1
		for n < len(modules) && modules[n] == fmt.Sprint(match[1], ".", first+n) && incomplete[modules[n]] == incomplete[name] {
			n++
		}
		if incomplete[name] {
			name = "parts of " + name
		}
		if n > 1 {
			name += fmt.Sprint("-", first+n-1)
		}
		names = append(names, name)
		modules = modules[n:]
	}
	return names
}
