package inference

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// episodesPerCache limits the episodes that a rank begins together, each of which has an instance of the environment.
const episodesPerCache = 4

// Episode is what tools and rewards add to a Reply.
type Episode struct {
	// Messages, with the prompt's, and Tools are the columns of a row for supervised training. They are nil without tools.
	Messages    json.RawMessage `json:"messages,omitempty"`
	Tools       json.RawMessage `json:"tools,omitempty"`
	Calls       int             `json:"calls"`
	FailedCalls int             `json:"failed_calls"`
	// Malformed means that the last turn has a call that could not be parsed, or ends inside its reasoning.
	Malformed bool `json:"malformed"`
	// Observation is the text from the environment's reset. Training encodes it as plain text, like the results.
	Observation string `json:"observation,omitempty"`
	// ModelCalls counts the calls of an episode function. Branches has the messages of each of its conversations.
	ModelCalls   int               `json:"model_calls,omitempty"`
	Branches     []json.RawMessage `json:"branches,omitempty"`
	RewardDigest string            `json:"reward_digest,omitempty"` // of the functions' code, arguments and weights
	AnswerRule   string            `json:"answer_rule,omitempty"`   // see record.RepliesSummary
	// Reward is the weighted sum of Rewards, which lacks the functions that returned None. It is nil if all did.
	Reward  *float64           `json:"reward,omitempty"`
	Rewards map[string]float64 `json:"rewards,omitempty"`
}

// RewardScores is the result of Model.PrepareRewards. NaN stands for None.
type RewardScores struct {
	Rewards    []float64      // by row
	Names      []string       // of the functions
	ByFunction [][]float64    // unweighted, by function and row
	Metrics    record.Metrics // as in a run's evaluation
	// ConstantAnswer is the accuracy of the best constant reply, if a function is "answer".
	ConstantAnswer float64
	Failed         int // episodes whose environment failed, and which have no score
	Prompts        int // distinct ones; each episode with tools counts
}

// episodeRows generates an episode for each row, and may score it.
type episodeRows struct {
	answerer
	agent
	task   task.Settings
	sample train.Sample
	seed   uint64
	emit   func(data.Question, Reply) error
	result *RewardScores // nil unless the episodes are scored

	rows   []inputRow
	starts []episode.Start // by row
	stops  []int32
	budget grpo.FailureBudget
}

// PrepareRewards returns a pass that scores one greedy episode of each row with m.GRPO, as a run scores its held-out
// rows, and sets result. s.MaxNewTokens bounds an episode. emit receives this rank's replies. A bad row is an error.
func (m Model) PrepareRewards(
	ctx context.Context, s task.Settings, rows data.Settings, sharing RowSharing,
	emit func(data.Question, Reply) error, result *RewardScores,
) (*Pass, error) {
	m.GRPO.MaxCompletionLength = s.MaxNewTokens
	m.GRPO.NumGenerations = 1
	rows.BadRows = "error"
	greedy := train.Sample{Tokens: s.MaxNewTokens, TopP: 1}
	e := &episodeRows{answerer: answerer{m, sharing}, task: s, sample: greedy, emit: emit, result: result}
	return e.newPass(ctx, train.Settings{GRPO: m.GRPO}.PromptRows(rows))
}

func (e *episodeRows) newPass(ctx context.Context, rows data.Settings) (*Pass, error) {
	g := e.GRPO
	if g.HasTools() {
		rows = rows.ForTools(g.HasEnvironment())
		rows.Images.Observed = g.MaxEpisodeImages > 0
	}
	return e.prepare(func(o *fsdp.Options, input *passInput, d *autoplan.Demand) (err error) {
		input.agent = &e.agent
		if err = e.loadRows(ctx, &rows, input, o.Model); err != nil {
			return err
		}
		if err = e.chooseStarts(); err == nil && e.result != nil {
			err = e.newGrader(input, rows)
		}
		if err == nil {
			e.rowImages = input.images
			err = e.agent.open(ctx, e.Model, input.tok, e.prompts(), o.Model.MaxPositions)
		}
		if err = cmp.Or(err, input.planImages(o, *d)); err != nil {
			return err
		}
		o.Decoding, *d = e.fit(*o)
		if err := e.firstError(); err != nil {
			return err
		}
		code, err := pydeps.Digest(reward.Entries(g.Rewards, g.Tools, g.EnvironmentFactory, g.Episode), g.RewardFiles)
		d.Digest += fmt.Sprint(code, g.Tools, g.EnvironmentFactory, g.MaxToolCallingIterations) + g.DoneAttribute + g.Episode
		d.Digest += g.RewardArguments
		if g.SeparateReasoning {
			d.Digest += "separate_reasoning"
		}
		if e.Device == nil { // the files may be only in the pods
			return nil
		}
		return err
	}, e.generate)
}

