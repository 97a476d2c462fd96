package chat

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func randomEpisodes(r *rand.Rand) (c Conversation) {
	c.Tools = `[{"type":"function","function":{"name":"look","parameters":{"type":"object","properties":{"at":{"type":"integer"}}}}}]`
	add := func(role string, extra ...Field) {
		c.Messages = append(c.Messages, Message{Role: role, Content: fmt.Sprint("text ", r.IntN(100)), Extra: extra, NoLoss: r.IntN(9) == 0})
	}
	if r.IntN(2) == 0 {
		add(System)
	}
	for range 1 + r.IntN(2) {
		add(User)
		reasons := r.IntN(3) // never, sometimes or always
		for range 4 + r.IntN(8) {
			extra := []Field{{"tool_calls", fmt.Sprintf(`[{"type":"function","function":{"name":"look","arguments":{"at":%d}}}]`, r.IntN(9))}}
			if r.IntN(2) < reasons {
				extra = append(extra, Field{"reasoning_content", `"because"`})
			}
			add(Assistant, extra...)
			for range 1 + r.IntN(2) {
				add("tool")
			}
		}
		if r.IntN(4) > 0 {
			add(Assistant)
		}
	}
	return c
}

func TestWindowedRepliesEqualWholeRenderings(t *testing.T) {
	loop := func(turn, prompt string) string {
		return "{% for m in messages %}{{ m.role }}:" + turn + ";{% endfor %}{% if add_generation_prompt %}assistant:" + prompt + "{% endif %}"
	}
	// No window shows what the last three depend on.
	usesWindows := map[string]bool{
		hubmodel.ToolTemplate(): true, loop("{{ m.content }}", ""): true,
		loop("{{ loop.index }}{{ m.content }}", ""):                                      false,
		loop("{{ '...' if m.role == 'tool' and loop.revindex > 6 else m.content }}", ""): false,
		loop("{{ m.content }}{{ '!' if loop.last and messages | length > 9 }}", ""):      false,
	}
	for _, kind := range hubmodel.ThinkingKinds {
		usesWindows[hubmodel.ThinkingTemplate(kind)] = true
	}
	for source, uses := range usesWindows {
		template, random, windowed := must(newTemplate(source, nil)), rand.New(rand.NewPCG(testtier.Seed(t), 1)), 0
		for range 30 {
			c := randomEpisodes(random)
			template.MatchEpisodeThinking(&c)
			r := must(template.Trace(c))
			for i, w := range r.windowedReplies() {
				windowed++
				if got, want := w.reply(i), must(r.Reply(i)); got != want {
					t.Fatalf("%s\ngot  %+v\nwant %+v", source, got, want)
				}
			}
		}
		if (windowed > 50) != uses {
			t.Errorf("%d replies were rendered in windows with %s", windowed, source)
		}
	}
}
