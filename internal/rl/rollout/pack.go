package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/rowtree"
	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// Group is a prompt and the completions that were sampled for it.
type Group struct {
	Prompt      []int32
	Completions []Completion
}

// Completion is the tokens that follow a group's prompt.
type Completion struct {
	IDs      []int32   // with the stop token, if one was sampled
	LogProbs []float32 // of IDs when they were sampled; optional
	Weights  []float32 // of each token's cross-entropy, such as the completion's advantage
	// Masked marks the tokens that were not sampled, such as a tool's results. Later tokens attend to them,
	// but they have no loss. It is nil if there are none.
	Masked []bool
	KL     float32 // the weight of each sampled token's KL term; see MicroBatch.AddKL

	// SequenceTokens is the sampled tokens of the whole episode, if this is one of its branches; optional.
	SequenceTokens int

	Episode, Branch int // the caller's indexes, by which it recognizes the Leaf
	id              int // see catalog
}

// Trained reports whether any token has a weight.
func (c Completion) Trained() bool {
	return c.KL != 0 || slices.ContainsFunc(c.Weights, func(w float32) bool { return w != 0 })
}

// isSiblingOf reports whether both are branches of one episode.
func (c Completion) isSiblingOf(other Completion) bool {
	return c.Episode == other.Episode && c.Branch != other.Branch
}

// NewGroup returns the group of completions that each have their own prompt. The group's prompt is their
// common prefix, and the remainders are masked.
func NewGroup(prompts [][]int32, completions []Completion) Group {
	g := Group{Prompt: prompts[0]}
	for _, p := range prompts {
		g.Prompt = p[:CommonPrefix(p, g.Prompt)]
	}
	for i, c := range completions {
		if rest := prompts[i][len(g.Prompt):]; len(rest) > 0 {
			zeros, masked := make([]float32, len(rest)), slices.Repeat([]bool{true}, len(rest))
			c.Masked = append(masked, make([]bool, len(c.IDs))...)
			copy(c.Masked[len(rest):], completions[i].Masked)
			c.IDs = slices.Concat(rest, c.IDs)
			c.LogProbs = slices.Concat(zeros, c.LogProbs)
			c.Weights = slices.Concat(zeros, c.Weights)
		}
		g.Completions = append(g.Completions, c)
	}
	return g
}

// OnlyTrained returns a copy of g without the completions that are not Trained.
func (g Group) OnlyTrained() Group {
	g.Completions = slices.DeleteFunc(slices.Clone(g.Completions), func(c Completion) bool { return !c.Trained() })
	return g
}

// MaskedRows counts the prompt's rows and the masked tokens of the trained completions, or is 0 if none is trained.
func (g Group) MaskedRows() (n int) {
	trunk := 0
	for _, c := range g.Completions {
		if c.Trained() {
			trunk, n = len(g.Prompt)-1, n+len(c.IDs)-len(unmasked(c.IDs, c.Masked))
		}
	}
	return trunk + n
}

// unmasked returns the values of the tokens that are not masked.
func unmasked[T any](values []T, masked []bool) (kept []T) {
	if masked == nil {
		return values
	}
	for i, v := range values {
		if !masked[i] {
			kept = append(kept, v)
		}
	}
	return kept
}

// Leaf is the sampled tokens of a completion in a micro-batch.
type Leaf struct {
	Completion
	Rows []int // whose targets are IDs; other leaves may share the first ones
}

// MicroBatch is a batch for a plan with SharePrefixes and row weights.
type MicroBatch struct {
	fsdp.Batch
	Weights   []float32 // by row: its target's weights, summed over the completions that contain it
	LogProbs  []float32 // by row: of its target when it was sampled
	Leaves    []Leaf
	Reference []float32 // by row: its target's cross-entropy under the reference of the KL term
}

// LogProbGap returns the summed absolute difference between the sampled and the trained log-probabilities, and
// the number of tokens. A shared row counts for each completion, so the layout does not matter. losses are the engine's.
func (m MicroBatch) LogProbGap(losses []float32) (sum float64, tokens int) {
	for _, leaf := range m.Leaves {
		for _, row := range leaf.Rows {
			sum += math.Abs(float64(m.LogProbs[row] + losses[row]))
		}
		tokens += len(leaf.Rows)
	}
	return sum, tokens
}

// TargetRows counts the rows with a target.
func (m MicroBatch) TargetRows() (rows int) {
	for _, target := range m.Targets {
		if target != pack.Masked {
			rows++
		}
	}
	return rows
}

