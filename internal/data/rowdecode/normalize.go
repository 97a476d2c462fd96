package rowdecode

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// plainChats is the number of chats without reasoning or calls whose rendering Normalize examines.
const plainChats = 16

// Normalize adds data.system to a chat and adapts it to the template. A missing template is
// reported later, once.
func (x *Decoder) Normalize(d *Document) error {
	if d.Tokens != nil { // recoverChat has adapted it
		return nil
	}
	if x.Options.System != "" && !slices.ContainsFunc(d.Chat.Messages, func(m chat.Message) bool { return m.Role == chat.System }) {
		d.Chat.Messages = slices.Insert(d.Chat.Messages, 0, chat.Message{Role: chat.System, Content: x.Options.System})
	}
	template, err := x.ChatTemplate()
	if err != nil {
		return nil
	}
	d.Chat.Expected = x.Options.PromptsOnly
	d.Chat.TextAnswer = x.Options.TextAnswers
	d.Chat.KeepToolText = x.Options.KeepToolText
	if err := template.Normalize(&d.Chat); err != nil {
		return err
	}
	if d.Rejected == nil && template.MatchThinking(&d.Chat) || d.Rejected != nil && template.MatchThinking(&d.Chat, &d.Rejected.Chat) {
		x.CorrectTokens(matchedThinking)
	}
	if !d.Chat.Rejected && template.MatchEpisodeThinking(&d.Chat) && !x.Options.WholeChats { // a pair has one mode already
		x.CorrectTokens(episodeThinking)
	}
	if template.RewritesReplies(d.Chat) {
		x.CorrectTokens(rewrittenReply)
	}
	if x.Options.Tools && !chat.IsEmpty(gjson.Parse(d.Chat.Tools)) {
		d.Chat.Ignored = append(d.Chat.Ignored, "the row's tool definitions, which those of the Python tools replace")
	}
	d.UsesVariables = template.UsesVariables(&d.Chat)
	// The cache key depends on this. Rendering is slow, so of plain chats only the first are examined.
	if template.HeaderMayVary() && !x.Options.LossOnAll && !slices.Contains(x.Salts, TrainedOpening) {
		special := func(m chat.Message) bool { return len(m.Extra) > 0 || strings.Contains(m.Content, "</think>") }
		if x.ChatsSeen++; (x.ChatsSeen <= plainChats || slices.ContainsFunc(d.Chat.Messages, special)) && template.TrainsOnHeader(d.Chat) {
			x.CorrectTokens(TrainedOpening)
		}
	}
	return nil
}
