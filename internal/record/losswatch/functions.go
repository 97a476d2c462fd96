package losswatch

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/record"
)

// scoredCalls begins the names of the metrics of model.score.
const scoredCalls = "episodes/scored_calls"

// FunctionWatch detects reward functions that have never varied or never given a score. RewardWatch
// misses those as long as another function breaks the ties.
type FunctionWatch struct {
	Groups  int      // per step
	Specs   []string // train.grpo.rewards; the functions after these are environments' get_reward
	Episode string   // train.grpo.episode, whose function is the one after Specs
	// Satisfied has the score at which a function is expected to stay while replies are good, such
	// as a length penalty's 0. Other functions have no entry.
	Satisfied map[string]float64

	groups int
	first  map[string]float64 // each function's first score
}

// Step adds a step's metrics, and updates g.Varied and g.Warnings. It returns the new warnings, and the
// functions whose warning it has withdrawn because it no longer holds. inputs has an example of each
// function's arguments.
func (w *FunctionWatch) Step(
	g *record.GRPO, step, steps int, m record.Metrics, inputs map[string]string,
) (found []record.RewardWarning, withdrawn []string) {
	w.groups += w.Groups
	if w.first == nil {
		w.first = map[string]float64{}
	}
	for f, name := range g.Rewards {
		if slices.Contains(g.Varied, name) {
			continue
		}
		varied := w.observe(name, "rewards/"+name, m)
		if f >= len(w.Specs) { // an episode function may score its calls, and return a constant
			varied = w.observe(scoredCalls, scoredCalls, m) || varied
		}
		value, scored := w.first[name]
		if ofCalls, ok := w.first[scoredCalls]; ok && f >= len(w.Specs) {
			value, scored = ofCalls, true
		}
		if varied {
			g.Varied = append(slices.Clip(g.Varied), name)
		}
		if i := slices.IndexFunc(g.Warnings, func(given record.RewardWarning) bool { return given.Function == name }); i >= 0 {
			if !varied && !(scored && g.Warnings[i].Kind == "no_score") {
				continue
			}
			g.Warnings, withdrawn = slices.Delete(slices.Clone(g.Warnings), i, i+1), append(withdrawn, name)
		}
		if best, ok := w.Satisfied[name]; varied || ok && scored && stats.Tied(value, best) || w.groups < min(firstWindow, steps*w.Groups) {
			continue
		}
		kind, finding := "constant", fmt.Sprintf("never varied: it gave %g to every reply that it scored", value)
		if !scored {
			kind, finding = "no_score", "never gave a score: it was None for every reply"
		}
		label, fix := name, "check it against what it received for "+inputs[name]
		if f >= len(w.Specs) && w.Episode != "" {
			fix = "check " + w.Episode + " against the episodes in completions.jsonl"
		} else if f >= len(w.Specs) {
			fix = "check the environment's get_reward against the episodes in completions.jsonl"
		} else if w.Specs[f] != name {
			label += " (" + w.Specs[f] + ")"
		}
		found = append(found, record.RewardWarning{Kind: kind, Function: name, Step: step, Message: fmt.Sprintf(
			"the reward %s %s in %d groups, so it teaches nothing; %s", label, finding, w.groups, fix)})
	}
	g.Warnings = append(slices.Clip(g.Warnings), found...)
	return found, withdrawn
}

// observe reports whether a function's scores in a step differ from each other or from its first.
func (w *FunctionWatch) observe(name, metric string, m record.Metrics) bool {
	mean, scored := m[metric+"/mean"]
	if !scored {
		return false
	}
	if _, ok := w.first[name]; !ok {
		w.first[name] = mean
	}
	return m[metric+"/std"] > 0 || !stats.Tied(mean, w.first[name])
}
