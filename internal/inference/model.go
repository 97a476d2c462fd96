package inference

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/trained"
	"github.com/gofsdp/gofsdp/model"
)

// Model is a saved model on one rank's device. Each Prepare method reads its input, and returns a Pass whose plan is
// sized for that. Without a Device, the weights are not needed, and the pass can only be planned.
type Model struct {
	Name      string // a directory or a cached Hub name
	Precision string // "f32", "bf16", or "auto" for bf16 on GPUs
	Env       train.RankEnv
	Device    device.Device
	Base      string // replaces the base that an adapter records; may be empty
	Int8      bool   // quantizes the projections and the LM head of a dense model
	// GRPO names the tools that PrepareAnswers, PreparePrompt and Chat run, and the rewards of PrepareRewards.
	// Its settings for training have no effect. Log receives the warnings about that code, and about damaged videos; it may be nil.
	GRPO grpo.Settings
	Log  func(string, ...any)

	// heldOut, if set, returns the prompts that PrepareRewards scores in place of files, and the settings that have read them.
	heldOut func(*passInput, model.Config) ([]*data.Prompt, data.Settings, error)
}

// Prompt is the input of generation.
type Prompt struct {
	Text   string
	Chat   bool   // Text is a user message, for the model's chat template
	System string // an optional system message of the chat
	// Images, which needs Chat, are files that replace the <image> tags of Text, or else go before it.
	Images      []string
	ImageTokens int // the most per image; 0 uses the limit of the model's training

	// Videos is like Images, for video files and <video> tags.
	Videos        []string
	VideoSettings data.VideoSettings // a zero uses the value of the model's training
}

// mediaFiles returns the images and videos of p in the order of the parts of its conversation.
func (p Prompt) mediaFiles(c chat.Conversation) (files []imageref.File) {
	images, videos := p.Images, p.Videos
	for name, isImage := range c.Messages[len(c.Messages)-1].Parts() {
		if isImage && chat.IsVideoName(name) {
			files, videos = append(files, imageref.File{Path: videos[0], IsVideo: true}), videos[1:]
		} else if isImage {
			files, images = append(files, imageref.File{Path: images[0]}), images[1:]
		}
	}
	return files
}

func (p Prompt) conversation() (c chat.Conversation, _ error) {
	if p.System != "" {
		c.Messages = append(c.Messages, chat.Message{Role: chat.System, Content: p.System})
	}
	content, err := chat.PlaceVideos(p.Text, len(p.Videos))
	if err == nil {
		content, err = chat.PlaceImages(content, len(p.Images))
	}
	c.Messages = append(c.Messages, chat.Message{Role: chat.User, Content: content})
	return c, err
}

// forTools returns a chat that encode has turned into ids.
func (p Prompt) forTools(input *passInput, ids []int32) (*data.Prompt, error) {
	if len(p.Videos) > 0 {
		return nil, errors.New("tools and episodes do not support videos; leave out the tools, or give the video's frames as images")
	}
	c, _ := p.conversation() // encode has checked it
	template, err := loadChatTemplate(input.tok)
	if err != nil {
		return nil, err
	}
	return chatPrompt(template, c.Messages, ids, imagefeed.InPrompt(input.images, ids))
}

// encode also returns the token that ends a chat's reply, which the generation
// settings of a base model may lack.
func (p Prompt) encode(ctx context.Context, input *passInput, contextLen, vocab int) (ids, stops []int32, err error) {
	tok, images := input.tok, slices.Concat(p.Images, p.Videos)
	if len(images) > 0 {
		if _, err := input.src.Vision(); err != nil {
			return nil, nil, err
		} else if !p.Chat {
			return nil, nil, errors.New("a prompt with images or videos must be a chat")
		}
	}
	if !p.Chat {
		ids, err = decode.EncodePrompt(tok, p.Text, contextLen, vocab)
		return ids, nil, err
	}
	template, err := loadChatTemplate(tok)
	if err != nil {
		return nil, nil, err
	}
	c, err := p.conversation()
	if err != nil {
		return nil, nil, err
	}
	if imagefeed.Supports(input.src) {
		if err := checkTags(c.Messages[len(c.Messages)-1].Content); err != nil {
			return nil, nil, err
		}
	}
	if len(images) > 0 {
		if err := template.CheckImages(c); err != nil {
			return nil, nil, err
		}
	}
	text, err := template.Prompt(c)
	if err != nil {
		return nil, nil, err
	}
	ids = tok.Encode(nil, text) // the template supplies any BOS token
	if len(images) > 0 {
		table := input.newTable(data.Settings{Images: data.ImageSettings{MaxTokens: p.ImageTokens}, Videos: p.VideoSettings})
		if ids, err = table.ExpandFiles(ctx, tok, ids, p.mediaFiles(c)); err != nil {
			return nil, nil, err
		}
	}
	return ids, template.StopTokens(tok), decode.CheckPrompt(tok, ids, len(images) > 0, contextLen, vocab)
}

