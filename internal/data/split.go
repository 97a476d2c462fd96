package data

import (
	"context"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/bitset"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/history"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/data/splitmix"
)

// holdOutAll is the threshold of a corpus that is only evaluated.
const holdOutAll = 1

// split decides whether each row of a corpus is trained on, held out or excluded, for a scan and for a prompt file.
// A row draws a number from its key and the seed, so it stays in its split when other rows are added or removed,
// and duplicates stay together.
type split struct {
	corpus      *corpus
	threshold   float64          // rows that draw a lower number are held out
	evaluated   *contentSet      // the validation and task rows that training must not repeat; may be nil
	history     *history.Set     // of the model; rows with its prompts are not held out
	splitsItems bool             // the dataset is one row, so its items do not stay together
	keptDraws   map[float64]bool // are not held out; see keepClasses
	assignment
}

// assignment is the part of a split that each scan computes again.
type assignment struct {
	documents, heldDocs int // heldDocs includes the seen ones, so that a history changes no other row's place
	seen                SeenRows
	held                bitset.Set
	excluded            exclusions
	lowest              float64 // smallest draw of a document that is not empty
	keys                splitKeys

	bytes int64    // of the current document's pieces so far
	text  wordHash // likewise
	// passages are those of the current document's pieces, if it is plain text. trainedPassages counts those of training.
	passages        []uint64
	trainedPassages int
	// opening is the hash of the first words of the current text file. previous has both hashes of the document before it.
	opening  uint64
	previous struct{ opening, words uint64 }
}

// placed is the last piece of a document, with its place in the split.
type placed struct {
	*document
	index          int      // among the documents of the corpus
	bytes          int64    // of all pieces
	words          uint64   // hash of all pieces of plain text
	opening        uint64   // hash of the first words of a text file
	passages       []uint64 // of a text file or an evaluated text; trained rows have none, since a template may fill most of each
	prompt         promptID
	draw           float64
	held, excluded bool
}

func (d placed) isTrained() bool { return !d.held && !d.excluded }

func (s *split) holdsOutAll() bool { return s.threshold == holdOutAll }

// isDrawn reports whether the draws divide the rows.
func (s *split) isDrawn() bool { return s.threshold > 0 && !s.holdsOutAll() }

func (s *split) draw(splitKey uint64) float64 {
	return splitmix.Unit(uint64(s.corpus.settings.Seed), splitmix.Holdout, splitKey)
}

// trainsOn reports whether the last scan gave a document to training.
func (s *split) trainsOn(index int) bool { return !s.held.Has(index) && !s.excluded.rows.Has(index) }

// canLeak reports whether there are both training rows and rows that are evaluated.
func (s *split) canLeak() bool {
	holdsOut := s.threshold > 0 || slices.ContainsFunc(s.corpus.files, func(f file) bool { return f.validation || f.tailAt > 0 })
	return !s.holdsOutAll() && (holdsOut || s.corpus.task.rows != nil)
}

// start precedes each scan. first has at least the first openingSample documents.
func (s *split) start(first documents) {
	s.assignment = assignment{lowest: 1, keys: s.findKeys(first)}
	for _, source := range s.corpus.sources {
		source.scanned = sourceCounts{}
	}
}

