package jinja

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"
)

var seed = flag.Uint64("seed", 1, "seed of TestRandomTemplatesMatchJinja2")

// sample is a template with its variables. It is a case of the entries in covers.
type sample struct {
	Source    string          `json:"source"`
	Row       bool            `json:"row"`
	Variables json.RawMessage `json:"variables"`
	covers    []string
}

func (s sample) render() (string, error) {
	t, err := compile(s.Source, s.Row, nil)
	if err != nil {
		return "", err
	}
	return s.renderWith(t)
}

// renderWith renders t, which is the compiled source.
func (s sample) renderWith(t *Template) (string, error) {
	vars := map[string]Value{}
	for key, member := range gjson.ParseBytes(s.Variables).ForEach {
		vars[key.Str] = must(FromJSON(member))
	}
	return t.Render(vars, nil)
}

type outcome struct {
	Text  *string
	Error string
}

func requireEnv(t *testing.T, name string) string {
	if os.Getenv(name) == "" {
		t.Skipf("needs %s: run make test-chat", name)
	}
	return os.Getenv(name)
}

func renderWithJinja2(t *testing.T, samples []sample) (outcomes []outcome) {
	cmd := exec.CommandContext(t.Context(), requireEnv(t, "GOFSDP_PYTHON"), "../../../tools/golden/chat/templates.py")
	cmd.Stdin, cmd.Stderr = bytes.NewReader(must(json.Marshal(samples))), t.Output()
	must(0, json.Unmarshal(must(cmd.Output()), &outcomes))
	return outcomes
}

// TestRandomTemplatesMatchJinja2 requires Jinja2's text, an error where Jinja2 raises one, or
// a refusal, and that each supported construct and argument gives text at least once.
func TestRandomTemplatesMatchJinja2(t *testing.T) {
	requireEnv(t, "GOFSDP_PYTHON")
	g := randomSource{rand.New(rand.NewPCG(*seed, 0))}
	samples := slices.Concat(g.builtinSamples(), g.operatorSamples(), g.statementSamples(), g.whitespaceSamples())
	matched := map[string]int{}
	refused := 0
	failures := 0
	for i, want := range renderWithJinja2(t, samples) {
		s := samples[i]
		got, err := s.render()
		switch {
		case want.Text == nil && err != nil:
			if strings.Contains(s.Source, "raise_exception") && strings.HasSuffix(want.Error, ": "+err.Error()) {
				matched["function raise_exception"]++
				matched["function raise_exception message"]++
			}
		case want.Text != nil && IsFatal(err):
			refused++
			t.Logf("refused %s: %v", s.Source, err)
		case want.Text != nil && err == nil && got == *want.Text:
			for _, entry := range s.covers {
				matched[entry]++
			}
		default:
			text := "error " + want.Error
			if want.Text != nil {
				text = fmt.Sprintf("%q", *want.Text)
			}
			t.Errorf("%q\nwith %s\ngot  %q, %v\nwant %s", s.Source, s.Variables, got, err, text)
			if failures++; failures == 40 {
				t.Fatalf("replay with -args -seed %d", *seed)
			}
		}
	}
	for _, entry := range supportedEntries() {
		if matched[entry] == 0 {
			t.Errorf("no case of the %s gives text (seed %d)", entry, *seed)
		}
	}
	t.Logf("%d cases, of which %d are refused", len(samples), refused)
	if refused > len(samples)/50 {
		t.Errorf("%d of %d cases are refused", refused, len(samples))
	}
}

// TestExamplesMatchJinja2 checks the expected values of TestExamples.
func TestExamplesMatchJinja2(t *testing.T) {
	var samples []sample
	for _, c := range examples {
		samples = append(samples, sample{Source: c[0], Row: true, Variables: json.RawMessage(exampleRow)})
	}
	for i, want := range renderWithJinja2(t, samples) {
		if want.Text == nil || *want.Text != examples[i][1] {
			t.Errorf("%q: Jinja2 gives %s, not %q", examples[i][0], must(json.Marshal(want)), examples[i][1])
		}
	}
}

// modelSamples applies each chat template in dir to the chats of package chat.
func modelSamples(dir string) (samples []sample) {
	chats := strings.Split(strings.TrimSpace(string(must(os.ReadFile("../chat/testdata/chats.jsonl")))), "\n")
	for _, path := range must(filepath.Glob(filepath.Join(dir, "*.jinja"))) {
		source := string(must(os.ReadFile(path)))
		for i, chat := range chats {
			variables := fmt.Sprintf(`{"bos_token": "<s>", "eos_token": "</s>", "tools": null, "add_generation_prompt": %t, %s`, i%2 == 0, chat[1:])
			samples = append(samples, sample{source, false, json.RawMessage(variables), []string{filepath.Base(path)}})
		}
	}
	return samples
}

func TestModelTemplatesMatchJinja2(t *testing.T) {
	samples := modelSamples(requireEnv(t, "GOFSDP_CHAT_TEMPLATES"))
	if len(samples) == 0 {
		t.Fatal("found no templates")
	}
	var compiled *Template
	var compileErr error
	for i, want := range renderWithJinja2(t, samples) {
		s := samples[i]
		if i == 0 || s.Source != samples[i-1].Source {
			compiled, compileErr = compile(s.Source, s.Row, nil)
		}
		got, err := "", compileErr
		if err == nil {
			got, err = s.renderWith(compiled)
		}
		if want.Text == nil && err == nil || want.Text != nil && (err != nil || got != *want.Text) {
			t.Errorf("%s with %s\ngot  %q, %v\nwant %s", s.covers[0], s.Variables, got, err, must(json.Marshal(want)))
		}
	}
}

// TestModelTemplatesKeepCacheKeys covers the templates that earlier releases were tested with.
func TestModelTemplatesKeepCacheKeys(t *testing.T) {
	dir := requireEnv(t, "GOFSDP_CHAT_TEMPLATES")
	for name := range strings.FieldsSeq("qwen2 qwen2_5 qwen2_5_base qwen3 qwen3_v2 qwen3_instruct_2507 qwen3_thinking_2507 smollm2 llama3 llama3_1 llama3_2") {
		if must(Compile(string(must(os.ReadFile(filepath.Join(dir, name+".jinja")))))).Corrected() {
			t.Errorf("%s is reported as corrected", name)
		}
	}
}

func operators() []string {
	return slices.Concat([]string{"or", "and", "not"}, comparisons, slices.Concat(arithmetic...))
}

func supportedEntries() (entries []string) {
	for kind, byName := range builtins {
		for name, b := range byName {
			entries = append(entries, kind+" "+name)
			for _, param := range b.params {
				entries = append(entries, kind+" "+name+" "+param)
			}
		}
	}
	for _, op := range operators() {
		entries = append(entries, "operator "+op)
	}
	for tag := range tags {
		entries = append(entries, "tag "+tag)
	}
	for name := range loopAttributes {
		entries = append(entries, "attribute "+name)
	}
	return entries
}
