package train

import (
	"errors"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/imageid"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/model"
)

// A base model never saw the token that ends a chat turn. Its row of the LM head is then
// almost equal to those of the other unused tokens, and a fine-tuning learning rate moves it
// too little to separate it from them: a sampled reply often ends with one of those instead,
// and goes on. Starting from the row of a stop token that the model knows avoids that.

// head reads rows of the LM head from a model's files.
type head struct {
	read   peft.ReadFunc
	config model.Config
}

func (m *InitialModel) head() head { return head{m.reader(m.weights), m.Config} }

// embedding returns a reader of the embedding's rows instead.
func (h head) embedding() head {
	h.config.Tied = true
	return h
}

func (h head) row(id int32) []float32 {
	row := make([]float32, h.config.Hidden)
	h.read(h.config.HeadName(), int(id)*len(row), row)
	return row
}

// tokenRowsOf compares the rows that h reads. stops end replies, besides the model's and the data's stop tokens.
func (r *Run) tokenRowsOf(h head, stops ...int32) tokenRows {
	stops = slices.Concat(stops, r.Data.StopTokens())
	isStop := func(id int32) bool { return r.Data.Tokenizer.IsStop(id) || slices.Contains(stops, id) }
	return tokenRows{Vocab: int32(h.config.Vocab), Row: h.row, IsStop: isStop, PretrainedOnly: !hasChatTemplate(r.Model.Dir)}
}

func hasChatTemplate(dir string) bool {
	_, err := chat.Load(dir)
	return !errors.Is(err, chat.ErrNoTemplate)
}

// rowCopies maps rows of the LM head to the rows that they start from.
type rowCopies map[int32]int32

// apply replaces the copied rows in values, the elements of the head from first on.
func (c rowCopies) apply(h head, first int, values []float32) {
	for id, source := range c {
		start := int(id) * h.config.Hidden
		if from, to := max(start, first), min(start+h.config.Hidden, first+len(values)); from < to {
			copy(values[from-first:to-first], h.row(source)[from-start:])
		}
	}
}

// checkStopTokens finds untrained tokens that end the data's replies. It plans their
// initialization if train.init_stop_tokens is set, and warns otherwise.
func (r *Run) checkStopTokens(log func(string, ...any)) {
	if r.Model.weights == nil || len(r.Data.StopTokens()) == 0 || r.Work.Resuming && !r.Work.Train.HasReferencePass() {
		return
	} else if r.Work.Resuming { // only for the reference model of Resume.NewPairs
		log = orDiscard(nil)
	}
	h, tok := r.Model.head(), r.Data.Tokenizer
	rows := r.tokenRowsOf(h)
	untrained := slices.DeleteFunc(slices.Clone(r.Data.StopTokens()), func(id int32) bool {
		return !rows.Untrained(id) || r.hasTrainedRow(id)
	})
	for source := range int32(min(tok.VocabSize(), h.config.Vocab)) {
		if len(untrained) == 0 || !tok.IsStop(source) || rows.Untrained(source) {
			continue
		}
		r.Model.rowCopies = rowCopies{}
		for _, id := range untrained {
			if r.Plan.Adapter == nil && !r.Plan.Trains(h.config.HeadName()) {
				log("warning: the model was not pretrained on %s, which ends the replies, so with a frozen LM head it may not learn to stop; add lm_head to train.unfreeze", tok.TokenBytes(id))
			} else if r.Work.Train.InitStopTokens {
				r.Model.rowCopies[id] = source
				log("weights: %s is untrained, so it starts from the LM head's row of %s", tok.TokenBytes(id), tok.TokenBytes(source))
			} else if r.Work.Train.Generates() {
				log("warning: the model was not pretrained on %s, which ends the replies, so it may never sample it:\n  - use an instruct model\n  - or begin with supervised training", tok.TokenBytes(id))
			} else if r.Plan.Trains(h.config.HeadName()) { // otherwise a LoRA run trains the row
				log("warning: the model was not pretrained on %s, which ends the replies, so it may not learn to stop reliably; set train.init_stop_tokens to true", tok.TokenBytes(id))
			}
		}
		return
	}
}

// hasTrainedRow reports whether the adapter that the run continues has a token's row of the LM head.
func (r *Run) hasTrainedRow(id int32) bool {
	if r.Model.adapter == nil {
		return false
	}
	return r.Plan.Trains(r.Model.Config.HeadName()) || slices.Contains(r.Model.adapter.Spec.HeadRows, id) ||
		r.Model.Config.Tied && slices.Contains(r.Model.adapter.Spec.EmbedRows, id)
}

// untrainedTokens returns, in order, the tokens whose rows a LoRA run must train, because adapters
// cannot tell equal rows apart. They are the data's added tokens that are untrained in the embedding,
// or in the LM head if the model must predict them. If none is predicted they are only named, because
// some servers reject adapters with token rows.
func (r *Run) untrainedTokens(log func(string, ...any)) (ids []int32) {
	h, tok := r.Model.head(), r.Data.Tokenizer
	if r.Model.weights == nil || tok == nil || r.Work.Data.Random() || r.Work.Train.Generates() {
		return nil
	}
	// A trained head needs no rows, and PEFT has none for a head that the adapter has untied.
	if r.Plan.Trains(h.config.HeadName()) || h.config.Tied != r.Model.base.Config.Tied {
		return nil
	}
	read, predicted := usedTokens(r.Data.Train, h.config.Vocab)
	inputs, outputs := r.tokenRowsOf(h.embedding()), r.tokenRowsOf(h)
	var names []string
	needed := false
	for id := range int32(h.config.Vocab) {
		stop := slices.Contains(r.Data.StopTokens(), id)
		if !stop && !tok.Added(id) || r.Model.newTokens[id] != nil {
			continue
		}
		output := (stop || predicted[id]) && outputs.Untrained(id)
		needed = needed || output
		if output || read[id] && inputs.Untrained(id) {
			ids, names = append(ids, id), append(names, string(tok.TokenBytes(id)))
		}
	}
	if needed {
		log("weights: the base was not pretrained on %s, so their rows are trained too", strings.Join(names, ", "))
		return ids
	}
	if len(ids) > 0 {
		log("weights: the prompts have %s, which the base cannot tell from unused tokens; only full fine-tuning changes that", strings.Join(names, ", "))
	}
	return nil
}

// usedTokens reports, by token, whether it is an input that a loss depends on, and whether it is a target.
func usedTokens(set *pack.Dataset, vocab int) (read, predicted []bool) {
	read, predicted = make([]bool, vocab), make([]bool, vocab)
	pack := set.NewPack()
	for i := range set.Packs() {
		set.Read(0, i, pack)
		padding := true
		for row, target := range slices.Backward(pack.Targets) {
			if target >= 0 {
				predicted[target], padding = true, false
			}
			if id := pack.IDs[row]; !imageid.Is(id, vocab) && !padding {
				read[id] = true
			}
		}
	}
	return read, predicted
}