// checkTags rejects a message to a model that reads images if it has a tag that no file has replaced.
func checkTags(content string) error {
	if tag := chat.EdgeTag(content); tag != "" {
		return fmt.Errorf("the prompt has %s, but no file for it; give one with --%s FILE and --prompt, or put the tag in quotes",
			tag, strings.Trim(tag, "<>"))
	}
	return nil
}

func loadChatTemplate(tok *tokenizer.Tokenizer) (*chat.Template, error) {
	template, err := chat.Load(tok.Dir())
	if errors.Is(err, chat.ErrNoTemplate) {
		return nil, errors.New("the model has no chat template; leave out --chat, use an instruct model, or fine-tune this one with data.chat_template")
	}
	return template, err
}

// PreparePrompt returns a pass that emits the prompt and its continuation or, for a chat, only the reply.
// It sets reply to the new text and why it ended.
func (m Model) PreparePrompt(ctx context.Context, p Prompt, s train.Sample, seed uint64, emit func([]byte), reply *Reply) (*Pass, error) {
	var ids, stops []int32
	var a agent
	var withTools *data.Prompt
	return m.prepare(func(o *fsdp.Options, input *passInput, d *autoplan.Demand) (err error) {
		if ids, stops, err = p.encode(ctx, input, o.Model.MaxPositions, o.Model.Vocab); err == nil && p.Chat && m.GRPO.HasTools() {
			if withTools, err = p.forTools(input, ids); err == nil {
				input.agent, err = &a, a.open(ctx, m, input.tok, []*data.Prompt{withTools}, o.Model.MaxPositions)
			}
		}
		imagefeed.NoteScaledBoxes(input.images, orDiscard(m.Log))
		n := len(ids) + a.room
		o.Decoding = decode.SingleShape(n + min(s.Tokens, o.Model.MaxPositions-n))
		*d = autoplan.Demand{Rows: 1, PromptTokens: len(ids), ReplyTokens: s.Tokens, Digest: fmt.Sprint(ids)}
		return err
	}, func(ctx context.Context, loaded *loadedModel) (err error) {
		g := decode.NewTextGenerator(loaded.Engine, loaded.Tokenizer, stops, s.Sampler())
		if withTools != nil {
			e, err := a.stream(ctx, g, withTools, s.Tokens, seed, emit)
			*reply = episodeReply(g, e)
			return err
		}
		if !p.Chat {
			emit([]byte(p.Text))
		}
		r, err := g.Continue(ctx, decode.Request{Prompt: ids, MaxTokens: s.Tokens, Seed: seed}, emit)
		*reply = textReply(g, r)
		return err
	})
}

// PrepareLoss returns a pass that evaluates all of a dataset, and sets ev and the bytes of text that it scored.
// A SequenceLength of 0 holds the longest example, within the model's limit; for plain text, it is 512.
func (m Model) PrepareLoss(
	ctx context.Context, s data.Settings, log func(string, ...any), ev *train.Evaluation, textBytes *int64,
) (*Pass, error) {
	var set *data.Data
	return m.prepare(func(o *fsdp.Options, input *passInput, d *autoplan.Demand) (err error) {
		if s.SequenceLength == 0 {
			s.SequenceLength = input.defaultLossLength(ctx, s, o.Model)
		}
		planEvaluation(o, s.SequenceLength)
		if set, err = train.OpenHeldOut(ctx, input.settings(s), o.Model, input.tok, log); err == nil {
			input.dataset, input.images = set, set.Images
			if s.SequenceLength > maxLossLength(set, o.Model) {
				return fmt.Errorf("data.sequence_length: %d tokens are more than the model's %d positions (max_position_embeddings)", s.SequenceLength, o.Model.MaxPositions)
			}
			o.SharePrefixes, *d = set.HeldOut.SharesPrefixes(), autoplan.Demand{Sequences: set.HeldOut.Packs(), Digest: set.Fingerprint}
			err = decode.CheckVocabulary(input.tok, set.MaxID, o.Model.Vocab)
		}
		return err
	}, func(ctx context.Context, loaded *loadedModel) (err error) {
		*ev, err = train.EvaluateWithMargin(ctx, loaded.Engine, set.HeldOut)
		*textBytes = set.HeldOut.TargetBytes()
		return err
	})
}

