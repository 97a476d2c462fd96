package inference

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/rl/toolchat"
	"github.com/gofsdp/gofsdp/internal/train"
)

// promptMargin is the tokens by which a prompt with tools may exceed the one that sized the KV caches.
// historyMargin is that for the later calls of an episode function.
const promptMargin, historyMargin = 1024, 4096

// agent runs the tools of a Model with the loop of training, and owns their Python process.
type agent struct {
	episode.Runner
	grader    *grpo.Grader     // nil unless the episodes are scored
	rowImages *data.ImageTable // nil unless the episodes may add images
	room      int              // for the schemas and the text from reset, in tokens
}

// open loads the code, unless there is no device, and resets the environment for the longest prompts to measure them.
// contextLen is the model's. The caller closes a, also after an error.
func (a *agent) open(ctx context.Context, m Model, tok *tokenizer.Tokenizer, prompts []*data.Prompt, contextLen int) (err error) {
	g, longest := m.GRPO, episode.LongestStarts(prompts)
	if g.MaxEpisodeImages > 0 && prompts[0].Where == toolchat.SinglePrompt {
		return errors.New("train.grpo.max_episode_images: needs --input; put the prompt into a row")
	}
	run := reward.Run{Steps: 1, StepsPerEpoch: 1, Columns: (&data.Prompts{Train: prompts}).Columns()}
	switch {
	case m.Device == nil:
	case a.grader != nil:
		a.grader.MaxPromptTokens = contextLen - 1
		a.grader.Images = a.rowImages
		err = a.grader.Open(ctx, m.Env.Rank, run, m.Log)
		a.Runner = *a.grader.Runner()
	default:
		if len(prompts) == 1 { // a failed episode would leave no result
			g.MaxFailedEpisodes = 0
		}
		a.Tools, err = reward.Open(ctx, g.CodeOptions(m.Env.Rank, m.Log))
		if err == nil {
			a.Tools.Describe(run)
			a.Runner, err = g.NewRunner(a.Tools, tok, a.rowImages, m.Log)
		}
	}
	a.MaxPromptTokens = contextLen - 1
	var first []episode.Episode
	if err == nil {
		first, err = a.Begin(ctx, longest)
	}
	if err != nil {
		return adviseOnLength(err, contextLen)
	}
	if g.HasTools() {
		tokens := max(len(first[0].PromptIDs), len(first[len(first)-1].PromptIDs))
		a.MaxPromptTokens = min(max(tokens+promptMargin, g.MaxPromptLength), contextLen-1)
		if g.Episode != "" {
			a.MaxPromptTokens = min(cmp.Or(g.MaxPromptLength, tokens+historyMargin), contextLen-1)
		}
		a.room = a.MaxPromptTokens - len(longest[0].Prompt.PromptIDs)
	}
	return nil
}

// release is reward.Set.Release. It may be repeated.
func (a *agent) release(ctx context.Context) {
	a.grader.Release(ctx)
	a.Endpoint.Close()
	a.Tools.Release(ctx)
}

func (a *agent) close() { a.release(context.Background()) }

// ReleaseTools is train.Run.ReleaseTools for a pass.
func (p *Pass) ReleaseTools(ctx context.Context) {
	if p.input.agent != nil {
		p.input.agent.release(ctx)
	}
}

// adviseOnLength replaces the advice of an episode.PromptLengthError, which is for training.
func adviseOnLength(err error, contextLen int) error {
	if long, ok := errors.AsType[*episode.PromptLengthError](err); ok {
		long.Advice = "shorten it"
		if long.Tokens < contextLen {
			long.Advice = fmt.Sprint("pass --set train.grpo.max_prompt_length=N, with at least ", long.Tokens)
		}
	}
	return err
}

// run is episode.Runner.Run. A failure of the code gives a train.RewardError.
func (a *agent) run(ctx context.Context, g *decode.TextGenerator, starts []episode.Start) ([]episode.Episode, error) {
	a.MaxPromptTokens = min(a.MaxPromptTokens, g.Engine.Plan.Decoding.CacheLen-1) // a lack of memory may have shortened the caches
	episodes, err := a.Run(ctx, g.Generator, starts)
	return episodes, train.AsRewardError(adviseOnLength(err, g.Engine.Plan.Model.MaxPositions), 0)
}

// episodeReply returns the reply of an episode, whose text is that of its last message.
func episodeReply(g *decode.TextGenerator, e *episode.Episode) Reply {
	r := textReply(g, e.LastTurn())
	r.Tokens = len(e.Content())
	r.FinishReason = e.Finish
	r.LogProb = e.LogProb
	r.Episode = &Episode{
		Calls: e.Calls, FailedCalls: e.Failures, Malformed: e.Malformed,
		ModelCalls: len(e.ModelCalls), Branches: e.Transcripts(),
	}
	if e.Chat != nil {
		messages, tools := e.Chat.Transcript()
		r.Episode.Messages, r.Episode.Tools = []byte(messages), []byte(tools)
		r.Episode.Observation = e.Chat.Observation
	}
	if e.Limit == episode.IterationLimit {
		r.FinishReason = FinishToolCalls
	} else if e.Limit == episode.ResultLimit {
		r.FinishReason = decode.Length
	}
	return r
}

// chatPrompt returns the prompt of a chat that comes from no row.
func chatPrompt(template *chat.Template, messages []chat.Message, ids []int32, images []data.Image) (*data.Prompt, error) {
	q, err := template.Question(chat.Conversation{
		Messages: append(slices.Clip(messages), chat.Message{Role: chat.Assistant}),
	}, chat.Style{})
	return &data.Prompt{
		Where: toolchat.SinglePrompt, Row: "{}", Chat: true, PromptIDs: ids, Images: images, Conversation: q.History,
		Input: chat.MessagesJSON(messages),
	}, exit.User(err)
}

// stream runs one episode on rank 0, and passes its text, calls and results to emit as each message ends. It is collective.
func (a *agent) stream(
	ctx context.Context, g *decode.TextGenerator, p *data.Prompt, maxTokens int, seed uint64, emit func([]byte),
) (*episode.Episode, error) {
	shown := 0
	a.OnMessage = func(e *episode.Episode) {
		text := e.Chat.Describe()
		if emit != nil && len(text) > shown {
			emit([]byte(text[shown:]))
		}
		shown = len(text)
	}
	episodes, err := a.run(ctx, g, grpo.OwnShare(g.Engine.Plan, []episode.Start{
		{Prompt: p, MaxTokens: maxTokens, Seed: seed, ResetSeed: seed},
	}))
	if len(episodes) == 0 {
		return &episode.Episode{Finish: decode.Complete}, err
	}
	return &episodes[0], cmp.Or(err, episodes[0].Err())
}
