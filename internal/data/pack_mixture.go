package data

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sort"
	"strings"
	"text/tabwriter"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// mixture divides a token file's documents into ranges that are packed by the same rules: one for
// each source, and a last one for the rest, which is data.path or data.validation.
type mixture []packingRules

type packingRules struct {
	end                           int32 // of the range
	copies                        int   // of each training document in an epoch
	skipBad, dropLong, refuseLong bool
}

// newMixture takes the number of stored documents up to the end of each source.
func newMixture(s Settings, file *tokenFile, ends []int) (m mixture, err error) {
	if len(ends) != len(s.Sources) {
		return nil, fmt.Errorf("it has %d sources, not %d", len(ends), len(s.Sources))
	}
	add := func(end, copies int, s Settings) {
		m = append(m, packingRules{int32(end), copies, s.BadRows == skipBadRows, s.LongRows == dropLongRows, s.LongRows == refuseLongRows})
	}
	from, total := 0, 0
	for i, stored := range ends {
		end := sort.Search(int(file.documents), func(doc int) bool { return int(file.stored(int32(doc))) >= stored })
		add(end, max(s.Sources[i].Repeat, 1), s.OfSource(i))
		from, total = end, total+(end-from)*m[i].copies
		if total > math.MaxInt32 {
			return nil, fmt.Errorf("%s.repeat: the copies are more than 2^31-1 documents; lower it", sourceKey(i))
		}
	}
	add(int(file.documents), 1, s)
	return m, nil
}

func (m mixture) rangeOf(doc int32) int {
	return sort.Search(len(m)-1, func(i int) bool { return doc < m[i].end })
}

// part returns those of the ascending docs that are in range i.
func (m mixture) part(docs []int32, i int) []int32 {
	to, _ := slices.BinarySearch(docs, m[i].end)
	from := 0
	if i > 0 {
		from, _ = slices.BinarySearch(docs, m[i-1].end)
	}
	return docs[from:to]
}

// withCopies returns the ascending docs with each as often as an epoch has it.
func (m mixture) withCopies(docs []int32) []int32 {
	total := 0
	for i, rules := range m {
		total += len(m.part(docs, i)) * rules.copies
	}
	if total == len(docs) {
		return docs
	}
	all := make([]int32, 0, total)
	for _, doc := range docs {
		for range m[m.rangeOf(doc)].copies {
			all = append(all, doc)
		}
	}
	return all
}

// writeSalt adds the sources to a fingerprint, unless they are packed as one data.path would be.
func (m mixture) writeSalt(w io.Writer) {
	last := m[len(m)-1]
	if slices.ContainsFunc(m, func(r packingRules) bool { return r.copies > 1 || r.dropLong != last.dropLong }) {
		for _, r := range m {
			fmt.Fprintf(w, " source %d %d %v", r.end, r.copies, r.dropLong)
		}
	}
}

// plainMark is the entry.branch of plain text in a token file of examples.
const plainMark = 1

// cutLong presents each plain text or tree that exceeds a sequence as several documents that fit.
// A piece of text ends with the first token of the next, so no target is lost. The file itself stays
// independent of the sequence length.
func (t *tokenFile) cutLong(length int) error {
	step, hasLongTrees := int64(length-1), false
	var tree []treePiece // of the last document
	var released int64
	pieces := func(doc int32) int64 {
		if at := t.starts[doc]*int64(t.width) + int64(doc)*indexEntry; max(at-released, released-at) > residentBytes {
			released = at
			t.release()
		}
		tree = tree[:0]
		switch n := t.length(doc); {
		case n <= int64(length):
		case t.entry(doc).forks > 0:
			tree, hasLongTrees = t.branches(doc).split(tree, int64(length)), true
			return int64(len(tree))
		case t.entry(doc).branch == plainMark:
			return (n - 2 + step) / step
		}
		return 1
	}
	var total int64
	for doc := range int32(t.documents) {
		total += pieces(doc)
	}
	if total == int64(t.documents) && !hasLongTrees {
		return nil
	} else if total > math.MaxInt32 {
		return errors.New("data.sequence_length: the text is cut into more than 2^31-1 pieces; raise it")
	}
	starts, origins := make([]int64, 0, total+1), make([]int32, 0, total)
	if hasLongTrees {
		t.pieces = make([]treePiece, total)
	}
	for doc := range int32(t.documents) {
		for k := range pieces(doc) {
			start := t.starts[doc] + k*step
			if len(tree) > 0 {
				start, t.pieces[len(starts)] = t.starts[doc], tree[k]
			}
			starts, origins = append(starts, start), append(origins, doc)
		}
	}
	t.starts = append(starts, int64(t.tokens))
	t.origins = origins
	t.documents = uint64(total)
	t.release()
	return nil
}

// SourceStats is what one of Settings.Sources contributes. The counts of training include its copies.
type SourceStats struct {
	Name             string
	Documents        int // for training
	HeldOutDocuments int
	TrainedTokens    int64   // that the loss covers in one epoch
	Share            float64 // of those of all sources
}

// Sources describes each of Settings.Sources.
func (d *Data) Sources() []SourceStats { return slices.Clone(d.found().Sources) }

// measureSources counts the trained tokens of each source.
func (d *Data) measureSources(sources []Source) (all []SourceStats) {
	var total int64
	for i, source := range sources {
		docs := d.mixture().part(d.Train.docs, i)
		s := SourceStats{
			Name:             cmp.Or(source.Name, strings.Join(source.Path, ", ")),
			Documents:        d.file.countExamples(docs),
			HeldOutDocuments: d.file.countExamples(d.mixture().part(d.HeldOut.docs, i)),
		}
		previous, targets := int32(-1), int64(0)
		for doc, e := range d.file.entries(docs) {
			if !d.file.examples {
				targets = e.tokens - 1
			} else if doc != previous { // a copy follows its original
				previous, targets = doc, int64(d.Train.targets(doc))
			}
			s.TrainedTokens += targets
		}
		all = append(all, s)
		total = total + s.TrainedTokens
	}
	for i := range all {
		all[i].Share = float64(all[i].TrainedTokens) / float64(max(total, 1))
	}
	return all
}

func (d *Data) mixture() mixture { return d.found().mixture }

func (d *Data) writeSources(w io.Writer) {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(table, "\nsource\t%ss\theld out\ttrained tokens\tshare\t\n", d.Train.noun())
	for i, s := range d.Sources() {
		copies := ""
		if n := d.mixture()[i].copies; n > 1 {
			copies = ", " + text.Count(n, "time")
		}
		fmt.Fprintf(table, "%d\t%d\t%d\t%d\t%.1f%%\t  %s%s\n", i, s.Documents, s.HeldOutDocuments, s.TrainedTokens, 100*s.Share, s.Name, copies)
	}
	table.Flush() // w does not fail
}
