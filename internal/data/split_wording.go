package data

import (
	"context"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// wording is the fixed text of a corpus's prompts, which does not decide the split. It is removed from the
// finished documents of all sources, so equal documents get equal keys however they came by that text.
type wording struct {
	systems []string
	prompts []rowdecode.Wording
}

// systemSample is the number of chats in which a shared system prompt is looked for.
const systemSample = 100

// findWording returns none if nothing is drawn, or for HoldoutHashFull. It ignores errors, which the next full pass reports.
func (s *split) findWording(ctx context.Context) (w wording) {
	all := s.corpus.settings
	if all.HoldoutHash == HoldoutHashFull || len(all.Validation) > 0 || all.Holdout == holdOutAll {
		return w
	}
	for i := range max(len(all.Sources), 1) {
		own := all
		if len(all.Sources) > 0 {
			own = all.OfSource(i)
		}
		if own.System != "" {
			w.systems = append(w.systems, own.System)
		}
		w.prompts = append(w.prompts, own.rowOptions().Wordings()...)
	}
	// A later stage inherits the rows' own system prompt as data.system, and must still split them as this run does.
	counts, chats := map[string]int{}, 0
	_ = s.corpus.each(ctx, func(d *document) error {
		if d.Kind != rowdecode.Conversation || chats == systemSample {
			return errStop
		}
		chats++
		if m := d.Chat.Messages[0]; m.Role == chat.System {
			counts[m.Content]++
		}
		return nil
	})
	for system, n := range counts {
		if 2*n > chats {
			w.systems = append(w.systems, system)
		}
	}
	return w
}

// remove returns a copy of d without the wording, or d if there is none. The copy's hash and splitKey are still those of d.
func (w wording) remove(d *document) *document {
	if w.systems == nil && w.prompts == nil || d.Kind == rowdecode.PlainText {
		return d
	}
	bare := *d
	bare.hashedTurns = nil
	messages := slices.Clone(d.Chat.Messages)
	if len(messages) > 1 && messages[0].Role == chat.System && slices.Contains(w.systems, messages[0].Content) {
		messages = messages[1:]
	}
	bare.Chat.Messages = messages
	prompt := &bare.Prompt
	if i := slices.IndexFunc(messages, func(m chat.Message) bool { return m.Role == chat.User }); i >= 0 {
		prompt = &messages[i].Content
	}
	for _, fixed := range w.prompts {
		*prompt = fixed.Remove(*prompt)
		bare.Text = strings.TrimPrefix(bare.Text, fixed.Separator)
	}
	return &bare
}
