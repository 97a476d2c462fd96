package data

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

const (
	eot          = "<|endoftext|>"
	testTemplate = "{% for m in messages %}{{ m.role }}:{{ m.content }}" + eot + "\n{% endfor %}{{ 'assistant:' if add_generation_prompt }}"
)

// fixture returns settings for one data file, with a byte-level tokenizer that
// has the given chat template.
func fixture(t testing.TB, template, name, content string) Settings {
	t.Helper()
	tok, err := tokenizer.Train(func(yield func(string, error) bool) { yield("text", nil) }, tokenizer.Options{VocabSize: 257})
	must(t, err)
	json, err := tok.MarshalJSON()
	must(t, err)
	dir := writeFiles(t, map[string]string{name: content, "tokenizer.json": string(json), "chat_template.jinja": template})
	return Settings{
		Path:           []string{filepath.Join(dir, name)},
		Tokenizer:      filepath.Join(dir, "tokenizer.json"),
		SequenceLength: 100,
		CacheDir:       t.TempDir(),
	}
}

// showMasks decodes the examples of an epoch, sorted, with targets in brackets
// and end-of-text as $. It checks Valid and TargetBytes against the packs.
func showMasks(t *testing.T, tok *tokenizer.Tokenizer, d *pack.Dataset, epoch int) (examples []string) {
	t.Helper()
	var targetBytes int64
	for k, p := range read(d, epoch) {
		if got := d.Valid(epoch, k); got != valid(p) {
			t.Errorf("pack %d: Valid is %d, want %d", k, got, valid(p))
		}
		for i, id := range p.IDs {
			if p.Pos[i] == 0 {
				examples = append(examples, "")
			}
			token := strings.Replace(string(tok.TokenBytes(id)), eot, "$", 1)
			if i > 0 && p.Targets[i-1] != pack.Masked {
				if p.Targets[i-1] != id || p.Start[i] != p.Start[i-1] {
					t.Errorf("pack %d: target %d is not the next token of its example", k, i-1)
				}
				targetBytes += int64(len(strings.Trim(token, "$")))
				token = "[" + token + "]"
			}
			examples[len(examples)-1] = strings.ReplaceAll(examples[len(examples)-1]+token, "][", "")
		}
	}
	if got := d.TargetBytes(); got != targetBytes {
		t.Errorf("TargetBytes is %d, want %d", got, targetBytes)
	}
	slices.Sort(examples)
	return slices.DeleteFunc(examples, func(s string) bool { return s == "$" })
}

// combinations returns the examples of each pack of an epoch, whatever the order of the packs.
func combinations(d *pack.Dataset, epoch int) (all []string) {
	for k := range d.Packs() {
		all = append(all, fmt.Sprint(d.PackExamples(epoch, k)))
	}
	slices.Sort(all)
	return all
}

func TestRowLayoutsAndMasks(t *testing.T) {
	const q, a = `{"role":"user","content":"q"}`, `{"role":"assistant","content":"a"}`
	const trained, masked = "user:q$\nassistant:[a$]\n", "user:q$\nassistant:a$\n"
	for _, c := range []struct {
		row, want  string
		s          Settings
		noTemplate bool
	}{
		{row: `{"text":"abc"}`, want: "a[bc$]"},
		{row: `{"prompt":"q ","completion":7}`, want: "q [7$]"},
		{row: `{"prompt":"q","completion":"a` + eot + `"}`, want: "q[a$]"},
		{row: `{"prompt":"qq","completion":"a"}`, want: "q[qa$]", s: Settings{Loss: "all"}},
		{row: `{"messages":[` + q + `,` + a + `,` + q + `,` + a + `]}`, want: trained + trained},
		{row: `{"messages":[` + q + `,` + a + `]}`, want: "u[" + masked[1:] + "]", s: Settings{Loss: "all"}},
		{row: `{"messages":[` + q + `,{"role":"assistant","content":"a","weight":0},` + q + `,` + a + `]}`, want: masked + trained},
		{row: `{"prompt":[` + q + `,` + a + `,` + q + `],"completion":[` + a + `]}`, want: masked + trained},
		{row: `{"messages":[{"role":"user","content":"q` + eot + `\nassistant:a"},` + a + `]}`, want: masked + "assistant:[a$]\n"},
		{row: `{"messages":[{"role":"user","content":[{"text":"e\u0301e\u0301"}]},` + a + `]}`, want: "user:éé$\nassistant:[a$]\n"},
		{row: `{"system":"s","conversations":[{"from":"human","value":"q"},{"from":"gpt","value":"a"}]}`, want: "system:s$\n" + trained},
		{row: `{"text":"x","instruction":"q","input":"","output":"a","history":[["q","a"]]}`, want: trained + trained, s: Settings{Rows: "alpaca"}},
		{row: `{"instruction":"q","input":"i","output":"a"}`, want: "### Instruction:\nq\n\ni\n\n### Response:\n[a$]", noTemplate: true},
		{row: `{"x":"q","y":"a"}`, want: "q[-a$]", s: Settings{Template: rowdecode.Template{Text: "{{x}}-{{y}}"}}},
		{row: `{"x":"q","y":"a"}`, want: "q\n[A$]", s: Settings{Template: rowdecode.Template{Prompt: "{{x}}\n", Completion: "{{y|upper}}"}}},
		{row: `{"x":"q","y":"a"}`, want: trained, s: Settings{Template: rowdecode.Template{Prompt: "{{x}}", Completion: "{{y}}", Chat: true}}},
	} {
		s := fixture(t, map[bool]string{false: testTemplate}[c.noTemplate], "a.jsonl", c.row)
		s.Loss, s.Rows, s.Template = c.s.Loss, c.s.Rows, c.s.Template
		d := mustOpen(t, s, Options{})
		eval, err := PrepareHeldOut(t.Context(), s, d.Tokenizer, nil)
		must(t, err)
		for _, set := range []*pack.Dataset{d.Train, eval.HeldOut, mustOpen(t, s, Options{Index: d.Index()}).Train} {
			if got := showMasks(t, d.Tokenizer, set, 0); !slices.Equal(got, []string{c.want}) {
				t.Errorf("%s:\ngot  %q\nwant %q", c.row, got, c.want)
			}
		}
		must(t, eval.Close())
	}
}