// add takes each piece of a document in order, and places the document at its last.
func (s *split) add(piece *document) placed {
	s.bytes += piece.Size()
	d := placed{document: piece, index: s.documents, bytes: s.bytes, words: piece.hashedWords}
	if d.Kind == rowdecode.PlainText && d.words == 0 {
		s.text.write(d.Text)
		d.words = s.text.with("").sum
	}
	if d.Kind == rowdecode.PlainText && (d.isTextFile && s.trainedPassages < history.MaxPassages || d.file.validation || s.holdsOutAll()) {
		s.passages = history.AppendPassages(s.passages, d.Text)
	}
	if d.isTextFile && !d.continued {
		s.opening = hashOpening(d.Text)
	}
	if d.more {
		return d
	}
	d.opening, s.opening = s.opening, 0
	d.passages, s.passages = s.passages, nil
	head := s.previous
	s.previous.opening, s.previous.words = d.opening, d.words
	s.documents++
	s.bytes, s.text = 0, wordHash{}
	d.prompt = s.keys.prompts.identify(piece)
	draw, source := s.draw(s.keys.next(piece, d.prompt)), d.file.source
	if s.keptDraws[draw] {
		draw = 1
	}
	d.draw = draw
	if !d.file.validation {
		flaws := d.flaws
		flaws.otherSplit = flaws.otherSplit && s.corpus.decoderOf(source).mixesSplits
		d.excluded = s.exclude(d.index, piece.where, flaws, d.contents)
	}
	if d.bytes > 0 && !d.excluded {
		s.lowest = min(s.lowest, draw)
	}
	d.held = !d.excluded && (draw < s.threshold && (source == nil || !source.keepsRows) || d.tail || d.file.validation)
	if source != nil {
		source.scanned.add(d)
	}
	if !d.held {
		s.trainedPassages += len(d.passages)
		return d
	}
	s.heldDocs++
	_, scored := d.historyContents()
	if d.tail && !s.history.Has(content{words: head.words}.key(0)) { // an earlier stage may have cut the file elsewhere, or not at all
		scored = append(scored, content{words: head.opening})
	}
	known := s.history
	if !s.corpus.settings.hasStoredSplit() && known.HasMost(d.passages) { // the key of the whole text then identifies it on resume
		known = new(history.Set)
		known.Add(content{words: d.words}.key(0))
	}
	if s.seen.check(known, scored, piece.where) && !s.keepsSeen() {
		d.held, d.excluded = false, true
		s.excluded.rows.Add(d.index)
	} else {
		s.held.Add(d.index)
	}
	return d
}

// maxExcessHoldout is the share of the bytes that the draws may hold out beyond data.holdout, if a text file can be cut instead.
const maxExcessHoldout = 0.25

// drewLargeFiles reports whether the draws hold out far too much, as one book of a few is. The caller then holds out a tail.
func (s *split) drewLargeFiles(files []file, held, all int64) bool {
	var textBytes, largest int64
	for _, f := range files {
		textBytes += f.textBytes
		largest = max(largest, f.textBytes)
	}
	tailSuffices := 2*textBytes >= all && s.threshold*float64(all) <= float64(largest/2)
	if held == all || !tailSuffices || float64(held) <= (s.threshold+maxExcessHoldout)*float64(all) {
		return false
	}
	s.corpus.Correct("the end of a text file is held out in place of a large part of the text")
	return true
}

// choose scans the corpus. If the draws leave one split empty or hold out far too much, as happens with
// few documents, it holds out the end of the largest text file or else one row.
func (s *split) choose(ctx context.Context, of digestOf) error {
	c := s.corpus
	bothSplits := func() bool { return 0 < s.heldDocs && s.heldDocs < s.documents-s.excluded.total() }
	if err := s.scanAndExclude(ctx, of); err != nil || !s.isDrawn() || s.excluded.leavesNothing() {
		return err
	}
	if n := s.keys.laterItems; s.byPrompt() && n > 0 && n == s.documents-1 {
		s.splitsItems = true
		c.Correct("data.holdout_by: prompt splits the items of a dataset's only row")
		return s.choose(ctx, of)
	}
	if err := s.keepClasses(ctx, of); err != nil {
		return err
	}
	if err := s.divideSources(ctx, of); err != nil {
		return err
	}
	if n := c.scanned.Stats; bothSplits() && (c.sources != nil || !s.drewLargeFiles(c.files, n.HeldOutBytes, n.TextBytes)) {
		return nil
	}
	if f := holdOutTail(c.files, s.threshold*float64(c.scanned.Stats.TextBytes)); f != nil {
		s.threshold = 0
		if err := c.scan(ctx, of); err != nil {
			return err
		}
		s.logTail(c.scanned.Stats.HeldOutBytes, f)
		return nil
	}
	for _, source := range c.sources {
		source.keepsRows = false
	}
	s.threshold = math.Nextafter(s.lowest, 1)
	if err := c.scan(ctx, of); err != nil {
		return err
	}
	if bothSplits() {
		c.log("data: "+text.HoldingOut+" %d of %d rows", s.heldDocs, s.documents)
		return nil
	}
	if s.byPrompt() && c.scanned.Examples {
		c.log("warning: there is only one distinct prompt, " + text.NoHoldout + "; set data.holdout_by to row")
	} else {
		c.log("warning: there is only one distinct row, " + text.NoHoldout)
	}
	s.threshold = 0
	return c.scan(ctx, of)
}

