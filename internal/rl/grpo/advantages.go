package grpo

import (
	"context"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

// ZeroAdvantageMetric is the share of groups for which the user's function gives no token an advantage.
const ZeroAdvantageMetric = "frac_advantage_zero"

// userAdvantages holds what the function of train.grpo.advantages returned for a rollout.
type userAdvantages struct {
	tokens   [][]float32 // by episode of Rollout.Episodes, and token
	trained  []float64   // by group of all ranks: 1 if any token has an advantage
	restored bool        // tokens is from a checkpoint
}

// tryAdvantages calls the user's function, if any, on a trial group. Its placeholders vary, as sampled values do.
func (g *Grader) tryAdvantages(ctx context.Context, episodes []episode.Episode) error {
	if g.Advantages == "" {
		return nil
	}
	var group []reward.Scored
	for i, c := range g.completions(episodes) {
		if g.functions.Failure(i) != nil {
			continue
		}
		value := float64(i % 2)
		s := reward.Scored{Completion: c, Reward: value, Advantage: 2*value - 1}
		s.ByFunction = slices.Repeat([]float64{value}, len(g.functions.Names()))
		for k := range c.IDs {
			s.LogProbs = append(s.LogProbs, -1/float32(1+i+k))
			s.Entropies = append(s.Entropies, 2/float32(1+i+k))
		}
		group = append(group, s)
	}
	if _, _, err := g.functions.Advantages(ctx, 0, g.Seed, group); err != nil {
		return exit.User(fmt.Errorf("%s: in a trial call before training, %w", reward.AdvantagesKey, err))
	}
	return nil
}

// applyUserAdvantages replaces the built-in advantages of r with the results of the user's function. r.Advantages
// gets each episode's mean over its sampled tokens. It is collective.
func (t *Trainer) applyUserAdvantages(ctx context.Context, r *Rollout) error {
	e := t.Generator.Engine
	logged := reward.Logged{}
	if !r.user.restored {
		if err := episode.Await(ctx, e, func(ctx context.Context) error { return t.callAdvantages(ctx, r, logged) }); err != nil {
			return err
		}
	}
	episodes, groups := len(r.Advantages), len(r.prompts)
	table := make([]float64, episodes+groups+e.Plan.Mesh.Size())
	r.Advantages = table[:episodes]
	r.user.trained = table[episodes:][:groups]
	for k, i := range OwnIndexes(e.Plan, groups, t.NumGenerations) {
		r.Advantages[i] = fsdp.TotalLoss(r.user.tokens[k]) / float64(max(r.Episodes[k].SampledTokens(), 1))
		if slices.ContainsFunc(r.user.tokens[k], func(a float32) bool { return a != 0 }) {
			r.user.trained[i/t.NumGenerations] = 1
		}
	}
	encoded := encodeLogged(logged)
	loggedSizes := table[episodes+groups:]
	loggedSizes[e.Plan.Rank] = float64(len(encoded))
	if err := e.Sum(table); err != nil { // exact, since one rank has each group
		return fmt.Errorf("exchanging advantages: %w", err)
	}
	all, err := gatherLogged(e, encoded, loggedSizes)
	if err != nil {
		return fmt.Errorf("exchanging the values of log_metric: %w", err)
	}
	all.Add(r.scores.logged)
	r.scores.logged = all
	return nil
}

// callAdvantages sets r.user.tokens, with one call for each of this rank's groups. As for rewards, a group
// lacks its failed episodes.
func (t *Trainer) callAdvantages(ctx context.Context, r *Rollout, logged reward.Logged) error {
	size := t.NumGenerations
	completions := t.completions(r.Episodes)
	r.user.tokens = make([][]float32, len(r.Episodes))
	for n, prompt := range OwnIndexes(t.Generator.Engine.Plan, len(r.prompts), 1) {
		var group []reward.Scored
		var members []int
		for member, e := range r.Episodes[n*size:][:size] {
			r.user.tokens[n*size+member] = make([]float32, len(e.IDs))
			if i := prompt*size + member; !r.scores.Failed(i) {
				group = append(group, r.scored(i, e, completions[n*size+member]))
				members = append(members, member)
			}
		}
		values, metrics, err := t.functions.Advantages(ctx, r.First, t.groupRandom(r, prompt, advantagesKey), group)
		if err != nil {
			return err
		}
		logged.Add(metrics)
		for j, member := range members {
			if !t.masks(r.scores, prompt*size+member) {
				r.user.tokens[n*size+member] = values[j]
			}
		}
	}
	return nil
}

// scored adds to c what r knows about its episode e, which has the index i among those of all ranks.
func (r *Rollout) scored(i int, e episode.Episode, c reward.Completion) reward.Scored {
	s := reward.Scored{
		Completion: c, Reward: r.scores.Rewards[i], Advantage: r.Advantages[i],
		LogProbs: e.LogProbs, Entropies: e.Entropies, Masked: e.Masked, Calls: e.CallOfTokens(),
	}
	for _, values := range r.scores.ByFunction {
		s.ByFunction = append(s.ByFunction, values[i])
	}
	return s
}

// savedAdvantages returns the array of the user's advantages, which ends a saved episode. They cannot be computed
// again after a resume, because recomputeLogProbs replaces an input of the function.
func (t *Trainer) savedAdvantages(saved []float32) []float32 {
	return saved[len(saved)-t.MaxCompletionLength:]
}