// loadRows reads the files of rows, or the prompts that the model's run has held out. It then sets rows to the run's.
func (e *episodeRows) loadRows(ctx context.Context, rows *data.Settings, input *passInput, cfg model.Config) error {
	add := func(row inputRow) error {
		e.stops = row.WithStops(e.stops)
		e.rows = append(e.rows, row)
		return nil
	}
	if e.heldOut == nil {
		return readRows(ctx, *rows, e.task.Think, input, cfg, e.Log, add)
	}
	prompts, settings, err := e.heldOut(input, cfg)
	*rows = settings
	for i, p := range prompts {
		err = cmp.Or(err, add(inputRow{Prompt: p, index: i}))
	}
	return err
}

// fit chooses the shape of generation, and fails the rows that are too long for it.
func (e *episodeRows) fit(o fsdp.Options) (fsdp.Decoding, autoplan.Demand) {
	summary := newRowSummary(e.sample, e.seed)
	for _, row := range e.rows {
		summary.add(row)
	}
	shape, longest := e.fitRows(o, summary, e.task.Batch, e.room+min(e.sample.Tokens, o.Model.MaxPositions), orDiscard(e.Log))
	for i := range e.rows {
		e.rows[i].checkLength(longest)
	}
	return shape, summary.demand(longest)
}

// firstError returns the error of a row that an evaluation would have to leave out.
func (e *episodeRows) firstError() error {
	for _, row := range e.rows {
		if !row.ok() && e.result != nil {
			return row.err
		}
	}
	return nil
}

// prompts returns those of the rows that are ok.
func (e *episodeRows) prompts() (prompts []*data.Prompt) {
	for _, row := range e.rows {
		if row.ok() {
			prompts = append(prompts, row.Prompt)
		}
	}
	return prompts
}

// chooseStarts seeds the rows as a run's evaluation does, and then applies the task's limit.
func (e *episodeRows) chooseStarts() error {
	if err := e.firstError(); err != nil {
		return err
	}
	all := make([]*data.Prompt, len(e.rows))
	for i, row := range e.rows {
		all[i] = row.Prompt
	}
	starts := episode.RowStarts(all, e.sample.Tokens)
	rows := e.rows
	order := rand.New(rand.NewPCG(0, 0)).Perm(len(all))
	e.rows = nil
	for i, start := range starts {
		if e.task.Limit == 0 || order[i] < e.task.Limit {
			start.Seed, start.ResetSeed = start.Seed+e.seed, start.ResetSeed+e.seed
			e.rows, e.starts = append(e.rows, rows[i]), append(e.starts, start)
		}
	}
	return nil
}

func (e *episodeRows) newGrader(input *passInput, rows data.Settings) error {
	prompts := e.prompts()
	e.grader = &grpo.Grader{Settings: e.GRPO, Prompts: &data.Prompts{Train: prompts}, Tokenizer: input.tok, Data: rows}
	if !e.grader.ComparesAnswers() {
		return nil
	} else if !slices.ContainsFunc(prompts, (*data.Prompt).HasAnswer) {
		return errors.New(`no row has an expected answer; give the rows a column "answer", or set data.template.completion`)
	}
	o, err := e.task.Options(e.stops)
	if err != nil {
		return err
	}
	check, err := e.grader.CheckAnswers(o)
	check.Warn(orDiscard(e.Log))
	return err
}