// keepClasses scans again if the draws hold out a class, as they do if its rows are copies. That class is then trained.
func (s *split) keepClasses(ctx context.Context, of digestOf) error {
	c := s.corpus
	if len(c.scanned.classDraws) == 0 || c.settings.hasStoredSplit() {
		return nil
	}
	s.keptDraws = c.scanned.classDraws
	c.Correct("a class whose rows are copies is not held out")
	return s.scanAndExclude(ctx, of)
}

// divideSources scans again if the draws put all of a source into one split, or hold out far too much.
// Of such a source the end of its largest text file is held out, or else nothing.
func (s *split) divideSources(ctx context.Context, of digestOf) error {
	changed, tails := false, map[*sourceReader]*file{}
	for _, source := range s.corpus.sources {
		n := source.scanned
		if 0 < n.held && n.held < n.documents && !s.drewLargeFiles(source.files, n.heldBytes, n.bytes) {
			continue
		}
		if tails[source] = holdOutTail(source.files, s.threshold*float64(n.bytes)); tails[source] != nil || n.held > 0 {
			changed, source.keepsRows = true, true
		}
	}
	if !changed {
		return nil
	}
	err := s.corpus.scan(ctx, of)
	for _, source := range s.corpus.sources {
		if f := tails[source]; f != nil && err == nil {
			s.logTail(source.scanned.heldBytes, f)
		}
	}
	return err
}

// minTail is the least that is held out of a text file, up to half of it.
const minTail = 64

// holdOutTail marks about so many bytes at the end of the largest text file as held out, and returns
// that file. It returns nil if there is none.
func holdOutTail(files []file, bytes float64) *file {
	largest := &files[0]
	for i := range files {
		if files[i].textBytes > largest.textBytes {
			largest = &files[i]
		}
	}
	size := largest.textBytes
	if size <= 1 {
		return nil
	}
	largest.tailAt, largest.checksum = size-min(max(int64(bytes), minTail), size/2), 0
	return largest
}

func (s *split) logTail(bytes int64, f *file) {
	s.corpus.log("data: "+text.HoldingOut+" the last %s of %s", text.Bytes(bytes), f.name)
}

// holdsOutPrompt is the rule of add for a row of a prompt file.
func (s *split) holdsOutPrompt(row promptRow) bool {
	return row.file.Validation || row.draw < s.threshold
}

// choosePrompts is choose for the rows of a prompt file. It corrects the draws that depend on other
// rows, and holds out one prompt if they leave a split empty.
func (s *split) choosePrompts(all []promptRow) {
	counts := map[uint64]int{}
	for _, row := range all {
		counts[row.images]++
	}
	common := imageref.Common(counts, len(all)) // only a stored split has the images apart
	lowest, highest := 1.0, 0.0
	for i := range all {
		row := &all[i]
		if common != 0 && row.images == common && s.threshold > 0 {
			row.draw = s.draw(row.split)
			s.corpus.Correct(commonImageCorrection)
		}
		if i > 0 && rows.AreSiblings(row.Where, all[i-1].Where) { // the items of a row follow its first
			row.draw = all[i-1].draw
		}
		lowest, highest = min(lowest, row.draw), max(highest, row.draw)
	}
	switch {
	case s.threshold == 0 || lowest < s.threshold && s.threshold <= highest:
	case lowest == highest:
		s.corpus.log("warning: there is only one distinct prompt, " + text.NoHoldout)
		s.threshold = 0
	default:
		s.threshold = math.Nextafter(lowest, 1)
	}
}
