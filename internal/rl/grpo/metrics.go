package grpo

import (
	"maps"
	"slices"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/endpoint"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/rl/rollout"
)

const (
	// LogProbGapMetric is the mean absolute difference between sampled and trained log-probabilities.
	LogProbGapMetric = "sampling/sampling_logp_difference/mean"
	klMetric         = "kl"
	callsMetric      = "episodes/mean_calls"
	// The mean and the deviation of the rewards that were passed to model.score.
	ScoredMeanMetric = "episodes/scored_calls/mean"
	scoredStdMetric  = "episodes/scored_calls/std"
)

// toolMetrics names the metrics of tool use. Each is the mean of one per-episode count, and they are in the order of
// those counts' constants, starting at toolCalls.
var toolMetrics = []string{
	"tools/call_frequency", "tools/failure_frequency", "tools/malformed_frequency", "tools/iteration_limit_frequency", "tools/result_limit_frequency",
}

// MetricNames lists the metrics that a run with these settings records at its steps, and at its evaluations, with the
// reward first. All are TRL's, except generation_time, reward_time, those of sampling rounds, and the rates of malformed
// calls and of limits. What reward functions pass to log_metric adds keys that begin with "logged/".
func (s Settings) MetricNames() (steps, evaluations []string) {
	names, rewards := []string{"reward", "reward_std"}, reward.Names(s.Rewards)
	if s.Environment() != "" {
		rewards = append(rewards, reward.EnvironmentName(s.Rewards, s.Environment()))
	}
	for _, name := range rewards {
		names = append(names, "rewards/"+name+"/mean", "rewards/"+name+"/std")
	}
	for _, kind := range []string{"length", "terminated_length"} {
		names = append(names, "completions/mean_"+kind, "completions/min_"+kind, "completions/max_"+kind)
	}
	names = append(names, "completions/clipped_ratio")
	if s.Episode != "" {
		names = append(names, callsMetric, ScoredMeanMetric)
		for _, reason := range endpoint.Reasons {
			names = append(names, endpoint.RefusalMetric(reason))
		}
	} else if s.HasTools() {
		names = append(names, toolMetrics...)
	}
	if s.MaxFailedEpisodes > 0 {
		names = append(names, failedMetric)
	}
	steps = slices.Concat(names, []string{"frac_reward_zero_std", "entropy", LogProbGapMetric, "num_tokens", "step_time", "generation_time", "reward_time"})
	if s.RolloutSteps() > 1 {
		steps = append(steps, ClipMetrics...)
	}
	if s.Beta > 0 {
		steps = append(steps, klMetric)
	}
	if s.ReplacesTiedGroups() {
		steps = append(steps, roundsMetric, ReplacedMetric, leftTiedMetric)
	}
	if s.Advantages != "" || s.Episode != "" {
		steps = append(steps, ZeroAdvantageMetric)
	}
	if s.Episode != "" {
		steps = append(steps, scoredStdMetric, episode.IdleMetric)
	}
	return steps, names
}

// Metrics returns what steps and evaluations both report of some scores, without undefined values.
// Failed episodes count only in their own metric.
func (g *Grader) Metrics(s Scores) record.Metrics {
	m := record.Metrics{}
	if rest := s.withoutFailures(); len(rest.Rewards) > 0 {
		m = g.episodeMetrics(rest)
	}
	maps.Copy(m, finiteMetrics(loggedMetrics(s.logged)))
	if g.MaxFailedEpisodes > 0 {
		m[failedMetric] = float64(s.Failures()) / float64(len(s.Rewards))
	}
	return m
}

// episodeMetrics is Metrics for at least one episode, of which none has failed.
func (g *Grader) episodeMetrics(s Scores) record.Metrics {
	n, lengths := float64(len(s.Rewards)), s.counts[sampledTokens]
	m := record.Metrics{"completions/clipped_ratio": 1 - total(s.counts[stopped])/n}
	m["reward"], m["reward_std"] = rollout.MeanStd(s.Rewards)
	for f, name := range g.functions.Names() {
		m["rewards/"+name+"/mean"], m["rewards/"+name+"/std"] = rollout.MeanStd(s.ByFunction[f])
	}
	var terminated []float64
	for i, length := range lengths {
		if s.isStopped(i) {
			terminated = append(terminated, length)
		}
	}
	if terminated == nil {
		terminated = []float64{0} // as in TRL
	}
	for kind, x := range map[string][]float64{"length": lengths, "terminated_length": terminated} {
		m["completions/mean_"+kind] = total(x) / float64(len(x))
		m["completions/min_"+kind] = slices.Min(x)
		m["completions/max_"+kind] = slices.Max(x)
	}
	if g.Episode != "" {
		m[callsMetric] = total(s.counts[modelCalls]) / n
	}
	for c := toolCalls; c <= resultLimited && g.functions.HasTools(); c++ {
		per := n
		if c == toolFailures {
			per = max(total(s.counts[toolCalls]), 1)
		}
		m[toolMetrics[c-toolCalls]] = total(s.counts[c]) / per
	}
	return finiteMetrics(m)
}

// tiedGroups returns the indexes of the groups without two different rewards, from which nothing is learned.
func (s Scores) tiedGroups(groupSize int) (tied []int) {
	for group := range len(s.Rewards) / groupSize {
		if _, std := rollout.MeanStd(s.Rewards[group*groupSize:][:groupSize]); !(std > 0) {
			tied = append(tied, group)
		}
	}
	return tied
}

func (s Scores) tiedShare(groupSize int) float64 {
	return float64(len(s.tiedGroups(groupSize))*groupSize) / float64(len(s.Rewards))
}

// finiteMetrics removes undefined values from m, because reports travel as JSON.
func finiteMetrics(m record.Metrics) record.Metrics {
	maps.DeleteFunc(m, func(_ string, v float64) bool { return !finite(v) })
	return m
}
