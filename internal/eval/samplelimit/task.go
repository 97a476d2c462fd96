package samplelimit

import "sort"

// MaxTaskRows bounds train.task.held_out by default. The 95% interval is then within 3 points.
const MaxTaskRows = 1000

const (
	// MinTaskRows are scored whatever their time if the answers are short, since the loss
	// cannot show that a model gives one reply to everything.
	MinTaskRows      = 20
	shortReplyTokens = 128
)

// BesideTask returns the shares that remain if train.task.held_out takes that part of the time.
func (s Shares) BesideTask(share float64) Shares {
	rest := 1 - share
	return Shares{rest * s.Base, rest * s.Tuned, rest * s.Prompts}
}

// Task is the size of train.task.held_out.
type Task struct {
	Rows int
	// In tokens: the prefix of all prompts, the rest of a typical one, and a typical reply before and after training.
	Shared, Prompt, Reply, TunedReply int

	Before        bool // train.task.before
	BesideSamples bool // train.sample also takes time
	Fixed         bool // the user has chosen the rows, so none is left out
}

// GenerationCost predicts the seconds in which one rank answers that many prompts.
type GenerationCost func(prompts, promptTokens, replyTokens int) float64

// Seconds predicts all rounds of that many rows.
func (t Task) Seconds(rows, ranks int, cost GenerationCost) float64 {
	own := (rows + ranks - 1) / ranks
	prompt := t.Prompt + t.Shared/max(own, 1)
	seconds := cost(own, prompt, t.TunedReply)
	if t.Before {
		seconds += cost(own, prompt, t.Reply)
	}
	return seconds
}

// Fit returns the number of rows that can be answered in full, and the share of the time limit that they
// get. Beside samples that is half or, if no row fits in half, nine tenths, since samples can be shortened.
// MinTaskRows may exceed that share.
func (t Task) Fit(trainingSeconds float64, ranks int, cost GenerationCost) (rows int, share float64) {
	if t.Fixed {
		return t.Rows, 0
	}
	least := 0
	if t.TunedReply <= shortReplyTokens {
		least = min(t.Rows, MinTaskRows)
	}
	shares := []float64{1}
	if t.BesideSamples {
		shares = []float64{0.5, 0.9}
	}
	for _, share := range shares {
		limit := share * Seconds(trainingSeconds)
		if rows := sort.Search(t.Rows, func(n int) bool { return t.Seconds(n+1, ranks, cost) > limit }); max(rows, least) > 0 {
			return max(rows, least), share
		}
	}
	return 0, 0
}

const (
	// GPURule is the phrase by which messages state the more generous time limit of a task on GPUs.
	GPURule = "the first 100 rows may take a quarter of the job"
	gpuRows = 100
	// gpuStartSeconds is the assumed time for which a job holds its GPUs before it trains.
	gpuStartSeconds = 600
)

// GPUSeconds returns the time limit of RowsOnGPUs.
func GPUSeconds(trainingSeconds float64) float64 { return (gpuStartSeconds + trainingSeconds) / 4 }

// RowsOnGPUs returns the rows that a run on GPUs scores even if Fit allows fewer. A GPU answers many rows in
// the time of one, but that may exceed a tenth of a short training. So this limit follows the whole job.
func (t Task) RowsOnGPUs(trainingSeconds float64, ranks int, cost GenerationCost) int {
	limit := GPUSeconds(trainingSeconds)
	return sort.Search(min(t.Rows, gpuRows), func(n int) bool { return t.Seconds(n+1, ranks, cost) > limit })
}
