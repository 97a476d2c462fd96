package chat

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// assistantTurn finds the expected spans in chats without typed markers.
var assistantTurn = regexp.MustCompile(`(?s)(?:<\|im_start\|>assistant\n|assistant<\|end_header_id\|>\n\n)(.*?<\|(?:im_end|eot_id)\|>)`)

func TestModelTemplatesMatchTransformers(t *testing.T) {
	python, dir := os.Getenv("GOFSDP_PYTHON"), os.Getenv("GOFSDP_CHAT_TEMPLATES")
	if python == "" || dir == "" {
		t.Skip("needs transformers and the models' templates: run make test-chat")
	}
	const chats = "testdata/chats.jsonl"
	var paths []string
	for _, name := range []string{"qwen2_5", "qwen2_5_base", "qwen3", "qwen3_v2", "qwen3_instruct_2507", "qwen3_5_think", "qwen3_5_nothink", "qwen3_6", "qwen3_8", "smollm2", "llama3", "llama3_2"} {
		paths = append(paths, filepath.Join(dir, name+".jinja"))
	}
	cmd := exec.CommandContext(t.Context(), python, append([]string{"../../../tools/golden/chat/render.py", chats}, paths...)...)
	cmd.Stderr = t.Output()
	var want [][][2]string // empty where the template raises an error
	must(0, json.Unmarshal(must(cmd.Output()), &want))
	for i, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			template := must(newTemplate(string(must(os.ReadFile(path))), map[string]string{"bos_token": "<s>", "eos_token": "</s>"}))
			for row, err := range (rows.Source{Path: chats}).Read(rows.Options{}) {
				checkRendering(t, template, must(row, err), want[i][0])
				want[i] = want[i][1:]
			}
		})
	}
}

// checkOmissions compares the omissions with what the test chats are known to hold.
func checkOmissions(t *testing.T, r Rendering, row rows.Row) {
	var want bool
	for _, word := range []string{"why", "hm", "Dims", "Both."} {
		want = want || strings.Contains(row.JSON(), word) && !strings.Contains(r.Text, word)
	}
	if got := r.Omitted(); want != (len(got) > 0) {
		t.Errorf("%s: omitted %q in %q", row.Where(), got, r.Text)
	}
}

func checkRendering(t *testing.T, template *Template, row rows.Row, want [2]string) {
	c := must(FromRow(row))
	for i, generationPrompt := range []bool{false, true} {
		if got, err := template.Render(c, generationPrompt); got != want[i] {
			t.Errorf("%s: %v\ngot  %q\nwant %q", row.Where(), err, got, want[i])
		}
	}
	text, spans, err := template.RenderSpans(c)
	if err != nil && c.Tools != "" && !strings.Contains(want[0], `"dim"`) {
		return // the template drops or rejects the tool calls
	}
	if r, err := template.Trace(c); err == nil {
		checkOmissions(t, r, row)
	}
	var turns []string
	for _, match := range assistantTurn.FindAllStringSubmatch(want[0], -1) {
		turns = append(turns, match[1])
	}
	if row.Has("typed_markers") {
		all := assistantTurn.FindAllStringSubmatchIndex(want[0], -1)
		turns = []string{strings.TrimSuffix(want[0][all[len(all)-1][2]:], "\n")}
	}
	if strings.HasSuffix(t.Name(), "qwen3_8.jinja") { // every turn has the opening, so it is part of the header
		for i, turn := range turns {
			turns[i] = strings.TrimPrefix(strings.TrimPrefix(turn, "<think>\n"), "\n</think>\n\n")
		}
	}
	if got := spanTexts(text, spans); text != want[0] || !slices.Equal(got, turns) {
		t.Errorf("%s: %v\ngot spans %q\nwant      %q", row.Where(), err, got, turns)
	}
}
