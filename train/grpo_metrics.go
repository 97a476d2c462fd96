package train

import (
	"maps"
	"slices"

	"github.com/gofsdp/gofsdp/internal/training/reward"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train/internal/rollout"
)

// logProbGapMetric is the mean absolute difference between sampled and trained log-probabilities.
const logProbGapMetric = "sampling/sampling_logp_difference/mean"

// MetricNames returns the keys that StepReport.Metrics and Evaluation.Metrics can have, with the
// reward first. All but generation_time and reward_time are TRL's. What reward functions pass to log_metric
// adds keys that begin with "logged/".
func (g GRPO) MetricNames() (steps, evaluations []string) {
	names := []string{"reward", "reward_std"}
	for _, name := range reward.Names(g.Rewards) {
		names = append(names, "rewards/"+name+"/mean", "rewards/"+name+"/std")
	}
	for _, kind := range []string{"length", "terminated_length"} {
		names = append(names, "completions/mean_"+kind, "completions/min_"+kind, "completions/max_"+kind)
	}
	names = append(names, "completions/clipped_ratio")
	steps = slices.Concat(names, []string{"frac_reward_zero_std", "entropy", logProbGapMetric, "num_tokens", "step_time", "generation_time", "reward_time"})
	if g.updates() > 1 {
		steps = append(steps, clipMetrics...)
	}
	return steps, names
}

func grpoColumns(s Settings) []string {
	steps, evals := s.GRPO.MetricNames()
	all := slices.Concat(stepColumns[:1], steps, stepColumns[1:], []string{"eval_prompts"})
	for _, name := range evals {
		all = append(all, "eval_"+name)
	}
	return all
}

// metrics returns what steps and evaluations both report. names are those of the reward functions.
func (s scores) metrics(names []string) record.Metrics {
	m := record.Metrics{"completions/clipped_ratio": 1 - total(s.stopped)/float64(len(s.stopped))}
	maps.Copy(m, s.logged)
	m["reward"], m["reward_std"] = rollout.MeanStd(s.rewards)
	for f, name := range names {
		m["rewards/"+name+"/mean"], m["rewards/"+name+"/std"] = rollout.MeanStd(s.byFunction[f])
	}
	var terminated []float64
	for i, length := range s.lengths {
		if s.stopped[i] > 0 {
			terminated = append(terminated, length)
		}
	}
	if terminated == nil {
		terminated = []float64{0} // as in TRL
	}
	for kind, x := range map[string][]float64{"length": s.lengths, "terminated_length": terminated} {
		m["completions/mean_"+kind], m["completions/min_"+kind], m["completions/max_"+kind] = total(x)/float64(len(x)), slices.Min(x), slices.Max(x)
	}
	return m
}

// tiedShare returns the share of groups without two different rewards, from which nothing is learned.
func (s scores) tiedShare(groupSize int) float64 {
	tied := 0
	for group := range slices.Chunk(s.rewards, groupSize) {
		if _, std := rollout.MeanStd(group); !(std > 0) {
			tied += groupSize
		}
	}
	return float64(tied) / float64(len(s.rewards))
}

// finiteMetrics removes undefined values from m, because reports travel as JSON.
func finiteMetrics(m record.Metrics) *record.Metrics {
	maps.DeleteFunc(m, func(_ string, v float64) bool { return !finite(v) })
	return &m
}
