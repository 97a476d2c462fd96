package chat

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestOutlineEqualsRendering(t *testing.T) {
	usesOutline := map[string]bool{hubmodel.ContentOnlyTemplate: true}
	for _, kind := range hubmodel.ThinkingKinds {
		usesOutline[hubmodel.ThinkingTemplate(kind)] = true
	}
	// These generation prompts depend on the text, which no rendering of a whole chat shows.
	for condition, uses := range map[string]bool{
		"'/no_think' in q": true, "'/no_think' in q | lower": true, "q.startswith('<a>') and q.endswith('</a>')": true,
		"q.endswith(' ')": true, "q | length > 20": false, "q.endswith(' now')": true, "q.startswith('Say ')": true,
	} {
		usesOutline["{% for m in messages %}{{ m.role }}:{{ m.content }};{% endfor %}{% set q = messages[-1].content %}"+
			"{% if add_generation_prompt %}assistant:{{ '<think></think>' if "+condition+" }}{% endif %}"] = uses
	}
	odd := []string{"", " ", "a ", "\na\n", "a /no_think", "/NO_THINK", "<a>b</a>", "x</think>y", "Say it", "go now", "\uE0000\uE000", strings.Repeat("long", 9)}
	seed := testtier.Seed(t)
	for source, uses := range usesOutline {
		template := must(newTemplate(source, nil))
		random := rand.New(rand.NewPCG(seed, 1))
		outlined := 0
		for range 200 {
			var c Conversation
			for i := range 2 + random.IntN(6) {
				m := Message{Role: []string{User, Assistant}[i%2], Content: string(rune('b' + i)), NoLoss: random.IntN(8) == 0}
				if random.IntN(4) == 0 {
					m.Content = odd[random.IntN(len(odd))]
				}
				c.Messages = append(c.Messages, m)
			}
			var got, want []Reply
			r := must(template.Trace(c))
			if !r.fillOutline(func(x Reply) { got = append(got, x) }) {
				continue
			}
			must(0, r.renderReplies(func(x Reply) { want = append(want, x) }))
			outlined++
			if !slices.Equal(got, want) {
				t.Fatalf("%s\ngot  %+v\nwant %+v", source, got, want)
			}
		}
		if (outlined > 50) != uses {
			t.Errorf("%d chats were outlined with %s", outlined, source)
		}
	}
}
