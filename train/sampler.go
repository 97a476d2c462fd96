package train

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/train/internal/task"
)

// sampler extends replies token by token, and decides where they end.
type sampler struct {
	chooser
	tok       *tokenizer.Tokenizer
	stops     []int32 // in addition to the tokenizer's
	maxTokens int
	timer     *passTimer // for generateReply; may be nil
}

func newSampler(tok *tokenizer.Tokenizer, stops []int32, s Sample, seed uint64) sampler {
	return sampler{chooser{temperature: s.Temperature, topP: s.TopP, seed: seed}, tok, stops, s.Tokens, nil}
}

// partialReply is a reply while it is generated.
type partialReply struct {
	Reply
	text []byte
	room int // free positions of the KV cache after the prompt
}

func (r *partialReply) finish() Reply {
	r.Text = strings.ToValidUTF8(string(r.text), "\uFFFD")
	return r.Reply
}

// next draws a token, adds it to r and passes it to emit, which may be nil. If the reply has
// ended, it sets r.FinishReason and returns false.
func (s *sampler) next(r *partialReply, logits []float32, emit func([]byte)) (id int32, more bool, err error) {
	if id, isFinite := task.Argmax(logits); !isFinite {
		return 0, false, exit.WithCause(fmt.Errorf("the model gives %v as a logit: its weights are not finite, or overflow", logits[id]), exit.CauseNotFinite)
	}
	if id = s.choose(logits); s.tok.IsStop(id) || slices.Contains(s.stops, id) {
		r.FinishReason = FinishStop
		return 0, false, nil
	}
	token := s.tok.TokenBytes(id)
	if r.text = append(r.text, token...); emit != nil {
		emit(token)
	}
	switch r.Tokens++; {
	case r.Tokens >= s.maxTokens:
		r.FinishReason = FinishLength
	case r.Tokens > r.room: // the last token needs no position
		r.FinishReason = FinishContext
	}
	return id, r.FinishReason == "", nil
}

// chooser draws tokens from logits. Draw i of a seed is always the same.
type chooser struct {
	temperature, topP float64
	seed, draws       uint64

	ids   []int32   // of tokens that may be drawn, likeliest first
	probs []float64 // of the vocabulary
}

// choose returns a token; the greatest logit must be finite. Temperature 0 takes the likeliest, the lowest of
// equals; otherwise softmax(logits/temperature) is cut to the likeliest tokens
// that together reach topP (Holtzman et al., arXiv 1904.09751).
func (c *chooser) choose(logits []float32) int32 {
	likeliest, _ := task.Argmax(logits)
	if c.temperature == 0 {
		return likeliest
	}
	best := logits[likeliest]
	if len(c.probs) != len(logits) {
		c.ids, c.probs = make([]int32, 0, len(logits)), make([]float64, len(logits))
	}
	var sum float64
	for i, l := range logits {
		c.probs[i] = math.Exp(float64(l-best) / c.temperature)
		sum += c.probs[i]
	}
	// Tokens below this have less than 1−topP together, so that the others reach
	// topP without them; most of a large vocabulary need not be sorted.
	least := (1 - c.topP) * sum / float64(2*len(logits))
	c.ids = c.ids[:0]
	for i, p := range c.probs {
		if p >= least {
			c.ids = append(c.ids, int32(i))
		}
	}
	slices.SortFunc(c.ids, func(a, b int32) int {
		return cmp.Or(cmp.Compare(c.probs[b], c.probs[a]), cmp.Compare(a, b))
	})
	kept, mass := 0, 0.0
	for kept < len(c.ids) && (kept == 0 || mass < c.topP*sum) {
		mass += c.probs[c.ids[kept]]
		kept++
	}
	c.draws++
	u := float64(device.Random(c.seed, 0, c.draws)>>11) / (1 << 53) * mass
	for _, id := range c.ids[:kept] {
		if u -= c.probs[id]; u < 0 {
			return id
		}
	}
	return c.ids[kept-1]
}
