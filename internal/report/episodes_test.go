package report

import (
	"bytes"
	"encoding/json"
	"fmt"
	"html"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gofsdp/gofsdp/internal/record"
)

// withEpisodes makes files those of a run with tools and the KL term, whose tool returned result.
func withEpisodes(t *testing.T, files fstest.MapFS, result string) fstest.MapFS {
	files[metricsFile].Data = []byte("step,reward,loss,tokens_per_second,kl,tools/call_frequency,tools/failure_frequency,tools/result_limit_frequency\n" +
		"1,0,0,100,0,0.5,0.5,0\n2,1,0,100,0.0125,1.75,0.25,0.125\n")
	quoted, _ := json.Marshal(result)
	call := `{"role":"assistant","content":"","reasoning_content":"I should look.","tool_calls":[{"type":"function","function":{"name":"look","arguments":{"box":88}}}]}`
	turn := fmt.Sprintf(`%s,{"role":"tool","name":"look","content":%s},`, call, quoted)
	var lines bytes.Buffer
	for _, step := range []int{1, 1, 2, 3, 3} {
		must(t, json.NewEncoder(&lines).Encode(
			record.CompletionGroup{Step: step, Row: "boxes.jsonl:7", Prompt: "What is in box 88?", Completions: []record.Completion{
				{Messages: []byte(`[{"role":"assistant","content":"unscored"}]`)},
				{Reward: new(0.0), Tokens: 900, Limit: "iterations", Messages: []byte("[" + strings.Repeat(turn, 31) + call + "]")},
				{Reward: new(1.0), Tokens: 31, Messages: []byte("[" + turn + `{"role":"assistant","content":"A shoe."}]`)},
			}}))
	}
	files[completionsFile] = &fstest.MapFile{Data: append(lines.Bytes(), `{"step":4,"compl`...)}
	return files
}

func TestReportShowsEpisodes(t *testing.T) {
	const result = markup + "\x1b[2J"
	r := reportOf(t, withEpisodes(t, grpoFiles(t, "a", 0, 0), result))
	var out bytes.Buffer
	must(t, Print(&out, r, "text"))
	page, err := r.html()
	must(t, err)
	for _, shown := range []string{out.String(), html.UnescapeString(string(page))} {
		wantText(t, shown, "Step 3, boxes.jsonl:7", "Highest reward: 1, 31 tokens", "Lowest reward: 0", "I should look.", `look {"box":88}`, "<script>", "A shoe.",
			"3 messages", "max_tool_calling_iterations", "calls per episode", "1.75", "failed calls", "0.0125")
	}
	if strings.Contains(out.String(), "\x1b") || bytes.Count(page, []byte("<script")) != 1 {
		t.Error("the result is not escaped")
	}
	if len(r.Problems) > 0 || !bytes.Contains(page, []byte("Step 1, ")) || bytes.Contains(page, []byte("Step 2, ")) {
		t.Errorf("problems %v, groups %v", r.Problems, r.run.episodes)
	}
	hasChart := func(r *Report, name string) bool {
		return slices.ContainsFunc(r.run.learningCharts(), func(c chart) bool { return strings.HasPrefix(c.Title, name) })
	}
	for _, name := range []string{"kl", callsMetric, "tools/result_limit_frequency"} {
		if !hasChart(r, name) || hasChart(reportOf(t, grpoFiles(t, "a", 0, 0)), name) {
			t.Errorf("only a run with %s should have its chart", name)
		}
	}
}
