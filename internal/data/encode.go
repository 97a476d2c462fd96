package data

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/imageid"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// documentEncoder also knows the model's BOS and end-of-text tokens.
type documentEncoder interface {
	pack.Encoder
	EncodeDocument(dst []int32, text string) []int32
	EndOfText() (int32, bool)
}

// encodeBatch tokenizes a batch's documents into its ids and entries.
func (b *builder) encodeBatch(x *batch) error {
	x.IDs, x.Entries, x.More = x.IDs[:0], x.Entries[:0], x.More[:0]
	x.rejected = badRows{}
	x.failures = map[int]error{}
	x.omitted = omittedParts{}
	for i := range x.docs {
		d := &x.docs[i]
		var ids []int32
		var first, branch int
		images := d.allImages()
		err := b.corpus.images.verifyImages(images)
		if err == nil && d.Rejected != nil {
			ids, first, branch, err = b.encodePair(x, d)
		} else if err == nil {
			ids, err = b.encode(x, d)
		}
		if errors.Is(err, errRepliesDiffer) {
			return err
		} else if errors.Is(err, chat.ErrNoSpans) && d.Rejected != nil {
			return fmt.Errorf("data.chat_template: %w; set another template", err)
		} else if errors.Is(err, chat.ErrNoSpans) {
			return d.file.source.prefix().reword(fmt.Errorf("data.loss: %w; set data.loss to all", err))
		}
		if err != nil {
			if err := b.settingsOf(d).rejectRow(d.Row.Bad(err)); isSkippable(err) {
				x.failures[i] = err
			} else if err != nil {
				return d.file.blame(err)
			}
			ids = append(ids[:0], b.endOfText)
			x.rejected.add(d.Row.Bad(err))
			x.replies, x.forks = x.replies[:0], nil
		}
		e := pack.Entry{Tokens: int64(len(ids)), Forks: int64(len(x.forks))}
		for _, flagged := range ids {
			id := flagged &^ pack.NoLoss
			x.IDs = pack.AppendID(x.IDs, flagged, b.width)
			if len(images) > 0 && imageid.Is(id, b.corpus.images.settings.Vocab) {
				continue
			}
			if int(id) >= len(b.lengths) {
				return fmt.Errorf("data.tokenizer: it gives id %d for %s, outside its vocabulary of %d", id, d.file.name, len(b.lengths))
			}
			e.Bytes += int64(b.lengths[id])
			x.MaxID = max(x.MaxID, id)
		}
		for _, f := range x.forks {
			x.IDs = pack.AppendID(pack.AppendID(x.IDs, int32(f.At), b.width), int32(f.Depth), b.width)
		}
		for _, reply := range x.replies {
			b.addEnding(&x.endings, ids[reply.Start:reply.End], d.Kind == rowdecode.Conversation || d.GeneratedChat)
		}
		if d.Rejected != nil {
			e.First, e.Branch = int64(first), int64(branch)
		} else if d.isExample() {
			e.First = int64(1 + slices.IndexFunc(ids[1:], func(id int32) bool { return id&pack.NoLoss == 0 }))
		} else if b.corpus.scanned.Examples {
			e.Branch = pack.PlainMark
			if len(ids) > 1 || d.continued {
				e.First = 1
			}
		} else if len(ids) > 0 {
			if !d.more {
				e.Bytes -= int64(b.lengths[b.endOfText])
			}
			e.First = min(e.Bytes, int64(b.lengths[ids[0]]))
		}
		x.Entries, x.More, x.scratch = append(x.Entries, e), append(x.More, d.more), ids
	}
	return nil
}

func (b *builder) settingsOf(d *document) *Settings {
	return &b.corpus.decoderOf(d.file.source).settings
}

// encode returns a document's tokens in x.scratch, flagged with noLoss where
// masked. It sets x.replies and x.forks.
func (b *builder) encode(x *batch, d *document) ([]int32, error) {
	ids := x.scratch[:0]
	text := d.Text
	ended := false
	x.replies = x.replies[:0]
	x.forks = nil
	if !d.more {
		text, ended = cutAfterEnd(text, b.corpus.endToken)
	}
	switch {
	case d.Tokens != nil:
		return b.encodeTokens(x, d)
	case d.Kind == rowdecode.Conversation:
		c, _ := d.escapedChat(b.corpus.tokenizer)
		ids, err := b.encodeChat(x, c, b.settingsOf(d).Loss == lossOnAll)
		if err != nil || d.images == nil {
			return ids, err
		}
		return b.expandTree(x, ids, d.images)
	case d.GeneratedChat && d.images != nil:
		return b.expandTree(x, b.encodeGeneratedChat(x, d), d.images)
	case d.GeneratedChat:
		return b.encodeGeneratedChat(x, d), nil
	case d.Kind == rowdecode.PromptCompletion:
		// The prompt is tokenized on its own, as it is at inference time.
		ids = b.maskPrompt(d, b.encoder.EncodeDocument(ids, d.Prompt))
		prompt := len(ids)
		ids = b.encoder.Encode(ids, text)
		ended, x.replies = len(ids) > prompt, append(x.replies, chat.Span{Start: prompt, End: len(ids)})
	case d.continued:
		ids = b.encoder.Encode(ids, text)
	default:
		ids = b.encoder.EncodeDocument(ids, text)
	}
	if d.more || ended && ids[len(ids)-1] == b.endOfText {
		return ids, nil
	}
	return append(ids, b.endOfText), nil
}

