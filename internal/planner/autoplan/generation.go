package autoplan

import (
	"cmp"
	"sort"

	"github.com/gofsdp/gofsdp/internal/data/generalprompts"
	"github.com/gofsdp/gofsdp/internal/eval/samplelimit"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
)

// shortenedWeight bounds what a search pays for complete samples, as a multiple of their time limit.
// At 1 it would never prefer them to shortened ones, and without a bound they could double a job.
const shortenedWeight = 3

// GenerationTime is the predicted time of a run's task, samples and general prompts, in seconds.
type GenerationTime struct {
	Task        float64 // all evaluations of train.task
	Samples     float64 // within their time limit
	FullSamples float64 // if nothing shortened them
	ReplyTokens int     // that a held-out reply may reach within the limit

	HeldOutRows int     // of train.task.held_out, within its limit
	LeftOut     float64 // what its other rows would add to Task
	overLimit   float64 // the part of Task that only GPUs allow

	Replay    float64 // the replies of data.replay
	Drift     float64 // within a time limit of its own
	FullDrift float64 // if nothing shortened it
}

// Generation predicts the task and the samples under a full plan.
func (p Problem) Generation(c predict.Candidate, v Volume) (t GenerationTime) {
	if c.Plan.Decoding.Seqs == 0 {
		return t
	}
	settings, ranks := p.Config.Train, p.Config.Scaling.Workers
	node := ranks / p.Config.Scaling.Nodes
	g := predict.NewGeneration(c.Plan, p.Hardware, node)
	seconds := func(r Requests) float64 { return g.Seconds((r.Count+ranks-1)/ranks, r.PromptTokens, r.ReplyTokens) }

	t.Task = seconds(v.Task)
	if v.TaskChoices > 0 {
		tokens, perPass := v.Task.Count*v.TaskChoices*(v.Task.PromptTokens+v.Task.ReplyTokens), ranks*c.Plan.Seqs*c.Plan.SeqLen
		t.Task = float64((tokens+perPass-1)/perPass) * predict.Evaluation(c.Plan, p.Hardware, node).Step
	}
	if settings.Task.Before {
		t.Task *= 2
	}

	// The samples share the passes of the task's replies, which have this many tokens before and after training.
	var taskTokens [2]int
	if v.TaskChoices == 0 && v.Task.Count > 0 {
		taskTokens = [2]int{v.Task.ReplyTokens, v.Task.ReplyTokens}
	}

	var prompts float64
	for _, prompt := range settings.Sample.Prompts {
		prompts += g.Seconds(1, len(prompt)/bytesPerToken+1, settings.Sample.Tokens)
	}
	training := float64(cmp.Or(v.Steps, AssumedSteps)) * c.Prediction.Step
	limit := samplelimit.Split(training, v.Samples.Count, len(settings.Sample.Prompts))
	if h := v.HeldOutTask; h.Rows > 0 {
		rows, share := h.Fit(training, ranks, g.Seconds)
		usual := h.Seconds(rows, ranks, g.Seconds)
		if c.Plan.GPU {
			rows = max(rows, h.RowsOnGPUs(training, ranks, g.Seconds))
		}
		t.HeldOutRows, limit = rows, limit.BesideTask(share)
		t.Task = h.Seconds(t.HeldOutRows, ranks, g.Seconds)
		t.overLimit = t.Task - usual
		t.LeftOut = h.Seconds(h.Rows, ranks, g.Seconds) - t.Task
		if rows > 0 {
			taskTokens = [2]int{h.Reply, h.TunedReply}
		}
	}
	if !settings.Task.Before {
		taskTokens[0] = 0
	}
	t.Replay = seconds(v.Replay)
	if settings.Drift { // two rounds, and the quoted reply
		probes := generalprompts.Probes()
		t.FullDrift = 2*seconds(generalRequests(probes)) + seconds(generalRequests(probes[:1]))
		t.Drift = min(t.FullDrift, samplelimit.Seconds(training))
	}
	sampleSeconds := func(round, replyTokens int) float64 {
		upTo := func(tokens int) float64 { return seconds(Requests{v.Samples.Count, v.Samples.PromptTokens, tokens}) }
		if taskTokens[round] == 0 {
			return upTo(replyTokens)
		}
		return max(upTo(replyTokens)-upTo(taskTokens[round]), 0)
	}
	base, tuned := sampleSeconds(0, v.Samples.ReplyTokens), sampleSeconds(1, v.Samples.ReplyTokens)
	t.FullSamples = base + tuned + prompts
	t.Samples = min(base, limit.Base) + min(tuned, limit.Base) + min(prompts, limit.Prompts)
	t.ReplyTokens = sort.Search(v.Samples.ReplyTokens, func(n int) bool {
		return max(sampleSeconds(0, n+1), sampleSeconds(1, n+1)) > limit.Base
	})
	return t
}

// generationPerStep is predict.Search.Generation. It leaves out drift, so that measuring it does not change the strategy.
func (p Problem) generationPerStep(c predict.Candidate) float64 {
	v := p.Volume()
	t, steps := p.Generation(c, v), float64(cmp.Or(v.Steps, AssumedSteps))
	training := steps * c.Prediction.Step
	optional := t.FullSamples + t.LeftOut + t.overLimit
	seconds := t.Task - t.overLimit + t.Replay + min(optional, shortenedWeight*samplelimit.Seconds(training))
	if c.Plan.GPU && v.HeldOutTask.Rows > 0 && t.HeldOutRows == 0 { // a score is worth the time that it may take
		seconds += samplelimit.GPUSeconds(training)
	}
	return seconds / steps
}