// Shape is the size of a plan's micro-batches.
type Shape struct{ Seqs, SeqLen int }

// Empty returns a micro-batch of padding, whose gradient is zero.
func (s Shape) Empty() MicroBatch {
	rows := s.Seqs * s.SeqLen
	m := MicroBatch{Batch: fsdp.Batch(pack.NewPack(rows)), Weights: make([]float32, rows), LogProbs: make([]float32, rows)}
	m.End = make([]int32, rows)
	for row := range rows {
		i := int32(row % s.SeqLen)
		m.Targets[row] = pack.Masked
		m.Start[row] = i
		m.End[row] = i + 1
	}
	return m
}

// maxLeaves is the number of completions in one tree that a recurrent model always has enough
// saved states for; see sortDepthFirst. The prompts' common prefix takes one more.
const maxLeaves = 1 << (rowtree.MaxDepth - 1)

// arrange lays groups out as prefix trees, each in the first sequence that can hold it. A tree's trunk is
// the prompt without its last token. Completions also share the rows of their common prefixes, which
// leaves the gradient unchanged because it is linear in the weights. The trees of a sequence share the
// prefix that all prompts have in common, such as a system prompt.
//
// A group is split only if it exceeds a whole sequence, and each part then repeats the trunk.
func (s Shape) arrange(groups []Group) (arrangement, error) {
	a := arrangement{common: commonTrunk(groups)}
	var filled []int // by sequence, without the common rows
	for _, g := range groups {
		if len(g.Prompt) == 0 {
			return a, errors.New("a prompt has no tokens")
		}
		trained := slices.Clone(g.Completions)
		for len(trained) > 0 {
			leaves := trained[:min(len(trained), maxLeaves)]
			sortDepthFirst(leaves, 0)
			n, rows := s.fit(g.Prompt, leaves)
			if n == 0 {
				return a, fmt.Errorf("a prompt of %d tokens and its completion of %d do not fit a sequence of %d; raise data.sequence_length",
					len(g.Prompt), len(leaves[0].IDs), s.SeqLen)
			}
			if n < len(leaves) && leaves[n].isSiblingOf(leaves[n-1]) {
				n, rows = s.cheapestCut(g.Prompt, leaves, n)
			}
			seq := slices.IndexFunc(filled, func(n int) bool { return n+rows <= s.SeqLen })
			if seq < 0 {
				seq = len(filled)
				filled = append(filled, 0)
				a.sequences = append(a.sequences, nil)
			}
			filled[seq] += rows - a.common
			a.sequences[seq] = append(a.sequences[seq], tree{g.Prompt, leaves[:n]})
			trained = trained[n:]
		}
	}
	return a, nil
}

// MaxSequences returns an upper bound of the sequences that a rank's own groups fill, if prompts and completions
// have at most these lengths.
func MaxSequences(groups, groupSize, promptLen, completionLen, seqLen int) int {
	perTree := min(max((seqLen-promptLen+1)/completionLen, 1), maxLeaves)
	if perTree < groupSize {
		return groups * ((groupSize + perTree - 1) / perTree)
	}
	perSequence := max(seqLen/(promptLen-1+groupSize*completionLen), 1)
	return (groups + perSequence - 1) / perSequence
}

// sortDepthFirst orders completions, which have their first depth tokens in common, as a depth-first
// walk of their tree. The largest subtree comes last, so that a recurrent model saves at most
// log₂(len(list)) states at once.
func sortDepthFirst(list []Completion, depth int) {
	if len(list) < 2 {
		return
	}
	const ended = -1
	next := func(c Completion) int32 {
		if depth == len(c.IDs) {
			return ended
		}
		return c.IDs[depth]
	}
	size := map[int32]int{}
	for _, c := range list {
		size[next(c)]++
	}
	slices.SortStableFunc(list, func(a, b Completion) int {
		return cmp.Or(size[next(a)]-size[next(b)], cmp.Compare(next(a), next(b)))
	})
	for len(list) > 0 {
		token := next(list[0])
		if token != ended {
			sortDepthFirst(list[:size[token]], depth+1)
		}
		list = list[size[token]:]
	}
}

// sharedTokens returns the length of the prefix that leaves[i] has in common with its predecessor.
func sharedTokens(leaves []Completion, i int) int {
	if i == 0 {
		return 0
	}
	return CommonPrefix(leaves[i-1].IDs, leaves[i].IDs)
}

