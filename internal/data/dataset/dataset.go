// Package dataset decides which files of a folder make up a split, by the conventions of
// Hugging Face's datasets library: dataset cards, save_to_disk folders, and names of files
// and directories. It works on listings, so that local folders and Hub repositories share
// the rules. It must not read rows or use the network.
package dataset

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// Use is what the selected files are for. It decides the default split.
type Use int

// The uses. Each is also the kind of the splits that are meant for it.
const (
	Training Use = iota
	Validation
	Testing
	unknownUse
)

// preferences lists the kinds of split that suit each use, best first.
var preferences = [...][]Use{Training: {Training}, Validation: {Validation, Testing}, Testing: {Testing, Validation}}

func (u Use) heldOut() bool { return u == Validation || u == Testing }

// Folder is a listing of a directory tree.
type Folder struct {
	Names []string // of all files: relative, sorted, with slashes
	Read  func(name string) ([]byte, error)
}

func (f Folder) has(name string) bool {
	_, found := slices.BinarySearch(f.Names, name)
	return found
}

// Sub returns the part of f below dir, with names relative to it.
func (f Folder) Sub(dir string) Folder {
	if dir = path.Clean(dir); dir == "." {
		return f
	}
	sub := Folder{Read: func(name string) ([]byte, error) { return f.Read(path.Join(dir, name)) }}
	first, _ := slices.BinarySearch(f.Names, dir+"/")
	for _, name := range f.Names[first:] {
		rest, inside := strings.CutPrefix(name, dir+"/")
		if !inside {
			break
		}
		sub.Names = append(sub.Names, rest)
	}
	return sub
}

func inDir(dir string, names []string) []string {
	joined := make([]string, len(names))
	for i, name := range names {
		joined[i] = path.Join(dir, name)
	}
	return joined
}

// Selection is the part of a folder that is to be read.
type Selection struct {
	Config   string // empty unless there are several
	Split    string // empty if the folder is read whole
	Files    []string
	Others   []string // files of other splits
	Missing  []string // files that the card lists for the split, and the folder lacks
	Warnings []string

	Unassigned   []string // files that their names give to no split, and that are not read
	OtherFormats []string // files of the split that are not read because of their format
	ByChance     bool     // ByName has found a word of a split in a name that marks none

	HeldOut []string // those of a pattern's Files that are named like a validation or test split
}

// AllWarnings returns Warnings, and one about Missing.
func (s Selection) AllWarnings() []string {
	if len(s.Missing) == 0 {
		return s.Warnings
	}
	return append(slices.Clone(s.Warnings), fmt.Sprintf("the card lists %s, which the dataset lacks; the other files are read", List(s.Missing)))
}

// splits maps the name of each split to its files.
type splits map[string][]string

func (s splits) names() []string { return slices.Sorted(maps.Keys(s)) }

func (s splits) ofKind(kind Use) []string {
	return slices.DeleteFunc(s.names(), func(name string) bool { return kindOf(name) != kind })
}

func (s splits) anyHeldOut() bool { return len(s.ofKind(Validation))+len(s.ofKind(Testing)) > 0 }

// defaultFor returns the split that use reads if none is named, or "" if that is ambiguous.
func (s splits) defaultFor(use Use) string {
	for _, kind := range preferences[use] {
		switch names := s.ofKind(kind); {
		case slices.Contains(names, keywords[kind][0]):
			return keywords[kind][0]
		case len(names) == 1:
			return names[0]
		case len(names) > 1:
			return ""
		}
	}
	if len(s) == 1 && !s.anyHeldOut() {
		return s.names()[0]
	}
	return ""
}

// only selects one split.
func (s splits) only(name string) Selection {
	selection := Selection{Split: name, Files: s[name]}
	seen := map[string]bool{}
	for _, other := range slices.Concat([]string{name}, s.names()) {
		for _, file := range s[other] {
			if !seen[file] && other != name {
				selection.Others = append(selection.Others, file)
			}
			seen[file] = true
		}
	}
	return selection
}

// List names a few files or splits for a message.
func List(names []string) string {
	const maxNamed = 8
	if len(names) > maxNamed {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNamed], ", "), len(names)-maxNamed)
	}
	return strings.Join(names, ", ")
}
