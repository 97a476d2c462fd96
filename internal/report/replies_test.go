package report

import (
	"encoding/json"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/record"
)

func withReplies(f *fixture) {
	f.ExportedStep = 40
	f.HeldOutSamples = []record.HeldOutSample{
		{
			Prompt: "<s>Be brief.\nWho?</s>\nA:", Expected: "Ada",
			Base:  record.Reply{Text: "It is hard to say who it was,\nbut", Tokens: 9, FinishReason: "length"},
			Tuned: record.Reply{Text: "Ada | Bo", Tokens: 3, FinishReason: "stop"},
		},
		{Prompt: "<s>Be brief.\nWhy?</s>\nA:", Expected: "Rain", Tuned: record.Reply{FinishReason: "stop"}},
	}
}

func TestRepliesAreSideBySide(t *testing.T) {
	r := reportWith(t, withReplies)
	wantText(t, printed(t, r, "text"), `<s>Be brief.\nPROMPT</s>\nA:`, "TUNED (STEP 40)",
		"Who?    Ada       It is hard to say who ", " Ada | Bo\n                  it was,\n", "but (cut off after 9", "(not recorded: the run", "(empty reply)")
	wantText(t, printed(t, r, "markdown"), "| Prompt | Expected | Base | Tuned (step 40) |", "| Who? | Ada | It is hard", `tokens; raise train.sample.tokens) | Ada \| Bo |`)
}

func TestEqualPromptsWithEmbeddedImages(t *testing.T) {
	r := reportWith(t, func(f *fixture) {
		for _, hash := range []string{"ab", "cd"} {
			images := []record.SampleImage{{File: "cache/images/" + strings.Repeat(hash, 32)}}
			f.HeldOutSamples = append(f.HeldOutSamples, record.HeldOutSample{Prompt: "Which?\n", Images: images})
		}
	})
	out := printed(t, r, "markdown")
	wantText(t, out, "embedded-ababab", "embedded-cdcdcd")
	if strings.Count(out, "Which?") != 2 || strings.Contains(out, "PROMPT") {
		t.Errorf("the rows do not have the whole prompt:\n%s", out)
	}
}

func TestRepliesPrintNoControlCharacters(t *testing.T) {
	const controls = "a\x1b[2J\r\b\t\x7f\u009b\u202e\u2028z"
	sample := record.HeldOutSample{
		Prompt: controls, Expected: controls,
		Base: record.Reply{Text: controls, FinishReason: controls}, Tuned: record.Reply{Text: strings.Repeat(controls, 99), FinishReason: "stop"},
	}
	r := reportWith(t, func(f *fixture) { f.HeldOutSamples = []record.HeldOutSample{sample} })
	for _, format := range []string{"text", "markdown", "json"} {
		out := printed(t, r, format)
		if i := strings.IndexFunc(out, func(r rune) bool { return r != '\n' && !unicode.IsGraphic(r) }); i >= 0 {
			t.Errorf("%s output has a control character: %.20q", format, out[i:])
		}
	}
	var decoded struct {
		Samples []record.HeldOutSample `json:"held_out_samples"`
	}
	must(t, json.Unmarshal([]byte(printed(t, r, "json")), &decoded))
	if !reflect.DeepEqual(decoded.Samples, []record.HeldOutSample{sample}) {
		t.Errorf("JSON changed the samples: %+v", decoded.Samples)
	}
}

func TestSharedEnds(t *testing.T) {
	for _, c := range []struct{ a, b, prefix, suffix string }{
		{"system\nWho?<end>\n", "system\nWhy?<end>\n", "system\n", "<end>\n"},
		{"é?", "è?", "", ""},
		{"a\n", "a\nb\n", "a\n", ""},
		{"a\nb", "a\nb", "", ""}, // redaction can make prompts equal
	} {
		if prefix, suffix := sharedEnds([]record.HeldOutSample{{Prompt: c.a}, {Prompt: c.b}}); prefix != c.prefix || suffix != c.suffix {
			t.Errorf("%q and %q share %q and %q, want %q and %q", c.a, c.b, prefix, suffix, c.prefix, c.suffix)
		}
	}
}

func TestLearningPrecedesInfrastructure(t *testing.T) {
	r := reportWith(t, withReplies)
	page, err := r.html()
	must(t, err)
	for out, order := range map[string]string{
		string(page):          "Learning on.*Task result.*held-out loss.*Replies to.*Learning rate.*Gradient norm.*Deployment.*tokens/s",
		printed(t, r, "text"): "Learning on.*Task result.*held-out loss.*Replies to.*Deployment.*tokens/s",
	} {
		if !regexp.MustCompile("(?s)" + order).MatchString(out) {
			t.Errorf("want the order %s in:\n%s", order, out)
		}
	}
}
