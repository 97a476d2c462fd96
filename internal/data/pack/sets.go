// Package pack stores tokenized documents in a token file, and packs them into sequences. [Write] makes a
// [File], and [Sets.Divide] a [Dataset] of each split, from which a [Sampler] selects the packs of a training step.
//
// Plain text is concatenated and cut at the sequence length (cuts.go), unless Options.WholeRows packs it
// like examples. Examples, meaning chats and prompt/completion pairs, are packed whole and carry a loss mask.
// With Options.SharePrefixes they are grouped by long prefixes (prefixgroups.go), planned once (treeplan.go)
// and read as prefix trees (trees.go). A chat may be a tree itself (forks.go). Comments that name Settings mean those of package data.
package pack

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"math/bits"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/bitset"
	"github.com/gofsdp/gofsdp/internal/base/rowcount"
)

// Encoder is what this package needs of a tokenizer. It must be safe for
// concurrent use.
type Encoder interface {
	// Encode appends the token ids of text to dst.
	Encode(dst []int32, text string) []int32
	// TokenBytes returns the bytes that id decodes to.
	TokenBytes(id int32) []byte
	// VocabSize is one more than the greatest id.
	VocabSize() int
	Special(id int32) bool
}

// Sets are the two splits of a token file.
type Sets struct {
	File    *File
	Train   *Dataset
	HeldOut *Dataset // has no packs if there is no validation set
}

// Options say how a token file is packed.
type Options struct {
	Length                              int // of a sequence
	Seed                                uint64
	WholeRows, SharePrefixes, Recurrent bool
	HeldOut, Excluded                   bitset.Set // of the stored documents
	Rules                               []Rules    // for each source, and then for the other documents
	Replay                              []ReplayPrompt
	ReplayShare                         float64
	Encoder                             Encoder
	FindImage                           func(id int32) (Image, bool)
}

// Empty returns two datasets without packs.
func Empty(endOfText int32, length int) Sets {
	file := &File{EndOfText: uint32(endOfText)}
	return Sets{file, &Dataset{file: file, length: length}, &Dataset{file: file, length: length}}
}

// Divide creates the two datasets of a File that was just opened. The fingerprint covers all that their packs depend on.
func (s *Sets) Divide(o *Options) (fingerprint string, omitted Omissions, err error) {
	file := s.File
	file.encoder, file.findImage = o.Encoder, o.FindImage
	if o.WholeRows && !file.Examples { // the stored file does not change, so both packings share one cache entry
		file.Examples, file.wholeText = true, true
	}
	if (len(o.Rules) > 1 || file.forked || file.wholeText) && file.Examples && !file.Pairs {
		if err := file.cutLong(o.Length); err != nil {
			return "", omitted, err
		}
	}
	if file.mixture, err = newMixture(o.Rules, file); err != nil {
		return "", omitted, err
	}
	h := sha256.New()
	train, held := file.divide(o, h)
	file.mixture.writeSalt(h)
	switch {
	case file.Examples:
		fmt.Fprint(h, o.Rules[len(o.Rules)-1].DropLong) // also distinguishes whole rows from the same file's stream
		if o.SharePrefixes {
			fmt.Fprint(h, " prefix trees 1") // a change to the grouping or the plan needs a new number
		}
		s.Train, s.HeldOut = newExampleSet(file, train, o, true, &omitted), newExampleSet(file, held, o, false, &omitted)
		if err := omitted.checkLengths(file, o.Length); err != nil {
			return "", omitted, err
		}
		err = s.packWithReplay(o, h)
		s.HeldOut.packExamples(o)
	case len(o.Replay) > 0:
		err = errReplayNeedsExamples
	default:
		if s.Train, err = newDataset(file, file.mixture.withCopies(train), o.Length, o.Seed, true); err == nil {
			s.HeldOut, err = newDataset(file, held, o.Length, o.Seed, false)
		}
	}
	return fmt.Sprintf("%x", h.Sum(nil)), omitted, err
}

// divide returns the documents of the two splits, and begins the fingerprint with them.
func (t *File) divide(o *Options, fingerprint io.Writer) (train, held []int32) {
	count := 0
	for _, b := range o.HeldOut {
		count += bits.OnesCount8(b)
	}
	fingerprint.Write(t.Key[:])
	for _, n := range []uint64{o.Seed, uint64(o.Length), uint64(count)} {
		fingerprint.Write(binary.LittleEndian.AppendUint64(nil, n))
	}
	train, held = make([]int32, 0, max(int(t.Documents)-count, 0)), make([]int32, 0, count)
	var scratch [4]byte
	for doc := range int32(t.Documents) {
		if o.Excluded.Has(int(t.stored(doc))) {
			fmt.Fprintf(fingerprint, " without %d", doc)
		} else if o.HeldOut.Has(int(t.stored(doc))) {
			held = append(held, doc)
			fingerprint.Write(binary.LittleEndian.AppendUint32(scratch[:0], uint32(doc)))
		} else {
			train = append(train, doc)
		}
	}
	return train, held
}

// CountRows adds to counts what packing has made of the stored documents that are not excluded.
func (s *Sets) CountRows(counts *rowcount.Counts, excluded bitset.Set) {
	used := slices.Clone(excluded)
	count := func(set *Dataset) (n int) {
		for _, doc := range set.ownDocs() {
			if used.Add(int(s.File.stored(doc))) {
				n++
			}
		}
		return n
	}
	counts.HeldOut = count(s.HeldOut)
	if s.Train != nil {
		counts.Trained = count(s.Train)
	}
	for doc := range int32(s.File.Documents) {
		if !used.Add(int(s.File.stored(doc))) {
			continue
		}
		switch e := s.File.Entry(doc); {
		case e.Tokens == 1 && s.File.mixture.rulesOf(doc).SkipBad:
			counts.LeaveOut(rowcount.Bad, 1)
		case e.First == 0:
			counts.LeaveOut(rowcount.NoTarget, 1)
		default:
			counts.LeaveOut(rowcount.TooLong, 1)
		}
	}
}

// Reached counts the rows in the first n packs. all is the number of rows of d.
func (d *Dataset) Reached(n, all int) (rows int) {
	if d.file.Examples && n >= d.packs {
		return all
	}
	var seen bitset.Set
	visit := func(doc int32, _, _ int) {
		if d.file.replayed(doc) == nil && seen.Add(int(d.file.stored(doc))) {
			rows++
		}
	}
	for i := 0; i < n && rows < all; i++ {
		e := d.epoch(i / d.packs)
		d.packer.(documentPacker).documents(e, e.pack(i%d.packs), visit)
	}
	return rows
}
