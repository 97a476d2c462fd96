package pack

import (
	"bytes"
	"math/bits"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/bitset"
	"github.com/gofsdp/gofsdp/internal/data/splitmix"
)

// prefixGroup is a set of examples that start with the same tokens. Groups nest, as
// with questions about one document under one system prompt.
type prefixGroup struct {
	parent int32
	depth  int32 // length of the prefix, including the parent's
}

// grouping assigns each example of a dataset, by its index in docs, to its innermost group.
type grouping struct {
	groups []prefixGroup // in depth-first order; the first is the root, with no prefix
	group  []int32       // by example
	rows   []int32       // by example: its positions, including the prefix
}

// A group's examples are packed together, so every group makes the batches less
// random. These limits keep the groups that save much work, and reject those that
// would sort examples by how their content begins.
const (
	// longPrefix is the fewest tokens that a group adds to its parent's prefix, unless
	// they include the end of a message, as a system prompt does.
	longPrefix = 48
	// A group saves at least 1/minSaving of its examples' remaining tokens.
	minSaving = 8
	// maxReplies is the largest group that shares a whole prompt. Larger ones are
	// usually copies of one row.
	maxReplies = 16
)

// groupFinder splits the examples top-down. It handles sets of keys, each an
// example's index in the low bits and a hash of its next tokens in the others.
type groupFinder struct {
	grouping
	set       *Dataset
	special   bitset.Set
	shareable []int32 // by example: its positions before the first one with a target or a sibling
	indexMask uint64

	lastRead, mapped int64 // a byte offset in the token file; bytes mapped since the last release
}

// specialTokens returns the ids of e's special tokens, as a set that is quick to test.
func specialTokens(e Encoder) (special bitset.Set) {
	for id := range e.VocabSize() {
		if e.Special(int32(id)) {
			special.Add(id)
		}
	}
	return special
}

// findGroups groups the examples of d, in at most maxNesting levels below the root.
// special identifies the tokens that end messages.
func findGroups(d *Dataset, maxNesting int, special bitset.Set) grouping {
	n := len(d.docs)
	f := groupFinder{
		groups: []prefixGroup{{parent: -1}}, group: make([]int32, n), rows: make([]int32, 0, n),
		set: d, special: special, shareable: make([]int32, 0, n), indexMask: 1<<bits.Len(uint(n)) - 1,
	}
	keys := make([]uint64, 0, n)
	for doc, e := range d.file.entries(d.docs) {
		from, to := d.neededRows(doc)
		if from == 0 { // the others have lost their start
			keys = append(keys, uint64(len(f.rows)))
		}
		f.rows = append(f.rows, d.file.piece(doc).history+int32(to-from))
		f.shareable = append(f.shareable, int32(min(e.First-1, d.file.branches(doc).trunk())-from))
	}
	if maxNesting > 0 && len(keys) > 1 {
		f.split(keys, f.commonPrefix(keys, 0), 0, len(keys), maxNesting)
	}
	return f.grouping
}

// split makes a group of keys, whose common prefix has depth tokens, if that pays.
// It then searches them for longer prefixes. The parent group has parentSize examples, and
// may contain that many more levels.
func (f *groupFinder) split(keys []uint64, depth, parent int32, parentSize, levels int) {
	if f.worthSharing(keys, f.groups[parent].depth, depth, parentSize) {
		f.groups = append(f.groups, prefixGroup{parent, depth})
		parent, parentSize = int32(len(f.groups)-1), len(keys)
		for _, k := range keys {
			f.group[k&f.indexMask] = parent
		}
		if levels--; levels == 0 {
			return
		}
	}
	candidates := keys[:0]
	for _, k := range keys {
		if hash, ok := f.hashNext(k, depth); ok {
			candidates = append(candidates, hash&^f.indexMask|k&f.indexMask)
		}
	}
	slices.Sort(candidates)
	for len(candidates) > 0 {
		n := 1
		for n < len(candidates) && (candidates[n]^candidates[0])&^f.indexMask == 0 {
			n++
		}
		subset := candidates[:n]
		if n > 1 {
			if longer := f.commonPrefix(subset, depth); longer > depth { // unless hashes collide
				f.split(subset, longer, parent, parentSize, levels)
			}
		}
		candidates = candidates[n:]
	}
}

// worthSharing decides whether keys become a group that adds the tokens [from, to) to its parent's prefix.
func (f *groupFinder) worthSharing(keys []uint64, from, to int32, parentSize int) bool {
	if docs := f.set.docs; docs[keys[0]&f.indexMask] == docs[keys[len(keys)-1]&f.indexMask] {
		return false // only copies of a repeated row, which belong in different batches
	}
	if to == from || 100*len(keys) >= 99*parentSize { // what nearly all examples share sorts nothing
		return to > from
	}
	rows, wholePrompts := 0, 0
	for _, k := range keys {
		rows += int(f.rows[k&f.indexMask] - from)
		if f.shareable[k&f.indexMask] == to {
			wholePrompts++
		}
	}
	if 2*wholePrompts > len(keys) && (to-from < longPrefix || len(keys) > maxReplies) {
		return false
	}
	return minSaving*(len(keys)-1)*int(to-from) >= rows
}

// hashNext hashes the shortest extension of an example's first depth tokens that a
// group could share: up to a special token, or longPrefix tokens. There may be none.
func (f *groupFinder) hashNext(k uint64, depth int32) (hash uint64, ok bool) {
	end := min(f.shareable[k&f.indexMask], depth+longPrefix)
	if end == depth {
		return 0, false
	}
	doc := f.visit(k, end)
	var buf [longPrefix]int32
	ids := buf[:end-depth]
	f.set.file.Copy(ids, doc, int64(depth))
	for _, id := range ids {
		id &^= NoLoss
		hash = splitmix.Mix(hash + splitmix.Golden + uint64(id))
		if f.special.Has(int(id)) {
			return hash, true
		}
	}
	return hash, end == depth+longPrefix
}

// commonPrefix returns the number of shareable tokens that keys have in common, given
// that they have the first known ones.
func (f *groupFinder) commonPrefix(keys []uint64, known int32) int32 {
	file, depth := f.set.file, f.shareable[keys[0]&f.indexMask]
	first := f.visit(keys[0], depth)
	for _, k := range keys[1:] {
		if depth = min(depth, f.shareable[k&f.indexMask]); depth == known {
			break
		}
		if doc := f.visit(k, depth); !bytes.Equal(file.raw(first, known, depth), file.raw(doc, known, depth)) {
			for depth = known; file.Token(first, int64(depth)) == file.Token(doc, int64(depth)); {
				depth++
			}
		}
	}
	return depth
}

// visit returns the document of a key, of which the caller reads the first tokens. It
// releases the token file's pages often enough to bound the resident set.
func (f *groupFinder) visit(k uint64, tokens int32) int32 {
	const faultAround = 64 << 10 // bytes that Linux maps per page fault
	file, doc := f.set.file, f.set.docs[k&f.indexMask]
	at := file.offset(doc)
	f.mapped += min(max(at-f.lastRead, f.lastRead-at), faultAround+int64(tokens)*int64(file.Width))
	f.lastRead = at
	if f.mapped > residentBytes {
		file.Release()
		f.mapped = 0
	}
	return doc
}