// PrepareTask returns a pass that measures accuracy on the files of s, whose format and templates are those of rows.
// It gives the result to deliver, and writes the reply to each example as a line of JSON. log receives the progress and
// the report; it may be nil.
func (m Model) PrepareTask(
	ctx context.Context, s task.Settings, rows data.Settings, replies io.Writer, log func(string, ...any), deliver func(*record.Task),
) (*Pass, error) {
	return m.prepareTask(s, replies, log, deliver, func(input *passInput, cfg model.Config) (*task.Task, error) {
		return s.Load(ctx, rows, input.tok, input.newTable(rows), cfg.Vocab, nil, "", log)
	})
}

// prepareTask is PrepareTask for the task that load returns.
func (m Model) prepareTask(
	s task.Settings, replies io.Writer, log func(string, ...any), deliver func(*record.Task),
	load func(*passInput, model.Config) (*task.Task, error),
) (*Pass, error) {
	var t *task.Task
	return m.prepare(func(o *fsdp.Options, input *passInput, d *autoplan.Demand) (err error) {
		if t, err = load(input, o.Model); err != nil {
			return err
		}
		d.Digest = string(t.Fingerprint())
		if t.MultipleChoice() {
			planEvaluation(o, min(max(t.Length(), trained.DefaultEvalLength), o.Model.MaxPositions))
			o.SharePrefixes, d.Sequences = true, t.Sequences(o.SeqLen)
		} else {
			o.Decoding = decode.BatchShape(s.Batch, min(t.Length(), o.Model.MaxPositions))
			d.Rows, d.PromptTokens, d.ReplyTokens = t.Size()
			if err := input.planImages(o, *d); err != nil {
				return err
			}
			o.Decoding = m.fitTask(*o, *d, t.LongestPrompt(), orDiscard(log))
		}
		return t.CheckLength(o.Model.MaxPositions, "the model's max_position_embeddings")
	}, func(ctx context.Context, loaded *loadedModel) error {
		log = orDiscard(log)
		log("task: %v", t)
		t.SelfCheck().Warn(log)
		outcome, err := t.Evaluate(ctx, loaded.Engine, nil, true, log)
		if err != nil {
			return err
		}
		result := t.Result(nil, outcome, s.MinAccuracy)
		task.Print(result, log)
		deliver(result)
		return record.WriteReplies(replies, t.Replies(outcome))
	})
}

// fitTask returns o.Decoding, narrowed if the Model's only device holds some of its sequences but not all.
func (m Model) fitTask(o fsdp.Options, d autoplan.Demand, longestPrompt int, log func(string, ...any)) fsdp.Decoding {
	length := o.Decoding.CacheLen
	shape := func(batch int) fsdp.Decoding { return decode.BatchShape(batch, length) }
	if m.Device == nil || m.Env.Ranks > 1 || m.fitsAlone(o, o.Decoding) || !m.fitsAlone(o, shape(1)) {
		return o.Decoding
	}
	return m.narrowDecoding(o, o.Decoding.Seqs, shape, d, longestPrompt, log)
}

func planEvaluation(o *fsdp.Options, seqLen int) {
	o.Eval = true
	o.SkipPadding = true
	o.SeqLen = seqLen
	o.Seqs = max(train.AutoRows/seqLen, 1)
}

// Reply is the text that a model generated for one prompt.
type Reply struct {
	Text         string // valid UTF-8
	Tokens       int    // without the stop token
	FinishReason string // a value of decode.Reply.Finish, or FinishToolCalls
	Err          error  // with decode.Failed: the row's place and what went wrong
	Row          int    // from PrepareAnswers: the number of the row, from 0
	// Episode is nil without tools and rewards. With tools, Text is the last message, and Tokens counts all turns and results.
	Episode *Episode
	// LogProb is set for the replies to rows. It is the sum over the generated tokens of all turns, with any
	// stop token, in nats at temperature 1.
	LogProb float64
}

// FinishToolCalls ends an episode at train.grpo.max_tool_calling_iterations, with calls that were not run.
const FinishToolCalls = "tool_calls"

func textReply(g *decode.TextGenerator, r decode.Reply) Reply {
	return Reply{Text: decode.Text(g.Tokenizer, r.Content()), Tokens: len(r.Content()), FinishReason: r.Finish, LogProb: r.LogProb}
}

func orDiscard(log func(string, ...any)) func(string, ...any) {
	if log == nil {
		return func(string, ...any) {}
	}
	return log
}
