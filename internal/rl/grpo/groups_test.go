package grpo

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestSavedCompletionsStayWithinFileSizeLimit(t *testing.T) {
	for _, rollouts := range []int{1, 500, 4096, 4097, 1_000_000} {
		total, saved := 0, 0
		for i := range rollouts {
			total, saved = total+groupBudget(i, rollouts), saved+min(groupBudget(i, rollouts), 1)
		}
		if total > runGroupBytes || rollouts <= 4096 && saved != rollouts || saved < min(rollouts, 2048) {
			t.Errorf("%d of %d rollouts save %d bytes", saved, rollouts, total)
		}
	}
}

func TestShortenGroupKeepsBothEnds(t *testing.T) {
	text := "First " + strings.Repeat("<é\x00>", 5000) + " the answer is 42"
	for _, size := range []int{2, 8, 1024} {
		g := record.CompletionGroup{Prompt: text, Completions: slices.Repeat([]record.Completion{{Text: text}}, size)}
		short := shortenGroup(g, minRolloutGroupBytes)
		line, err := json.Marshal(short)
		if err != nil {
			t.Fatal(err)
		}
		if len(line) >= minRolloutGroupBytes || len(short.Completions)+short.Omitted != size ||
			size <= 8 && short.Omitted > 0 || g.Completions[0].Text != text {
			t.Errorf("%d completions: got %d bytes, without %d of them", size, len(line), short.Omitted)
		}
		got := short.Completions[0].Text
		if !strings.HasPrefix(got, "First") || !strings.HasSuffix(got, "answer is 42") || !strings.Contains(got, "bytes omitted") {
			t.Errorf("%d completions: the text is %q", size, got)
		}
	}
}

func TestShortenGroupShortensMessages(t *testing.T) {
	content, _ := json.Marshal("First " + strings.Repeat(`"é\`, 5000) + " last")
	messages := `[{"role":"tool","name":"look","content":` + string(content) + `}]`
	short := shortenGroup(record.CompletionGroup{
		Completions: []record.Completion{{Messages: json.RawMessage(messages)}},
	}, minRolloutGroupBytes)
	got := short.Completions[0].Messages
	if !json.Valid(got) || len(got) > minRolloutGroupBytes || !strings.HasPrefix(string(got),
		`[{"role":"tool","name":"look","content":"First`) || !strings.HasSuffix(string(got), ` last"}]`) {
		t.Errorf("got %s", got)
	}
}
