package pack

import "iter"

// Exchanges yields the tokens of a prompt and of its reply for each example, in an order that
// depends only on the seed. The reply is a chat's last trained one that fits in a sequence, or else
// its first; of a preference pair it is the chosen one. The prompt is what it is trained after.
//
// Plain text has no prompts, and neither have examples that are trained on in full (data.loss:
// all). A prompt that leaves no room in a sequence is skipped.
func (d *Dataset) Exchanges() iter.Seq2[[]int32, []int32] {
	return func(yield func(prompt, reply []int32) bool) {
		if d.file.OnlyText() {
			return
		}
		for _, doc := range d.shuffledDocs(d.seed, 0) {
			from, to := d.lastReply(doc)
			if from == 0 || d.file.isLaterPiece(doc) || d.file.replayed(doc) != nil {
				continue
			}
			b := d.file.branches(doc)
			prompt, reply := make([]int32, b.depth(from)), make([]int32, to-from)
			b.copyAncestors(prompt, from)
			d.file.Copy(reply, doc, from)
			if !yield(prompt, reply) {
				return
			}
		}
	}
}

// lastReply returns the range of the reply that Exchanges yields, or zeros if there is none.
func (d *Dataset) lastReply(doc int32) (from, to int64) {
	end, limit := d.file.Length(doc), int64(d.length)
	if d.file.Pairs {
		end = d.file.Entry(doc).Branch
	}
	masked := func(i int64) bool { return d.file.Token(doc, i)&NoLoss != 0 }
	b := d.file.branches(doc)
	for i := int64(1); i < end && masked(0); i++ {
		start := i
		for i < end && !masked(i) {
			i++
		}
		if i > start && b.depth(start) < limit && (from == 0 || b.depth(i-1) < limit) {
			from, to = start, i
		}
	}
	return from, to
}
