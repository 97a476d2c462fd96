package columns

import (
	"fmt"
	"slices"
	"strings"
)

// Names are the roles of a table's columns, each a name or a dotted path. A * in a path stands for each item of a list.
type Names struct {
	Instruction     string // literal text that starts every prompt
	Prompt, Answers []string
	Rejected, Image string
	Preference      string // says whether the answer or Rejected is the better reply
}

// Answer returns the column of an answer that has only one, or "".
func (n Names) Answer() string {
	if len(n.Answers) != 1 {
		return ""
	}
	return n.Answers[0]
}

// Columns returns all paths that n has.
func (n Names) Columns() []string {
	all := slices.Concat(n.Prompt, n.Answers, []string{n.Rejected, n.Preference}, strings.Split(n.Image, ","))
	return slices.DeleteFunc(all, func(path string) bool { return path == "" })
}

// ShapesText reports whether n has anything besides the images.
func (n Names) ShapesText() bool {
	return n.Prompt != nil || n.Answers != nil || n.Instruction+n.Rejected+n.Preference != ""
}

// Each returns the lists whose items are the examples. It is an error if two paths pass through unrelated lists.
func (n Names) Each() (each Each, _ error) {
	var deepest string
	for _, path := range n.Columns() {
		own := eachOf(path)
		common := min(len(own), len(each))
		if !slices.EqualFunc(own[:common], each[:common], slices.Equal) {
			return nil, fmt.Errorf("%.80q and %.80q pass through unrelated lists; keep the * in one of them, and leave it out of the other to read all of its items",
				deepest, path)
		}
		if len(own) > len(each) {
			each, deepest = own, path
		}
	}
	return each, nil
}

// rewrite returns n with other paths.
func (n Names) rewrite(change func(path string) string) Names {
	n.Prompt, n.Answers = slices.Clone(n.Prompt), slices.Clone(n.Answers)
	paths := []*string{&n.Rejected, &n.Preference, &n.Image}
	for _, list := range [][]string{n.Prompt, n.Answers} {
		for i := range list {
			paths = append(paths, &list[i])
		}
	}
	for _, path := range paths {
		if *path != "" {
			*path = change(*path)
		}
	}
	return n
}

// Without returns n without some columns of its prompt.
func (n Names) Without(paths []string) Names {
	n.Prompt = slices.DeleteFunc(slices.Clone(n.Prompt), func(path string) bool { return slices.Contains(paths, path) })
	return n
}
