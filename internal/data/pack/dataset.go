package pack

import (
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/gofsdp/gofsdp/internal/base/rowtree"
	"github.com/gofsdp/gofsdp/internal/data/splitmix"
)

// Masked is the target of a position that predicts nothing.
const Masked = -1

// Pack is one sequence of S positions. Its slices have length S and belong to
// the caller; they may be parts of a micro-batch.
type Pack struct {
	IDs     []int32 // token ids
	Targets []int32 // the id that follows in the same document, or Masked
	Start   []int32 // where in this pack the position's document begins; 0 when it began before
	Pos     []int32 // position id: index − Start, or the depth in a prefix tree

	// End is the exclusive end of each position's subtree: position q attends to k if
	// Start[q] ≤ k ≤ q < End[k]. It may be nil unless the dataset shares prefixes.
	End []int32
}

// NewPack returns a pack of length positions, without End.
func NewPack(length int) Pack {
	all := make([]int32, 4*length)
	part := func(i int) []int32 { return all[i*length : (i+1)*length : (i+1)*length] }
	return Pack{IDs: part(0), Targets: part(1), Start: part(2), Pos: part(3)}
}

// Pad fills the positions from at on: each holds id, is masked and is a document
// of its own. A whole pack so filled adds nothing to loss and gradient.
func (p Pack) Pad(at int, id int32) {
	for i := at; i < len(p.IDs); i++ {
		p.IDs[i], p.Targets[i], p.Start[i], p.Pos[i] = id, Masked, int32(i), 0
		if p.End != nil {
			p.End[i] = int32(i + 1)
		}
	}
}

// setDocument derives targets and positions for the n ids that start at index at.
func (p Pack) setDocument(at, n int) {
	copy(p.Targets[at:], p.IDs[at+1:at+n])
	p.Targets[at+n-1] = Masked
	for i := range n {
		p.Start[at+i], p.Pos[at+i] = int32(at), int32(i)
	}
}

// Dataset is one split of a corpus as packs. It is safe for concurrent use.
//
// A training set shuffles its documents and packs in every epoch, and leaves
// out plain text that does not fill the last pack. A held-out set has a fixed
// order and contains every target exactly once; it may be empty.
type Dataset struct {
	file    *File
	packer  packer
	docs    []int32 // of file, ascending; a source with a repeat has copies
	length  int
	seed    uint64
	order   uint64 // see Reorder
	shuffle bool
	tokens  int64
	saved   int64 // of tokens, by prefix trees
	packs   int
	bounds  []int32 // pack k has bounds[k+1]-bounds[k] examples; nil for plain text

	laterPieces int // of split trees, among docs
	replays     int // the last of docs; see addReplay

	mu     sync.Mutex
	recent []*epoch // most recently used first
}

// packer is a way to fill packs. Pack numbers are those before shuffling.
type packer interface {
	order(number int) *epoch
	valid(e *epoch, pack int) int
	read(e *epoch, pack int, dst Pack) (filled int)
}

// recentEpochs is the number of cached epoch orders: a step may cross into the
// next epoch while another reader is still in the previous one.
const recentEpochs = 3

// epoch is the order of one epoch.
type epoch struct {
	number int
	docs   []int32 // in packing order
	marks  []int64 // stream position of every markEvery-th document of plain text
	packs  []int32 // permutation of the packs; nil keeps their order
}

func (e *epoch) pack(i int) int {
	if e.packs == nil {
		return i
	}
	return int(e.packs[i])
}

// newDataset packs the given plain-text documents of file.
func newDataset(file *File, docs []int32, length int, seed uint64, shuffle bool) (*Dataset, error) {
	d := &Dataset{file: file, docs: docs, length: length, seed: seed, shuffle: shuffle}
	for _, doc := range docs {
		d.tokens += file.Length(doc)
	}
	packs := d.tokens / int64(length)
	if !shuffle || packs == 0 {
		packs = (d.tokens + int64(length) - 1) / int64(length)
	}
	if packs > 1<<31-1 {
		return nil, fmt.Errorf("data.sequence_length: %d sequences of %d tokens exceed the limit of 2^31-1; raise data.sequence_length", packs, length)
	}
	d.packer, d.packs = streamPacker{d}, int(packs)
	return d, nil
}

// NewPack returns a pack that Read can fill, whether or not the dataset shares prefixes.
func (d *Dataset) NewPack() Pack {
	p := NewPack(d.length)
	p.End = make([]int32, d.length)
	return p
}

// Entries yields the documents of the file that the dataset has, in ascending order.
func (d *Dataset) Entries() iter.Seq2[int32, Entry] { return d.file.entries(d.ownDocs()) }

// Documents is the number of documents, with the copies of a repeated source and those that are Replayed.
func (d *Dataset) Documents() int { return len(d.docs) - d.laterPieces }

// Tokens is the number of tokens of all documents, end-of-texts included.
func (d *Dataset) Tokens() int64 { return d.tokens }

// Length is the number of positions of a pack.
func (d *Dataset) Length() int { return d.length }

// Packs is the number of packs of an epoch, which is the same for all epochs.
func (d *Dataset) Packs() int { return d.packs }

