package train

import (
	"context"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/dataformat/generalprompts"
	"github.com/gofsdp/gofsdp/internal/training/drift"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train/internal/decode"
	"github.com/gofsdp/gofsdp/train/internal/probe"
)

// driftComparison is the state that the passes of PrepareDrift share.
type driftComparison struct {
	batch  int
	tok    *tokenizer.Tokenizer // the tuned model's
	vocab  int
	stops  []int32
	probes probe.Set
}

// PrepareDrift returns two passes that set result when they are run in order: the base answers general prompts, and
// the model is scored on those replies. base is the local name of what a full model was trained from, or "" for an adapter.
func (in Inference) PrepareDrift(base string, batch int, result *record.Drift) ([]*Pass, error) {
	c := &driftComparison{batch: batch}
	tuned, err := in.prepare(c.shapeTuned, func(ctx context.Context, m *Ready) error {
		g := c.generator(m)
		d, err := c.probes.Compare(ctx, c.tok, g, func() decode.Generator { return g })
		if err == nil {
			*result = *d
			result.Warning = drift.Warning(*d, replayRemedy+"; if the run had replay, raise its share; with DPO or GRPO, raise beta or lower train.lr")
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	// The base of an NF4 adapter is quantized, which must not count as drift.
	quantized := tuned.adapter != nil && tuned.adapter.Spec.NF4
	switch {
	case quantized:
	case tuned.adapter != nil:
		in.Model, in.Base = tuned.input.src.Dir, ""
	case base != "":
		in.Model = base
	default:
		err := fmt.Errorf("%s is not an adapter, so its drift is measured on one device, by gofsdp eval --drift without --ranks", in.Model)
		return nil, errors.Join(exit.User(err), tuned.Close())
	}
	before, err := in.prepare(c.shapeBase, func(ctx context.Context, m *Ready) error { return c.probes.Answer(ctx, c.generator(m)) })
	if err != nil {
		return nil, errors.Join(err, tuned.Close())
	}
	before.zeroAdapter = quantized
	return []*Pass{before, tuned}, nil
}

func (c *driftComparison) generator(m *Ready) decode.Generator {
	return newGenerator(m.Engine, c.tok, c.stops, Sample{}).Generator
}

// shapeTuned renders the probes with the tuned model's template.
func (c *driftComparison) shapeTuned(o *fsdp.Options, input *inferenceInput, d *Demand) error {
	template, err := chat.Load(input.tok.Dir())
	if errors.Is(err, chat.ErrNoTemplate) {
		return errors.New("the model has no chat template, so it has no replies to compare; compare the loss of both models on general text instead")
	} else if err != nil {
		return err
	}
	c.tok = input.tok
	c.vocab = o.Model.Vocab
	c.stops = template.StopTokens(c.tok)
	if c.probes, err = newProbes(c.tok, template, *o); err != nil {
		return err
	}
	c.shape(o, d)
	return nil
}

// shapeBase rejects a base that reads the probes' tokens as other text.
func (c *driftComparison) shapeBase(o *fsdp.Options, input *inferenceInput, d *Demand) error {
	prompt := c.probes[0].Prompt
	if o.Model.Vocab != c.vocab || validText(input.tok, prompt) != validText(c.tok, prompt) {
		return fmt.Errorf("--base: %s has another vocabulary than the model; name the one that it was trained from", input.src.Name)
	}
	c.shape(o, d)
	return nil
}

func (c *driftComparison) shape(o *fsdp.Options, d *Demand) {
	o.Decoding = TaskSettings{Batch: min(c.batch, len(c.probes))}.decoding(min(c.probes.CacheLen(), o.Model.MaxPositions))
	*d = Demand{Rows: len(c.probes), PromptTokens: len(c.probes[0].Prompt), ReplyTokens: generalprompts.ReplyTokens, Digest: InferDrift}
}
