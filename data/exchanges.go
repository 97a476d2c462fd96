package data

import "iter"

// Exchanges yields the tokens of a prompt and of its reply for each example, in an order that
// depends only on the seed. The reply is a chat's last trained one that fits in a sequence, or else
// its first; of a preference pair it is the chosen one. The prompt is all that precedes it.
//
// Plain text has no prompts, and neither have examples that are trained on in full (data.loss:
// all). A prompt that leaves no room in a sequence is skipped.
func (d *Dataset) Exchanges() iter.Seq2[[]int32, []int32] {
	return func(yield func(prompt, reply []int32) bool) {
		if !d.file.examples {
			return
		}
		for _, doc := range d.shuffledDocs(0) {
			from, to := d.lastReply(doc)
			if from == 0 {
				continue
			}
			ids := make([]int32, to)
			for i := range ids {
				ids[i] = d.file.token(doc, int64(i)) &^ noLoss
			}
			if !yield(ids[:from:from], ids[from:]) {
				return
			}
		}
	}
}

// lastReply returns the range of the reply that Exchanges yields, or zeros if there is none.
func (d *Dataset) lastReply(doc int32) (from, to int64) {
	end, limit := d.file.length(doc), int64(d.length)
	if d.file.pairs {
		end = d.file.entry(doc).branch
	}
	masked := func(i int64) bool { return d.file.token(doc, i)&noLoss != 0 }
	for i := int64(1); i < min(end, limit) && masked(0); i++ {
		start := i
		for i < end && !masked(i) {
			i++
		}
		if i > start && (from == 0 || i <= limit) {
			from, to = start, i
		}
	}
	return from, to
}
