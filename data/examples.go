package data

import "slices"

// examplePacker packs chats and prompt/completion pairs whole.
//
// The lengths in each pack are planned once, so every epoch has the same number
// of packs. An epoch fills each slot with a random example of its length.
type examplePacker struct {
	*Dataset
	counts []int   // examples by length
	slots  []int32 // lengths, pack after pack
	bounds []int32 // pack k has slots[bounds[k]:bounds[k+1]]
}

// omissions counts the examples that are not used in full.
type omissions struct {
	truncated int
	tooLong   int // and dropped
	noTargets int
	rejected  int // by the chat template
}

// newExampleSet is newDataset for a token file of examples. It takes over docs
// and adds what it leaves out to omitted.
func newExampleSet(file *tokenFile, docs []int32, s Settings, shuffle bool, omitted *omissions) *Dataset {
	d := &Dataset{file: file, docs: docs[:0], length: s.SequenceLength, seed: uint64(s.Seed), shuffle: shuffle}
	p := &examplePacker{Dataset: d}
	longest := 0
	for doc, e := range file.entries(docs) {
		switch long := e.tokens > int64(d.length); {
		case e.tokens == 1 && s.BadRows == skipBadRows:
			omitted.rejected++
		case e.first == 0:
			omitted.noTargets++
		case long && s.LongRows == dropLongRows:
			omitted.tooLong++
		default:
			if long {
				omitted.truncated++
			}
			d.docs, d.tokens, longest = append(d.docs, doc), d.tokens+int64(p.size(doc)), max(longest, p.size(doc))
		}
	}
	p.counts = make([]int, longest+1)
	lengths := p.shuffledDocs(planEpoch)
	for i, doc := range lengths {
		lengths[i] = int32(p.size(doc))
		p.counts[lengths[i]]++
	}
	p.slots, p.bounds = planPacks(lengths, p.counts, d.length)
	d.packer, d.packs = p, len(p.bounds)-1
	return d
}

// planEpoch seeds the plan independently of the real epochs.
const planEpoch = -1

// size is an example's length after truncation.
func (p *examplePacker) size(doc int32) int { return int(min(p.file.length(doc), int64(p.length))) }

func (p *examplePacker) order(number int) *epoch {
	// Counting sort: next[n] is where the examples of length n start in byLength.
	next := make([]int, len(p.counts))
	for n := 1; n < len(next); n++ {
		next[n] = next[n-1] + p.counts[n-1]
	}
	docs, byLength, end := p.shuffledDocs(number), make([]int32, len(p.docs)), slices.Clone(next)
	for _, doc := range docs {
		byLength[end[p.size(doc)]] = doc
		end[p.size(doc)]++
	}
	for i, n := range p.slots {
		docs[i] = byLength[next[n]]
		next[n]++
	}
	// Held-out packs are shuffled too, so that the first few are a fair sample.
	return &epoch{number: number, docs: docs, packs: p.shuffledPacks(number)}
}

func (p *examplePacker) valid(e *epoch, pack int) (n int) {
	for _, doc := range e.docs[p.bounds[pack]:p.bounds[pack+1]] {
		from, to := p.window(doc)
		for i := from + 1; i < to; i++ {
			if p.file.token(doc, i)&noLoss == 0 {
				n++
			}
		}
	}
	return n
}

func (p *examplePacker) read(e *epoch, pack int, dst Pack) (filled int) {
	for _, doc := range e.docs[p.bounds[pack]:p.bounds[pack+1]] {
		from, to := p.window(doc)
		n := int(to - from)
		p.file.copy(dst.IDs[filled:filled+n], doc, from)
		dst.setDocument(filled, n)
		filled += n
	}
	for i := range filled {
		if dst.IDs[i] &^= noLoss; dst.Targets[i]&noLoss != 0 {
			dst.Targets[i] = Masked
		}
	}
	return filled
}
