package train

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/training/reward"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train/internal/decode"
	"github.com/gofsdp/gofsdp/train/internal/rollout"
)

// RewardError reports a reward function that failed. All ranks get one together and can still run
// collectives. The weights and the optimizer state are those after Step.
type RewardError struct {
	Step      int   // completed steps
	Err       error // nil if Elsewhere
	Elsewhere bool  // true on all ranks but the one that reports the cause
}

func (e *RewardError) Error() string {
	if e.Elsewhere {
		return "a reward function failed on another rank"
	}
	return e.Err.Error()
}

func (e *RewardError) Unwrap() error { return e.Err }

// scores describes the completions of all ranks, group after group. NaN stands for None.
type scores struct {
	rewards    []float64      // weighted sums
	byFunction [][]float64    // unweighted
	lengths    []float64      // with the stop token
	stopped    []float64      // 1 if a stop token ended the completion, else 0
	logged     record.Metrics // the means of what the functions passed to log_metric
}

// slice returns the scores of the completions [from,to). The logged metrics belong to the slice that begins at 0.
func (s scores) slice(from, to int) scores {
	part := scores{rewards: s.rewards[from:to], lengths: s.lengths[from:to], stopped: s.stopped[from:to]}
	if from == 0 {
		part.logged = s.logged
	}
	for _, values := range s.byFunction {
		part.byFunction = append(part.byFunction, values[from:to])
	}
	return part
}

// score calls the reward functions on this rank's replies, which are in the order of ownIndexes, and
// returns the results of all ranks. step counts completed steps. It is collective, and all ranks
// get a RewardError, decode.ErrNotFinite or a context error together.
func (g *grader) score(ctx context.Context, e *fsdp.Engine, step int, prompts []*data.Prompt, groupSize int, replies []decode.Reply) (scores, error) {
	own, batch, notFinite := ownIndexes(e.Plan, len(prompts), groupSize), make([]reward.Completion, len(replies)), 0.0
	for k, reply := range replies {
		if batch[k] = g.completion(prompts[own[k]/groupSize], reply); reply.Err() != nil {
			notFinite++
		}
	}
	if notFinite, err := e.Total(notFinite); err != nil || notFinite > 0 {
		return scores{}, cmp.Or(err, decode.ErrNotFinite)
	}
	var values [][]float64
	err := awaitRewards(ctx, e, step, func(ctx context.Context) (err error) {
		values, err = g.rewards.Score(ctx, step, batch)
		return err
	})
	if err != nil {
		return scores{}, err
	}
	n := len(prompts) * groupSize
	cells, logged := (2+len(values))*n, encodeLogged(g.rewards.Logged())
	table := make([]float64, cells+e.Plan.Mesh.Size())
	columns, loggedSizes := slices.Collect(slices.Chunk(table[:cells], n)), table[cells:]
	loggedSizes[e.Plan.Rank] = float64(len(logged))
	s := scores{lengths: columns[0], stopped: columns[1], byFunction: columns[2:]}
	for k, i := range own {
		if s.lengths[i] = float64(len(replies[k].IDs)); replies[k].Finish == decode.Stop {
			s.stopped[i] = 1
		}
		for f := range values {
			s.byFunction[f][i] = values[f][k]
		}
	}
	if err := e.Sum(table); err != nil { // exact, since one rank has each completion
		return scores{}, fmt.Errorf("exchanging rewards: %w", err)
	}
	if s.logged, err = gatherLogged(e, logged, loggedSizes); err != nil {
		return scores{}, fmt.Errorf("exchanging the values of log_metric: %w", err)
	}
	row := make([]float64, len(values))
	for i := range n {
		for f := range row {
			row[f] = s.byFunction[f][i]
		}
		s.rewards = append(s.rewards, rollout.Reward(row, g.settings.GRPO.RewardWeights))
	}
	return s, nil
}

// rewardPollInterval is the longest that a rank waits in a collective for another rank's rewards.
const rewardPollInterval = 100 * time.Millisecond

// The states that ranks exchange in awaitRewards, by rising precedence.
const (
	rewardsDone float64 = iota
	rewardsRunning
	rewardsFailed
	rewardsCanceled
)

// awaitRewards runs call in the background until it has returned on all ranks, or failed on any. The
// ranks exchange their states meanwhile, so a slow call causes no collective timeout, and a lost rank still does.
func awaitRewards(ctx context.Context, e *fsdp.Engine, step int, call func(context.Context) error) error {
	var failure error
	done := make(chan struct{})
	calling, cancel := context.WithCancel(ctx)
	defer func() { cancel(); <-done }()
	go func() {
		defer close(done)
		failure = call(calling)
	}()
	for rank := e.Plan.Rank; ; progress.Tick(ctx) {
		states := make([]float64, e.Plan.Mesh.Size())
		select {
		case <-done:
			if failure != nil {
				states[rank] = rewardsFailed
			}
		case <-time.After(rewardPollInterval):
			states[rank] = rewardsRunning
		}
		if ctx.Err() != nil {
			states[rank] = rewardsCanceled
		}
		if err := e.Sum(states); err != nil {
			return fmt.Errorf("waiting for rewards: %w", err)
		}
		switch slices.Max(states) {
		case rewardsDone:
			return nil
		case rewardsCanceled:
			return cmp.Or(ctx.Err(), context.Canceled)
		case rewardsFailed:
			if slices.Index(states, rewardsFailed) == rank {
				return &RewardError{Step: step, Err: failure}
			}
			return &RewardError{Step: step, Elsewhere: true}
		}
	}
}