// commonTrunk returns the length of the prefix that the trunks of all groups have in common.
func commonTrunk(groups []Group) int {
	n := math.MaxInt
	for _, g := range groups {
		n = min(n, len(g.Prompt)-1, CommonPrefix(g.Prompt, groups[0].Prompt))
	}
	return max(n, 0)
}

// CommonPrefix returns the number of tokens with which both begin.
func CommonPrefix(a, b []int32) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// fit returns how many of the leaves fit one sequence, and the rows of their tree.
func (s Shape) fit(prompt []int32, leaves []Completion) (n, rows int) {
	for rows = len(prompt) - 1; n < len(leaves); n++ {
		own := len(leaves[n].IDs) - sharedTokens(leaves, n)
		if rows+own > s.SeqLen {
			break
		}
		rows += own
	}
	return n, rows
}

// cheapestCut is fit for a tree that cannot hold all leaves, but only `most`. The next tree repeats the path to its
// first leaf, which within an episode is the whole history. So this chooses the cut that repeats the fewest rows
// for each row that it covers, among those that keep the bound of MaxSequences.
func (s Shape) cheapestCut(prompt []int32, leaves []Completion, most int) (n, rows int) {
	trunk := len(prompt) - 1
	longest := slices.MaxFunc(leaves, func(a, b Completion) int { return len(a.IDs) - len(b.IDs) })
	least := (s.SeqLen - trunk) / len(longest.IDs)
	covered, best := trunk, math.Inf(1)
	for cut := 1; cut <= most; cut++ {
		covered += len(leaves[cut-1].IDs) - sharedTokens(leaves, cut-1)
		if cost := float64(trunk+sharedTokens(leaves, cut)) / float64(covered); cut >= least && cost <= best {
			n, rows, best = cut, covered, cost
		}
	}
	return n, rows
}

// arrangement is the trees of each of a rank's sequences.
type arrangement struct {
	common    int // rows at the start of each sequence that all its trees share
	sequences [][]tree
}

// tree is a prompt with completions in the order of sortDepthFirst.
type tree struct {
	prompt []int32
	leaves []Completion
}

// trunk returns the rows before the first one with a target.
func (t tree) trunk() int { return len(t.prompt) - 1 }

// sequence is the rows of a micro-batch from offset on.
type sequence struct {
	rowtree.Writer
	offset int
}

// write returns n micro-batches, which must hold all trees of a.
func (s Shape) write(a arrangement, n int) []MicroBatch {
	batches := make([]MicroBatch, n)
	for i := range batches {
		batches[i] = s.Empty()
	}
	for i, trees := range a.sequences {
		if len(trees) == 0 {
			continue
		}
		m, offset := &batches[i/s.Seqs], i%s.Seqs*s.SeqLen
		seq := sequence{rowtree.Writer{Start: m.Start[offset:][:s.SeqLen], Pos: m.Pos[offset:][:s.SeqLen]}, offset}
		for _, t := range trees {
			m.addTree(&seq, t, min(seq.Rows(), a.common))
		}
		rowtree.SetEnds(m.End[offset:], seq.Pos[:seq.Rows()])
	}
	return batches
}

// addTree writes a tree whose first depth rows are already in seq.
func (m *MicroBatch) addTree(seq *sequence, t tree, depth int) {
	trunk := t.trunk()
	for i, c := range t.leaves {
		if i > 0 {
			depth = trunk + sharedTokens(t.leaves, i)
		}
		if depth == 0 {
			seq.NewTree()
		}
		inputs := slices.Concat(t.prompt, c.IDs)[depth : trunk+len(c.IDs)]
		copy(m.IDs[seq.offset+seq.Branch(depth, len(inputs)):], inputs)
		rows := unmasked(seq.Path(trunk, trunk+len(c.IDs)), c.Masked)
		c.IDs = unmasked(c.IDs, c.Masked)
		c.LogProbs = unmasked(c.LogProbs, c.Masked)
		c.Weights = unmasked(c.Weights, c.Masked)
		c.Masked = nil
		leaf := Leaf{c, rows}
		for k := range leaf.Rows {
			leaf.Rows[k] += seq.offset
			row := leaf.Rows[k]
			m.Targets[row] = c.IDs[k]
			m.Weights[row] += c.Weights[k]
			if c.LogProbs != nil {
				m.LogProbs[row] = c.LogProbs[k]
			}
		}
		m.Leaves = append(m.Leaves, leaf)
	}
}
