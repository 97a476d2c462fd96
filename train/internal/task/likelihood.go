package task

import (
	"context"
	"slices"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/fsdp"
)

// candidate is a prompt with one of its choices, placed in a packed sequence.
type candidate struct {
	example        int
	prompt, choice []int32
	offset         int
}

// length is the number of positions; the last token is only a target.
func (c candidate) length() int { return len(c.prompt) + len(c.choice) - 1 }

// write stores the candidate as a document whose only targets are the choice.
func (c candidate) write(p data.Pack) {
	copy(p.IDs[c.offset:], slices.Concat(c.prompt, c.choice)[:c.length()])
	copy(p.Targets[c.offset+len(c.prompt)-1:], c.choice)
	for i := range c.length() {
		p.Start[c.offset+i], p.Pos[c.offset+i] = int32(c.offset), int32(i)
	}
}

// pack places all candidates, in order, in sequences of seqLen positions.
func (t *Task) pack(seqLen int) (sequences [][]candidate) {
	used := seqLen
	for i, x := range t.examples {
		for _, choice := range x.choices {
			c := candidate{example: i, prompt: x.PromptIDs, choice: choice.ids, offset: used}
			if used+c.length() > seqLen {
				sequences, c.offset = append(sequences, nil), 0
			}
			last := len(sequences) - 1
			sequences[last], used = append(sequences[last], c), c.offset+c.length()
		}
	}
	return sequences
}

// choose answers every example with its most likely choice.
func (t *Task) choose(ctx context.Context, g *group) []reply {
	losses := t.choiceLosses(ctx, g)
	if g.err != nil {
		return nil
	}
	answers := make([]reply, len(t.examples))
	for i, x := range t.examples {
		answers[i].text = x.choices[slices.Index(losses[i], slices.Min(losses[i]))].text
	}
	return answers
}

// choiceLosses returns the negative log-likelihood of each example's choices.
func (t *Task) choiceLosses(ctx context.Context, g *group) [][]float64 {
	seqs, seqLen := g.Plan.Seqs, g.Plan.SeqLen
	sequences, batch, done := t.pack(seqLen), data.NewPack(seqs*seqLen), 0
	losses := make([][]float64, len(t.examples))
	for round := range slices.Chunk(sequences, g.Plan.Mesh.Size()*seqs) {
		if !g.proceed(ctx, done, len(sequences)) {
			break
		}
		for s := range seqs {
			part := func(all []int32) []int32 { return all[s*seqLen : (s+1)*seqLen] }
			p := data.Pack{IDs: part(batch.IDs), Targets: part(batch.Targets), Start: part(batch.Start), Pos: part(batch.Pos)}
			p.Pad(0, 0)
			if k := g.Plan.Rank*seqs + s; k < len(round) {
				for _, c := range round[k] {
					c.write(p)
				}
			}
		}
		g.fail(g.Evaluate(fsdp.Batch(batch)))
		for k, sequence := range round {
			for _, c := range sequence {
				var loss float64
				for _, l := range g.Losses()[k%seqs*seqLen+c.offset:][:c.length()] {
					loss += float64(l)
				}
				if loss = g.broadcast(k/seqs, loss); !finite(loss) {
					g.fail(errNotFinite)
				}
				losses[c.example] = append(losses[c.example], loss)
			}
		}
		done += len(round)
	}
	return losses
}
