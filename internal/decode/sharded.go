package decode

import (
	"context"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
)

// Ranks take turns at runs of requests. Long runs keep the common prefixes of sorted prompts
// on one rank, and many runs balance the work.
const (
	runsPerRank = 8
	maxRun      = 64
)

// RunSharded is Run for requests that are identical on all ranks. Each rank answers a share of
// them, and receives all replies. Proceed sees those of other ranks as finished and empty.
func (g Generator) RunSharded(ctx context.Context, requests []Request) ([]Reply, error) {
	e, own := g.Engine, make([]Request, len(requests))
	run := min(max(len(requests)/(runsPerRank*e.Plan.Mesh.Size()), 1), maxRun)
	isOwn := func(i int) bool { return i/run%e.Plan.Mesh.Size() == e.Plan.Rank }
	for i, q := range requests {
		if isOwn(i) {
			own[i] = q
		}
	}
	replies, err := g.Run(ctx, own)
	if err != nil {
		return replies, err
	}
	for i := range replies {
		if !isOwn(i) {
			replies[i] = Reply{}
		}
	}
	return replies, Share(e, replies)
}

// Share copies each reply's IDs, Finish and LogProb from the one rank on which it is not zero to all others.
// It is collective, and sums two tables: one of the lengths, and one of all tokens.
func Share(e *fsdp.Engine, replies []Reply) error {
	n := len(replies)
	table := make([]float64, 3*n)
	lengths, finishes, logProbs := table[:n], table[n:2*n], table[2*n:]
	for i, r := range replies {
		lengths[i] = float64(len(r.IDs))
		finishes[i] = float64(slices.Index(finishCodes, r.Finish))
		logProbs[i] = r.LogProb
	}
	if err := e.Sum(table); err != nil {
		return err
	}
	starts := make([]int, n+1)
	for i, length := range lengths {
		starts[i+1] = starts[i] + int(length)
	}
	ids := make([]float64, starts[n])
	for i, r := range replies {
		for k, id := range r.IDs {
			ids[starts[i]+k] = float64(id)
		}
	}
	if err := e.Sum(ids); err != nil {
		return err
	}
	for i := range replies {
		r := Reply{IDs: replies[i].IDs[:0], Finish: finishCodes[int(finishes[i])], LogProb: logProbs[i]}
		for _, id := range ids[starts[i]:starts[i+1]] {
			r.IDs = append(r.IDs, int32(id))
		}
		replies[i] = r
	}
	return nil
}
