package pack

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/generalprompts"
)

// Examples are packed before the weights are loaded. So a replay example is packed with placeholders for its
// longest reply, and gets its tokens later. Steps, plans and the fingerprint then need no weights.

const (
	// MinReplayPrompts is the fewest distinct prompts that were seen to keep a model's general answers.
	MinReplayPrompts = 36
	// MaxReplayPrompts bounds the time before step 1, and the replies that each checkpoint keeps.
	MaxReplayPrompts = 2000
	// minReplayTokens is the shortest reply for which a sequence must have room.
	minReplayTokens = 8
	replayWidth     = 4 // bytes of a token with its NoLoss flag
)

// replayDocument is an example that exists only in memory. Its number follows those of a token file's own documents.
type replayDocument struct {
	ReplayPrompt
	ids []byte
}

func (r *replayDocument) entry() Entry {
	return Entry{Tokens: int64(len(r.IDs) + r.MaxTokens), First: int64(len(r.IDs))}
}

// set makes the reply the only targets. The rest of the document is masked padding.
func (r *replayDocument) set(prompt, reply []int32, padding int32) {
	r.ids = r.ids[:0]
	for _, id := range prompt {
		r.ids = AppendID(r.ids, id|NoLoss, replayWidth)
	}
	for _, id := range reply {
		r.ids = AppendID(r.ids, id, replayWidth)
	}
	for range r.MaxTokens - len(reply) {
		r.ids = AppendID(r.ids, padding|NoLoss, replayWidth)
	}
}

// replayed returns nil for a document of the file itself.
func (t *File) replayed(doc int32) *replayDocument {
	if t.replay == nil || uint64(doc) < t.Documents {
		return nil
	}
	return &t.replay[uint64(doc)-t.Documents]
}

// ReplayPrompt is a prompt whose reply by the base is trained on; see Settings.Replay.
type ReplayPrompt struct {
	Key       string // identifies the prompt and its thinking mode in a checkpoint
	IDs       []int32
	MaxTokens int // of the reply, with any stop token
}

var errReplayNeedsExamples = errors.New("data.replay: the data is plain text, which has no examples; set data.whole_rows to true")

// wantedReplay returns the number of replay examples that are that share of an epoch.
func wantedReplay(share float64, own int) int {
	return int(min(math.Round(share/(1-share)*float64(own)), math.MaxInt32))
}

// addReplay appends replay examples to a training set that is yet to be packed.
func (d *Dataset) addReplay(prompts []ReplayPrompt, share float64, placeholder int32) error {
	if len(prompts) == 0 || len(d.docs) == 0 {
		return nil
	}
	d.replays = min(max(wantedReplay(share, d.Documents()), MinReplayPrompts), generalprompts.MaxReplayCopies*len(prompts))
	prompts = prompts[:min(d.replays, len(prompts))]
	longest := len(slices.MaxFunc(prompts, func(a, b ReplayPrompt) int { return len(a.IDs) - len(b.IDs) }).IDs)
	if longest+minReplayTokens > d.length {
		return fmt.Errorf("data.sequence_length: %d tokens leave no room to reply to the longest prompt of data.replay, which has %d; "+
			"add --set data.sequence_length=%d", d.length, longest, longest+generalprompts.ReplyTokens)
	}
	for i, p := range prompts {
		p.MaxTokens = min(generalprompts.ReplyTokens, d.length-len(p.IDs))
		doc := replayDocument{ReplayPrompt: p}
		doc.set(p.IDs, slices.Repeat([]int32{placeholder}, p.MaxTokens), placeholder)
		d.file.replay = append(d.file.replay, doc)
		for range (d.replays - i + len(prompts) - 1) / len(prompts) {
			d.docs = append(d.docs, int32(d.file.Documents)+int32(i))
		}
	}
	return nil
}

// packWithReplay packs the training set with any replay examples, and adds those to the fingerprint.
func (s *Sets) packWithReplay(o *Options, fingerprint io.Writer) error {
	var placeholder int32
	if len(o.Replay) > 0 {
		placeholder = append(o.Encoder.Encode(nil, "a"), 0)[0] // an ordinary token
	}
	if err := s.Train.addReplay(o.Replay, o.ReplayShare, placeholder); err != nil {
		return err
	}
	s.Train.packExamples(o)
	// The prompts are hidden until they get a reply, so that checks of the user's tokens, such as
	// the one for think blocks, do not count them.
	for i := range s.File.replay {
		r := &s.File.replay[i]
		fmt.Fprint(fingerprint, " replay ", s.Train.replays, r.IDs)
		blank := slices.Repeat([]int32{placeholder}, len(r.IDs)+r.MaxTokens)
		r.set(blank[:len(r.IDs)], blank[len(r.IDs):], placeholder)
	}
	return nil
}

// ownDocs returns the documents without those of replay.
func (d *Dataset) ownDocs() []int32 { return d.docs[:len(d.docs)-d.replays] }

// Replayed returns how many of the Documents and Tokens come from Settings.Replay.
func (d *Dataset) Replayed() (examples int, tokens int64) {
	for _, doc := range d.docs[len(d.ownDocs()):] {
		tokens += d.file.Length(doc)
	}
	return d.replays, tokens
}

// ReplayPrompts returns the distinct prompts of Settings.Replay. Their examples hold placeholders until SetReplayReply.
func (s *Sets) ReplayPrompts() (prompts []ReplayPrompt) {
	for _, r := range s.File.replay {
		prompts = append(prompts, r.ReplayPrompt)
	}
	return prompts
}

// SetReplayReply gives prompt i of ReplayPrompts its reply, which must not be empty, and is cut to MaxTokens.
// No stop token is added. It must not run concurrently with other methods.
func (s *Sets) SetReplayReply(i int, reply []int32) {
	r := &s.File.replay[i]
	r.set(r.IDs, reply[:min(len(reply), r.MaxTokens)], s.Train.EndOfText())
}

// DescribeReplay returns a line with the real share of replay, or "" if there is none. share is the wanted one.
func (s *Sets) DescribeReplay(share float64, resumed bool) string {
	if len(s.File.replay) == 0 {
		return ""
	}
	n, all := s.Train.replays, s.Train.Documents()
	line := fmt.Sprintf("replay: %d of the %d examples of an epoch (%.3g%%) are the base's own replies to %s",
		n, all, 100*float64(n)/float64(all), text.Count(len(s.File.replay), "prompt"))
	switch wanted := wantedReplay(share, all-n); {
	case resumed:
		line += ", from the checkpoint"
	case n > wanted:
		line += ", which is the minimum"
	case n < wanted && len(s.File.replay) < MaxReplayPrompts:
		line += fmt.Sprintf("; each is used at most %d times, so a higher share needs more in data.replay_prompts", generalprompts.MaxReplayCopies)
	case n < wanted:
		line += ", which is the maximum"
	}
	return line
}
