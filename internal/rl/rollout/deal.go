package rollout

import (
	"reflect"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/imageid"
	"github.com/gofsdp/gofsdp/internal/batch/balance"
	"github.com/gofsdp/gofsdp/internal/data/packed"
)

// Deal returns the micro-batches of rank o.Rank, given the groups that each rank has sampled. Completions
// move to other ranks, with a copy of their prompt, if that shortens the step. All ranks get equally many
// micro-batches, and no more than the busiest one's own groups would fill.
func Deal(o *fsdp.Options, byRank [][]Group) ([]MicroBatch, error) {
	shape := Shape{o.Seqs, o.SeqLen}
	c := catalog{common: commonTrunk(slices.Concat(byRank...))}
	undealt := make([]arrangement, len(byRank))
	microBatches := 0
	for rank, groups := range byRank {
		a, err := shape.arrange(c.addGroups(groups))
		if err != nil {
			return nil, err
		}
		undealt[rank] = a
		microBatches = max(microBatches, (len(a.sequences)+o.Seqs-1)/o.Seqs)
	}
	if microBatches == 0 {
		return nil, nil
	}
	grid := balance.GridOf(o, microBatches)
	if grid.ImageCost > 0 {
		c.findImages(o.Model.Vocab)
	}
	layout := grid.Empty()
	for rank, a := range undealt {
		for seq, trees := range a.sequences {
			layout[rank][seq] = c.examplesOf(trees, a.common)
		}
	}
	dealt := grid.Balance(layout)
	own := undealt[o.Rank] // its prompts may have a longer prefix in common than those of all ranks
	if !reflect.DeepEqual(dealt, layout) {
		own = arrangement{common: c.common}
		for _, examples := range dealt[o.Rank] {
			own.sequences = append(own.sequences, c.treesOf(examples))
		}
	}
	return shape.write(own, grid.UsedMicroBatches(dealt)), nil
}

// PackOwn is Deal for groups that must stay on their ranks.
func PackOwn(o *fsdp.Options, byRank [][]Group) ([]MicroBatch, error) {
	shape := Shape{o.Seqs, o.SeqLen}
	var own arrangement
	sequences := 0
	for rank, groups := range byRank {
		a, err := shape.arrange(groups)
		if err != nil {
			return nil, err
		} else if rank == o.Rank {
			own = a
		}
		sequences = max(sequences, len(a.sequences))
	}
	return shape.write(own, (sequences+o.Seqs-1)/o.Seqs), nil
}

// catalog translates between the trained completions of a step and the examples of package deal.
type catalog struct {
	common   int     // the rows that all prompts share
	entries  []entry // by Completion.id, which is also the example's ID
	prefixes int     // the last ID given to a prefix; that of the common rows is 0
}

// entry is a completion, with a tree of at most maxLeaves completions that it may share rows with.
type entry struct {
	completion Completion
	example    packed.Example
	tree       *tree
}

// addGroups returns the groups with only their Trained completions, to which it gives ids.
func (c *catalog) addGroups(groups []Group) (trained []Group) {
	for _, g := range groups {
		g = g.OnlyTrained()
		for leaves := range slices.Chunk(g.Completions, maxLeaves) {
			sortDepthFirst(leaves, 0)
			c.addSubtree(&tree{g.Prompt, leaves}, leaves, []packed.Prefix{{Rows: c.common}})
		}
		trained = append(trained, g)
	}
	return trained
}

// addSubtree adds consecutive leaves of t, which have these prefixes.
func (c *catalog) addSubtree(t *tree, leaves []Completion, prefixes []packed.Prefix) {
	if len(leaves) == 1 {
		leaf := &leaves[0]
		leaf.id = len(c.entries)
		c.entries = append(c.entries, entry{*leaf, packed.Example{ID: leaf.id, Rows: t.trunk() + len(leaf.IDs), Prefixes: prefixes}, t})
		return
	}
	shared := CommonPrefix(leaves[0].IDs, leaves[len(leaves)-1].IDs)
	c.prefixes++
	prefixes = append(slices.Clip(prefixes), packed.Prefix{ID: c.prefixes, Rows: t.trunk() + shared})
	from := 0
	for to := 1; to <= len(leaves); to++ {
		if to == len(leaves) || sharedTokens(leaves, to) == shared {
			c.addSubtree(t, leaves[from:to], prefixes)
			from = to
		}
	}
}

// findImages gives each example the image rows of its prompt.
func (c *catalog) findImages(vocab int) {
	for i := range c.entries {
		e := &c.entries[i]
		for row, id := range e.tree.prompt {
			if imageid.Is(id, vocab) {
				e.example.ImageRows++
				e.example.ImageEnd = row + 1
			}
		}
	}
}

// examplesOf describes a sequence whose trees share their first common rows.
func (c *catalog) examplesOf(trees []tree, common int) (examples packed.Sequence) {
	for _, t := range trees {
		for i, leaf := range t.leaves {
			x := c.entries[leaf.id].example
			if i > 0 {
				x.Shared = t.trunk() + sharedTokens(t.leaves, i)
			} else if len(examples) > 0 {
				x.Shared = common
			}
			examples = append(examples, x)
		}
	}
	return examples
}

// treesOf is the inverse of examplesOf for a dealt sequence.
func (c *catalog) treesOf(examples packed.Sequence) (trees []tree) {
	for i, x := range examples {
		e := c.entries[x.ID]
		if i == 0 || e.tree != c.entries[examples[i-1].ID].tree {
			trees = append(trees, tree{prompt: e.tree.prompt})
		}
		last := &trees[len(trees)-1]
		last.leaves = append(last.leaves, e.completion)
	}
	for _, t := range trees {
		sortDepthFirst(t.leaves, 0)
	}
	return trees
}