func (b *builder) maskPrompt(d *document, ids []int32) []int32 {
	if b.settingsOf(d).Loss != lossOnAll {
		for i := range ids {
			ids[i] |= pack.NoLoss
		}
	}
	return ids
}

// encodeChat tokenizes a chat. If all its tokens are trained on, it has no prompts, and is rendered whole.
func (b *builder) encodeChat(x *batch, c chat.Conversation, all bool) ([]int32, error) {
	rendering, err := b.template.Trace(c)
	if err != nil {
		return nil, err
	}
	text := rendering.Text
	spans, err := rendering.Spans()
	if err != nil && !all {
		return nil, err
	}
	if longWord(text) >= 0 {
		return nil, errLongWord
	}
	if c.Images() > 0 {
		if err := c.CheckPads(text); err != nil {
			return nil, err
		}
	}
	var ids []int32
	if all || b.corpus.settings.ChatRendering == wholeChats {
		ids = b.encodeWhole(x, text, spans, all)
	} else if ids, err = b.encodeReplies(x, &rendering, spans); err != nil {
		return nil, err
	}
	if len(ids) == 0 {
		return nil, errors.New("the chat template's output is empty")
	}
	x.omitted.add(rendering.Omitted())
	return ids, nil
}

// encodeWhole tokenizes a rendered chat at once, as transformers does. A token is
// trained on if it overlaps an assistant span, or if all is set.
func (b *builder) encodeWhole(x *batch, text string, spans []chat.Span, all bool) []int32 {
	ids := b.encoder.Encode(x.scratch[:0], text)
	if !b.decodesTo(ids, text) {
		b.normalizeSpans(text, spans)
	}
	start, replyEnd := 0, -1
	for i, id := range ids {
		for len(spans) > 0 && spans[0].End <= start {
			spans = spans[1:]
		}
		end := start + len(b.encoder.TokenBytes(id))
		if len(spans) > 0 && end > spans[0].Start {
			if spans[0].End != replyEnd {
				replyEnd, x.replies = spans[0].End, append(x.replies, chat.Span{Start: i})
			}
			x.replies[len(x.replies)-1].End = i + 1
		} else if !all {
			ids[i] |= pack.NoLoss
		}
		start = end
	}
	return ids
}

func (b *builder) decodesTo(ids []int32, text string) bool {
	for _, id := range ids {
		var ok bool
		if text, ok = strings.CutPrefix(text, string(b.encoder.TokenBytes(id))); !ok {
			return false
		}
	}
	return text == ""
}

// normalizeSpans converts offsets in text to offsets in its decoded tokens,
// which differ if the tokenizer applied NFC or dropped bytes.
func (b *builder) normalizeSpans(text string, spans []chat.Span) {
	from, decoded := 0, 0
	advance := func(to int) int {
		for _, id := range b.encoder.Encode(nil, text[from:to]) {
			decoded += len(b.encoder.TokenBytes(id))
		}
		from = to
		return decoded
	}
	for i, s := range spans {
		spans[i] = chat.Span{Start: advance(s.Start), End: advance(s.End)}
	}
}

// encodePair returns a pair's tokens and its entry's first and branch; see pack/pairs.go. A pair
// with an empty answer or identical ones has no targets.
func (b *builder) encodePair(x *batch, d *document) (ids []int32, first, branch int, err error) {
	dropped := []int32{b.endOfText | pack.NoLoss, b.endOfText | pack.NoLoss}
	x.replies = x.replies[:0]
	x.forks = nil
	if d.HasNoAnswer() || d.Rejected.HasNoAnswer() {
		return dropped, 0, 0, nil
	}
	var sides, plain [2][]int32 // plain has no mask
	batches, before := [2]*batch{x, {}}, x.omitted
	for i, side := range []document{*d, d.rejectedSide()} {
		if d.Implicit { // the prompt may end inside a token
			side.Prompt, side.Text = "", side.Prompt+side.Text
		}
		if ids, err = b.encode(batches[i], &side); err != nil {
			return ids, 0, 0, err
		}
		for len(ids) > 0 && ids[len(ids)-1]&pack.NoLoss != 0 {
			ids = ids[:len(ids)-1]
		}
		sides[i] = ids
		for _, id := range ids {
			plain[i] = append(plain[i], id&^pack.NoLoss)
		}
	}
	if x.omitted.Chats == before.Chats { // a pair counts once
		x.omitted.merge(batches[1].omitted)
	}
	x.omitted.Unprompted = min(x.omitted.Unprompted+batches[1].omitted.Unprompted, before.Unprompted+1)
	chosen, rejected := sides[0], sides[1]
	first = commonPrefixLen(plain[0], plain[1])
	if !d.Implicit {
		isTarget := func(id int32) bool { return id&pack.NoLoss == 0 }
		first = min(first, slices.IndexFunc(chosen, isTarget), slices.IndexFunc(rejected, isTarget))
	}
	for _, f := range slices.Concat(x.forks, batches[1].forks) { // the sides share only the trunk of all their replies
		first = min(first, int(f.Depth)+1)
	}
	if first = max(first, 1); slices.Equal(plain[0], plain[1]) || first >= min(len(chosen), len(rejected)) {
		x.replies, x.forks = x.replies[:0], nil
		return dropped, 0, 0, nil
	}
	for i := range first {
		chosen[i] |= pack.NoLoss
		rejected[i] |= pack.NoLoss
	}
	for _, f := range batches[1].forks {
		x.forks = append(x.forks, pack.Fork{At: f.At + int64(len(chosen)-first+1), Depth: f.Depth})
	}
	return append(chosen, rejected[first-1:]...), first, len(chosen), nil
}
