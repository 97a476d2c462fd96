package data

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestEpisodeTrainsInOneThinkingMode(t *testing.T) {
	testtier.Long(t)
	const result = "<tool_response>r</tool_response>"
	o := qwenOptions(t)
	corrected := func(d *Data) bool { return strings.Contains(fmt.Sprint(d.Corrections()), "share a thinking mode") }
	for _, kind := range hubmodel.ThinkingKinds {
		for _, row := range []string{
			turnsRow("Q", "R|call", result, "A"),
			turnsRow("Q", "call", result, "R|A"),
			strings.Replace(turnsRow("Q", "R|call", "r", "A"), `"user","content":"r"`, `"tool","content":"r"`, 1),
		} {
			d := mustOpen(t, chatSettings(t, kind, row), o)
			if on, off := d.ThinkingReplies(); on+off == 0 { // the template has no switch
				if corrected(d) {
					t.Errorf("%s: the fingerprint changed", kind)
				}
				continue
			}
			explicit := mustOpen(t, chatSettings(t, kind, `{"chat_template_kwargs":{"enable_thinking":true},`+row[1:]), o)
			got, _ := trainedReplies(t, d, showReply)
			want, _ := trainedReplies(t, explicit, showReply)
			if !slices.Equal(got, want) || !corrected(d) || corrected(explicit) {
				t.Errorf("%s: got %q with %q, want %q with %q", kind, got, d.Corrections(), want, explicit.Corrections())
			}
		}
		whole := chatSettings(t, kind, turnsRow("Q", "R|call", result, "A"))
		whole.ChatRendering = wholeChats
		for _, s := range []Settings{whole, chatSettings(t, kind, turnsRow("Q", "R|A", "Q2", "call", result, "B"))} {
			if corrected(mustOpen(t, s, o)) {
				t.Errorf("%s: the fingerprint of %+v changed", kind, s)
			}
		}
	}
}

func TestAnswerForPythonStaysText(t *testing.T) {
	const template = `{% for m in messages %}{{ m.role }}:{{ m.content }}{% for c in m.tool_calls or [] %}<tool_call>{{ c.function | tojson }}</tool_call>` +
		`{% endfor %}<|im_end|>{% endfor %}{% if add_generation_prompt %}assistant:{% endif %}`
	const call = `{"name": "f", "arguments": {}}` + "\n"
	o := qwenOptions(t)
	for calls := 1; calls <= 2; calls++ {
		answer := "<tool_call>\n" + strings.Repeat(call, calls) + "</tool_call>"
		row := fmt.Sprintf(`{"prompt":%s,"reward_model":{"ground_truth":%q}}`, userQuestion, answer)
		s := chatSettings(t, template, row).ForPrompts(8, "auto")
		if _, err := Open(t.Context(), s, o); strings.Contains(fmt.Sprint(err), "the expected answer: a call") != (calls == 2) {
			t.Errorf("%d calls for a built-in scorer: %v", calls, err)
		}
		s.TextAnswers = true
		for range 2 { // the second is from the cache
			d := mustOpen(t, s, o)
			got := d.Prompts.Train[0].Answer
			if got != answer || slices.Contains(d.Corrections(), chat.TextAnswerCorrection) != (calls == 2) {
				t.Errorf("got %q with %q, want %q", got, d.Corrections(), answer)
			}
		}
	}
}

func TestGreetingMayFollowASystemPrompt(t *testing.T) {
	const needsQuestion = "{% if messages | selectattr('role', 'eq', 'user') | list | length == 0 %}{{ raise_exception('No question') }}{% endif %}"
	o := qwenOptions(t)
	row := chatRow("system", "Be brief.", "assistant", "Hello!", "user", "Q", "assistant", "A")
	for _, kind := range hubmodel.ThinkingKinds {
		for _, check := range []string{"", needsQuestion} {
			d, log := openLogged(t, chatSettings(t, check+hubmodel.ThinkingTemplate(kind), row), o)
			if got := markedText(d); !strings.Contains(got, "Hello!<|im_end|>]") || strings.Contains(log, "different prompt") {
				t.Errorf("%s: trained %q\n%s", kind, got, log)
			}
		}
	}
}