// EndOfText is the id that ends each document; it serves to Pad, too.
func (d *Dataset) EndOfText() int32 { return int32(d.file.EndOfText) }

// TargetBytes is the number of bytes of text that all targets of a held-out set
// decode to; the tokens that Decode skips count none. The loss summed over all targets,
// divided by this and by ln 2, is bits per byte. The bytes of each document's
// first token are not among them, as nothing predicts it.
func (d *Dataset) TargetBytes() (n int64) {
	for doc, e := range d.file.entries(d.docs) {
		if d.file.Examples {
			d.Decode(doc, func(text []byte, target bool) {
				if target {
					n += int64(len(text))
				}
			})
		} else {
			n += e.Bytes - e.First
		}
	}
	return n
}

// window returns the range of a document's tokens that is used. Of a preference pair, the
// range is the prompt and the chosen answer.
func (d *Dataset) window(doc int32) (from, to int64) {
	if d.file.Pairs {
		chosen := d.shapeOf(d.file.Entry(doc)).leaves[0]
		return 0, chosen.from + chosen.rows + 1
	}
	if p := d.file.piece(doc); p.to > 0 {
		return int64(p.from), int64(p.to)
	}
	n, limit := d.file.Length(doc), int64(d.length)
	if !d.file.Examples || n <= limit {
		return 0, n
	}
	return truncate(n, d.file.Entry(doc).First, limit)
}

// truncate selects limit of a long example's n tokens. It loses its end. If that would leave no
// target, it loses the start of its prompt first, until the answer fits or has half of the sequence.
func truncate(n, firstTarget, limit int64) (from, to int64) {
	if firstTarget >= limit {
		from = min(n-limit, firstTarget-limit/2)
	}
	return from, from + limit
}

// Decode passes the text of each used token to visit, except for the end-of-text token that closes
// a text, and the special tokens of examples, such as the one that ends a message.
func (d *Dataset) Decode(doc int32, visit func(text []byte, target bool)) {
	from, to := d.window(doc)
	for i := from; i < to; i++ {
		token := d.file.Token(doc, i)
		id := token &^ NoLoss
		isText := id != d.EndOfText() && !d.file.encoder.Special(id)
		if d.file.OnlyText() {
			isText = id != d.EndOfText() || i < to-1 || d.file.continues(doc)
		}
		if isText {
			visit(d.file.encoder.TokenBytes(id), i > from && token&NoLoss == 0)
		}
		if (i+1)%(residentBytes/4) == 0 {
			d.file.Release()
		}
	}
}

// Valid is the number of targets of a pack that are not masked.
func (d *Dataset) Valid(epoch, pack int) int {
	e := d.epoch(epoch)
	return d.packer.valid(e, e.pack(pack))
}

// Read fills dst with a pack. It allocates only when a new epoch begins.
func (d *Dataset) Read(epoch, pack int, dst Pack) {
	if len(dst.IDs) != d.length || len(dst.Targets) != d.length || len(dst.Start) != d.length || len(dst.Pos) != d.length {
		panic(fmt.Sprintf("data: a pack of %d, %d, %d, %d positions was given to a data set of %d",
			len(dst.IDs), len(dst.Targets), len(dst.Start), len(dst.Pos), d.length))
	}
	if len(dst.End) != d.length && (dst.End != nil || d.SharesPrefixes()) {
		panic(fmt.Sprintf("data: Pack.End has %d positions, but the data set needs %d", len(dst.End), d.length))
	}
	e := d.epoch(epoch)
	d.finishPack(dst, d.packer.read(e, e.pack(pack), dst))
}

// finishPack pads dst after its filled positions, and sets End.
func (d *Dataset) finishPack(dst Pack, filled int) {
	dst.Pad(filled, d.EndOfText())
	if dst.End != nil {
		rowtree.SetEnds(dst.End, dst.Pos[:filled])
	}
}

// epoch returns the order of an epoch, computing it unless it is cached.
func (d *Dataset) epoch(number int) *epoch {
	if !d.shuffle {
		number = 0
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	i := slices.IndexFunc(d.recent, func(e *epoch) bool { return e.number == number })
	if i < 0 {
		if len(d.recent) < recentEpochs {
			d.recent = append(d.recent, nil)
		}
		i = len(d.recent) - 1
		d.recent[i] = d.packer.order(number)
	}
	e := d.recent[i]
	copy(d.recent[1:i+1], d.recent[:i])
	d.recent[0] = e
	return e
}

// Reorder gives the epochs other orders, unless seed is 0. The packs keep their number and their sizes.
// It must precede any reading.
func (d *Dataset) Reorder(seed uint64) { d.order, d.recent = seed, nil }

func (d *Dataset) orderSeed() uint64 { return splitmix.Vary(d.seed, d.order) }

func (d *Dataset) shuffledDocs(seed uint64, epoch int) []int32 {
	return splitmix.Shuffled(slices.Clone(d.docs), seed, splitmix.Documents, uint64(epoch))
}

func (d *Dataset) shuffledPacks(epoch int) []int32 {
	return splitmix.Shuffled(splitmix.Identity(d.packs), d.orderSeed(), splitmix.Packs, uint64(epoch))
}
