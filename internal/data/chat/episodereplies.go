package chat

import (
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/jinja"
)

// Rendering each prompt of an agent's episode takes quadratic time. But templates print earlier calls and results in the
// same way in all those prompts, so each reply is rendered in a window: the system message, the question, and the
// messages from the previous reply on. The rest of its prompt is cut from the episode's last one. An episode takes the
// slow path unless every window reproduces its part of that prompt, and the last window its reply.

// minWindowedReplies is the size of an episode from which windows save time.
const minWindowedReplies = 6

// windowedReply is a Reply whose text is history + rest.
type windowedReply struct {
	history, rest string
	start         int // of the target in rest
}

func (w windowedReply) reply(message int) Reply {
	return Reply{Message: message, Text: w.history + w.rest, Start: len(w.history) + w.start}
}

// windowedReplies returns, by message, the replies of r's long episodes that need no rendering of their whole history.
func (r Rendering) windowedReplies() (found map[int]windowedReply) {
	question, replies := -1, []int(nil)
	finish := func() {
		if question >= 0 && len(replies) >= minWindowedReplies {
			for n, w := range r.renderEpisode(question, replies) {
				if found == nil {
					found = map[int]windowedReply{}
				}
				found[replies[1+n]] = w
			}
		}
	}
	for i, m := range r.c.Messages {
		if m.isQuestion() {
			finish()
			question, replies = i, replies[:0]
		} else if m.Role == Assistant {
			replies = append(replies, i)
		}
	}
	finish()
	return found
}

// renderEpisode returns the replies to a question, without the first and the last, or nil.
func (r Rendering) renderEpisode(question int, replies []int) (found []windowedReply) {
	end, mode := replies[len(replies)-1], r.t.ReplyThinking(r.c, replies[0])
	want, last, err := r.replyIn(end, mode)
	if err != nil || want.Unprompted || last.turns == nil {
		return nil
	}
	// historyBefore returns what the last prompt has before a reply.
	historyBefore := func(i int) string {
		if i == end {
			return strings.TrimSuffix(last.Text, last.generationPrompt())
		}
		return last.Text[:last.turns[i].Start]
	}
	_, first, err := r.replyIn(replies[0], mode)
	if err != nil || first.turns == nil || historyBefore(replies[0])+first.generationPrompt() != first.Text {
		return nil
	}
	for n, i := range replies[1:] {
		window, from := r.window(question, replies[n], i)
		reply, prompt, err := window.replyIn(from+i-replies[n], mode)
		if err != nil || reply.Unprompted || prompt.turns == nil || r.t.ReplyThinking(r.c, i) != mode {
			return nil
		}
		history, own := historyBefore(i), strings.TrimSuffix(prompt.Text, prompt.generationPrompt())
		added, ok := strings.CutPrefix(history, historyBefore(replies[n]))
		if !ok || added == "" || own[prompt.turns[from].Start:] != added || !strings.HasPrefix(reply.Text, own) || reply.Start < len(own) {
			return nil
		}
		found = append(found, windowedReply{history, reply.Text[len(own):], reply.Start - len(own)})
	}
	if found[len(found)-1].reply(end) != want {
		return nil
	}
	return found[:len(found)-1]
}

// window returns an unrendered conversation without tools: any system message, the question, and the messages from
// first to last. from is the index of first in it. Another message follows if r has one.
func (r Rendering) window(question, first, last int) (w Rendering, from int) {
	w = Rendering{t: r.t, c: r.c, values: values{indexOf: map[jinja.Value]int{}}}
	w.c.Messages, w.c.Tools = nil, ""
	add := func(i int) {
		w.values.indexOf[r.values.messages[i]] = len(w.c.Messages)
		w.values.messages = append(w.values.messages, r.values.messages[i])
		if r.values.direct != nil {
			w.values.indexOf[r.values.direct[i]] = len(w.c.Messages)
			w.values.direct = append(w.values.direct, r.values.direct[i])
		}
		w.c.Messages = append(w.c.Messages, r.c.Messages[i])
	}
	if r.c.Messages[0].Role == System {
		add(0)
	}
	add(question)
	from = len(w.c.Messages)
	for i := first; i < min(last+2, len(r.c.Messages)); i++ {
		add(i)
	}
	return w, from
}
