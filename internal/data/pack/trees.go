package pack

import (
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/bitset"
	"github.com/gofsdp/gofsdp/internal/base/rowtree"
	"github.com/gofsdp/gofsdp/internal/data/splitmix"
)

// treePacker packs examples as prefix trees, for Settings.SharePrefixes, preference pairs and
// chats that are trees themselves.
//
// A position has one target, so an example shares only the positions before its first
// target. Those after its last target affect no loss, and are left out.
type treePacker struct {
	*Dataset
	plan    treePlan
	grouped bool // examples may share prefixes
}

// maxNesting returns how many shared prefixes an example may have.
func (o *Options) maxNesting(file Header) int {
	switch {
	case !o.SharePrefixes:
		return 0
	case !o.Recurrent:
		return math.MaxInt
	}
	levels := rowtree.MaxDepth
	if file.Pairs { // a pair's two answers branch once more
		levels--
	}
	if file.forked {
		levels -= MaxForkNesting
	}
	return levels
}

// packAsTrees gives d a treePacker. With a maxNesting of 0, each example is a tree of its own.
func (d *Dataset) packAsTrees(maxNesting int, special bitset.Set) {
	g := findGroups(d, maxNesting, special)
	plan := planTrees(d, g)
	var ungrouped int64
	for _, rows := range g.rows {
		ungrouped += int64(rows)
	}
	// Small groups can cost more in padding than they save.
	if packs := len(plan.bounds) - 1; len(g.groups) > 1 && int64(packs-1)*int64(d.length) >= ungrouped {
		clear(g.group)
		g.groups = g.groups[:1]
		if flat := planTrees(d, g); len(flat.bounds) < len(plan.bounds) {
			plan = flat
		}
	}
	d.packer = &treePacker{d, plan, maxNesting > 0}
	d.bounds = plan.bounds
	d.saved = d.tokens - plan.filled
}

// SharesPrefixes reports whether the packs are prefix trees, which need Pack.End.
func (d *Dataset) SharesPrefixes() bool {
	_, trees := d.packer.(*treePacker)
	return trees
}

// SavedTokens is the number of Tokens that take no position in an epoch's packs,
// because they are shared or follow their example's last target.
func (d *Dataset) SavedTokens() int64 { return d.saved }

// neededRows returns the tokens of an example that its loss depends on as inputs. The
// token at to is its last target. For a preference pair, to is its number of positions.
func (d *Dataset) neededRows(doc int32) (from, to int64) {
	if d.file.Pairs {
		return 0, int64(d.size(doc))
	}
	from, to = d.window(doc)
	for to--; d.file.Token(doc, to)&NoLoss != 0; {
		to--
	}
	return from, to
}

func (p *treePacker) order(number int) *epoch {
	docs, r := slices.Clone(p.plan.members), splitmix.New(p.orderSeed(), splitmix.Documents, uint64(number))
	for c, end := range p.plan.classes[1:] {
		splitmix.Shuffle(&r, docs[p.plan.classes[c]:end])
	}
	return &epoch{number: number, docs: docs, packs: p.shuffledPacks(number)}
}

func (p *treePacker) slots(pack int) []int32 { return p.plan.slots[p.bounds[pack]:p.bounds[pack+1]] }

func (p *treePacker) valid(e *epoch, pack int) (n int) {
	for _, m := range p.slots(pack) {
		n += p.targets(e.docs[m])
	}
	return n
}

func (p *treePacker) read(e *epoch, pack int, dst Pack) (filled int) {
	w := rowtree.Writer{Start: dst.Start, Pos: dst.Pos}
	for _, m := range p.slots(pack) {
		p.readSubtree(e.docs[m], int64(p.plan.shared[m]), dst, &w)
	}
	dst.applyMask(w.Rows())
	return w.Rows()
}

// readSubtree adds an example without the first positions, which it shares with the previous one.
func (d *Dataset) readSubtree(doc int32, shared int64, dst Pack, w *rowtree.Writer) {
	if shared == 0 {
		w.NewTree()
	}
	if d.file.Pairs {
		d.readPair(doc, shared, dst, w)
		return
	}
	from, to := d.neededRows(doc)
	d.readRows(doc, from+shared, to, shared+d.readHistory(doc, dst, w), dst, w)
}

// readHistory adds what a piece of a split tree repeats, and returns its length. Such a piece shares
// no prefix with other examples.
func (d *Dataset) readHistory(doc int32, dst Pack, w *rowtree.Writer) int64 {
	p := d.file.piece(doc)
	at := w.Branch(0, int(p.history))
	if p.history > 0 {
		d.file.branches(doc).copyAncestors(dst.IDs[at:w.Rows()], int64(p.from))
	}
	for i := at; i < w.Rows(); i++ {
		dst.Targets[i] = Masked
	}
	return int64(p.history)
}

// readRows adds the inputs [from, to) of a document, as a subtree that starts at depth.
func (d *Dataset) readRows(doc int32, from, to, depth int64, dst Pack, w *rowtree.Writer) {
	at, n := w.Rows(), int(to-from)
	d.file.Copy(dst.IDs[at:at+n], doc, from)
	d.file.Copy(dst.Targets[at:at+n], doc, from+1)
	b := d.file.branches(doc)
	for k := b.find(from); from < to; k++ {
		next := b.start(k + 1)
		w.Branch(int(depth), int(min(to, next.At)-from))
		from, depth = next.At, next.Depth
	}
}