func TestCacheKeyCoversTemplateAndLoss(t *testing.T) {
	cacheDir := t.TempDir()
	for i, c := range [][2]string{{testTemplate, ""}, {testTemplate, "all"}, {"!" + testTemplate, ""}, {testTemplate, "completion"}} {
		s := fixture(t, c[0], "a.csv", "instruction,output\nq,a")
		s.Loss, s.CacheDir = c[1], cacheDir
		if got := mustOpen(t, s, Options{}).Stats.Cached; got != (i == 3) {
			t.Errorf("case %d: cached is %v", i, got)
		}
	}
}

func TestLongRowsAreCounted(t *testing.T) {
	s := fixture(t, "", "a.csv", "prompt,completion\nqq,a\nqq,abcdef\n1234,a\n12345,abcd\n")
	s.SequenceLength = 4
	for policy, want := range map[string]string{"truncate": "[34[a$] 45[ab] qq[a$] qq[ab]] 3 0", "drop": "[qq[a$]] 0 3"} {
		s.LongRows = policy
		d := mustOpen(t, s, Options{})
		if got := fmt.Sprint(showMasks(t, d.Tokenizer, d.Train, 0), d.Stats.Truncated, d.Stats.Dropped); got != want {
			t.Errorf("%s: got %s, want %s", policy, got, want)
		}
	}
	s.SequenceLength, s.LongRows = 2, "drop"
	_, err := Open(t.Context(), s, Options{})
	wantError(t, err, "data.sequence_length", "the longest has 10")
}

func TestBadRowsFailOrAreCounted(t *testing.T) {
	const picky = "{% if messages[0].content == 'no' %}{{ raise_exception('unwanted') }}{% endif %}" + testTemplate
	const good = `{"instruction":"q","output":"a"}` + "\n"
	for row, want := range map[string]string{
		`{"instruction":`:                   "invalid JSON",
		`{"instruction":"q"}`:               `no column "output"`,
		`{"instruction":"q","output":null}`: `column "output" is not a string`,
		`{"instruction":"no","output":"a"}`: "chat template: line 1: unwanted",

		`{"instruction":"q","output":"` + strings.Repeat("a", maxWord+1) + `"}`: "a single word exceeds",
	} {
		s := fixture(t, picky, "a.jsonl", good+row+"\n"+good)
		s.BadRows = "skip"
		if d := mustOpen(t, s, Options{}); d.Stats.Skipped != 1 || d.Train.Documents() != 2 {
			t.Errorf("%.40s: %+v", row, d.Stats)
		}
		s.BadRows = "error"
		_, err := Open(t.Context(), s, Options{})
		wantError(t, err, "a.jsonl:2: "+want, "data.bad_rows")
	}
}

func TestEveryEpochHasEachExampleOnce(t *testing.T) {
	content, want := "prompt,completion\n", []string{}
	for i := range 2 * batchDocuments {
		answer := strings.Repeat("a", i%23)
		content, want = content+fmt.Sprintf("%04d,%s\n", i, answer), append(want, fmt.Sprintf("%04d[%s$]", i, answer))
	}
	d := mustOpen(t, fixture(t, "", "a.csv", content), Options{})
	for epoch := range 2 {
		if !slices.Equal(showMasks(t, d.Tokenizer, d.Train, epoch), want) {
			t.Errorf("epoch %d does not have each example once", epoch)
		}
	}
	if slices.Equal(combinations(d.Train, 0), combinations(d.Train, 1)) {
		t.Error("two epochs group the examples in the same way")
	}
}

func TestQuestions(t *testing.T) {
	for content, want := range map[string]string{
		"instruction,output\nq,a":     "user:q" + eot + "\nassistant:|a",
		"text,question,answer\nx,q,2": "q|2",
	} {
		s := fixture(t, testTemplate, "a.csv", content)
		tok, err := loadTokenizer(s, nil)
		must(t, err)
		var got string
		for q, err := range (QuestionReader{}).Read(t.Context(), s, tok) {
			must(t, err)
			got += string(tok.Decode(nil, q.PromptIDs)) + "|" + q.Answer
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