// generate works in chunks, because the next Run reuses the instances that rewards read.
func (e *episodeRows) generate(ctx context.Context, loaded *loadedModel) error {
	g, plan := decode.NewTextGenerator(loaded.Engine, loaded.Tokenizer, e.stops, e.sample.Sampler()), loaded.Engine.Plan
	g.SumLogProb = true
	var pending []int
	for i := range e.rows {
		if e.sharing == nil || e.result != nil || !e.sharing.Answered(i) {
			pending = append(pending, i)
		}
	}
	var scores grpo.Scores
	e.budget = grpo.FailureBudget{Settings: e.GRPO, Episodes: len(pending)}
	for chunk := range slices.Chunk(pending, episodesPerCache*plan.Decoding.Seqs*plan.Mesh.Size()) {
		more, err := e.generateChunk(ctx, g, chunk)
		if err != nil {
			return err
		}
		scores = scores.Append(more)
	}
	if e.result != nil {
		*e.result = RewardScores{
			Rewards: scores.Rewards, Names: e.grader.Functions().Names(), ByFunction: scores.ByFunction,
			Metrics: e.grader.Metrics(scores), ConstantAnswer: e.grader.ConstantAnswer(e.prompts()), Failed: scores.Failures(),
			Prompts: e.distinctPrompts(),
		}
	} else if e.sharing == nil && len(e.prompts()) == 0 {
		return e.rows[0].err
	}
	return nil
}

// distinctPrompts counts the independent observations. Greedy replies to one prompt are equal, unless a tool intervenes.
func (e *episodeRows) distinctPrompts() int {
	if e.GRPO.HasTools() {
		return len(e.rows)
	}
	seen := map[[2]string]bool{}
	for _, row := range e.rows {
		seen[[2]string{row.Question.Prompt, row.Question.Source().ImageDigest}] = true
	}
	return len(seen)
}

// generateChunk emits this rank's share of some rows, and returns any scores of all of them.
func (e *episodeRows) generateChunk(ctx context.Context, g *decode.TextGenerator, chunk []int) (scores grpo.Scores, err error) {
	own := grpo.OwnIndexes(g.Engine.Plan, len(chunk), 1)
	var starts []episode.Start
	for _, k := range own {
		if e.rows[chunk[k]].ok() {
			starts = append(starts, e.starts[chunk[k]])
		}
	}
	episodes, err := e.run(ctx, g, starts)
	if err == nil && e.result != nil {
		scores, err = e.grader.Score(ctx, g.Engine, 1, len(chunk), 1, episodes)
	}
	if err == nil {
		err = e.budget.Charge(g.Engine, episodes)
	}
	if err != nil {
		return scores, train.AsRewardError(err, 0)
	}
	for _, k := range own {
		row, reply := &e.rows[chunk[k]], Reply{}
		q := row.Question
		if row.ok() {
			row.fail(episodes[0].Err())
			reply = episodeReply(g, &episodes[0])
			reply.Err = episodes[0].Failure
			if episodes[0].Chat != nil {
				q = episodes[0].Chat.Question
			}
			episodes = episodes[1:]
		}
		reply.Row = chunk[k]
		if !row.ok() {
			reply.FinishReason, reply.Err = decode.Failed, row.err
		} else if reply.Err != nil {
			reply.FinishReason = decode.Failed
		} else if e.result != nil {
			reply.Episode.setRewards(e.grader.Functions().Names(), scores, k)
			reply.Episode.AnswerRule = e.grader.AnswerRule()
		}
		if err := e.emit(q, reply); err != nil {
			return scores, err
		}
	}
	return scores, nil
}

func (e *Episode) setRewards(names []string, scores grpo.Scores, i int) {
	e.Rewards = map[string]float64{}
	e.Reward = finite(scores.Rewards[i])
	for f, name := range names {
		if value := scores.ByFunction[f][i]; finite(value) != nil {
			e.Rewards[name] = value
		}
	}
}
