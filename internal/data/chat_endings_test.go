package data

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

const turnTemplate = "{% for m in messages %}<|im_start|>{{ m.role }}\n{{ m.content }}" +
	"{% for c in m.tool_calls or [] %}<call>{{ c.function.name }} {{ c.function.arguments | tojson }}</call>{% endfor %}<|im_end|>\n{% endfor %}"

// baseTokenizer is byte-level, stops at <|endoftext|> and has the given chat template, if any.
func baseTokenizer(t testing.TB, template string) *tokenizer.Tokenizer {
	t.Helper()
	special := []string{"<|endoftext|>", "<|im_start|>", "<|im_end|>", "<|box|>", "<|eom|>"}
	tok, err := tokenizer.Train(func(func(string, error) bool) {}, tokenizer.Options{VocabSize: 256 + len(special), SpecialTokens: special})
	must(t, err)
	file, err := tok.MarshalJSON()
	must(t, err)
	dir := writeFiles(t, map[string]string{"tokenizer.json": string(file), "tokenizer_config.json": `{"eos_token": "<|endoftext|>"}`, "chat_template.jinja": template})
	tok, err = tokenizer.Load(filepath.Join(dir, "tokenizer.json"))
	must(t, err)
	return tok
}

// rowSettings reads one file and holds nothing out.
func rowSettings(t testing.TB, name, content string) Settings {
	t.Helper()
	path := filepath.Join(writeFiles(t, map[string]string{name: content}), name)
	return Settings{Path: []string{path}, SequenceLength: 512, Tokenizer: TokenizerModel, CacheDir: t.TempDir()}
}

func openLogged(t testing.TB, s Settings, o Options) (*Data, string) {
	t.Helper()
	var l lines
	o.Log = l.log
	d, err := Open(t.Context(), s, o)
	must(t, err)
	t.Cleanup(func() { must(t, d.Close()) })
	return d, l.String()
}

// openAllowed is openLogged with checks that only warn, as for a checkpoint of v0.12.
func openAllowed(t testing.TB, s Settings, o Options) (*Data, string) {
	t.Helper()
	s.Allow = []string{AllowAll}
	return openLogged(t, s, o)
}

// markedText decodes all documents, with [brackets] around what is trained on.
func markedText(d *Data) string {
	var b strings.Builder
	for doc := range int32(d.File.Documents) {
		trained := false
		for i := range d.File.Length(doc) {
			id := d.File.Token(doc, i)
			if trained != (id&pack.NoLoss == 0) {
				b.WriteString(map[bool]string{false: "[", true: "]"}[trained])
				trained = !trained
			}
			b.Write(d.Tokenizer.TokenBytes(id &^ pack.NoLoss))
		}
		if trained {
			b.WriteString("]")
		}
	}
	return b.String()
}

func stopNames(d *Data) string {
	return string(d.Tokenizer.Decode(nil, d.StopTokens()))
}

const pingRow = `{"messages": [{"role": "user", "content": "Ping?"}, {"role": "assistant", "content": "Pong."}]}` + "\n"

func TestStopTokens(t *testing.T) {
	const callRow = `{"messages": [{"role": "user", "content": "Q"}, {"role": "assistant", "tool_calls": [{"function": {"name": "f", "arguments": {}}}]}]}`
	callsEndApart := strings.Replace(turnTemplate, "<|im_end|>", "{{ '<|eom|>' if m.tool_calls else '<|im_end|>' }}", 1)
	for _, c := range []struct {
		name, template, rows, want string
		columns                    rowdecode.Template
	}{
		{name: "chat", template: turnTemplate, rows: pingRow, want: "<|im_end|>"},
		{name: "typed marker", template: turnTemplate, rows: strings.Replace(pingRow, "Pong", "a<|im_end|>b", 1), want: "<|im_end|>"},
		{name: "call", template: callsEndApart, rows: pingRow + callRow, want: "<|im_end|><|eom|>"},
		{
			name:     "columns",
			template: turnTemplate,
			rows:     `{"q": "Q", "a": "A"}`,
			columns:  rowdecode.Template{Prompt: "{{ q }}", Completion: "{{ a }}", Chat: true},
			want:     "<|im_end|>",
		},
		{name: "completion", template: turnTemplate, rows: `{"prompt": "Q<|im_end|>", "completion": "A<|im_end|>\n"}`, want: "<|im_end|>"},
		{name: "plain completion", template: turnTemplate, rows: `{"prompt": "Q<|im_end|>", "completion": "A"}`},
		{name: "token inside completions", rows: `{"prompt": "Q", "completion": "A<|box|>B<|box|>"}`},
		{name: "label token", rows: `{"prompt": "Q", "completion": "<|box|>"}`},
		{name: "rendered chat", rows: `{"text": "Q<|im_end|>\nA<|im_end|>\n"}`, want: "<|im_end|>"},
	} {
		for _, loss := range []string{"completion", lossOnAll} {
			t.Run(c.name+"/"+loss, func(t *testing.T) {
				s, o := rowSettings(t, "a.jsonl", c.rows), Options{Tokenizer: baseTokenizer(t, c.template)}
				s.Loss, s.Template = loss, c.columns
				fresh, log := openLogged(t, s, o)
				cached, _ := openLogged(t, s, o)
				must(t, os.RemoveAll(cache{dir: s.CacheDir}.notesPath(fresh.File.Key)))
				withoutNotes, _ := openLogged(t, s, o)
				o.Index = fresh.Index()
				indexed, _ := openLogged(t, s, o)
				for i, d := range []*Data{fresh, cached, withoutNotes, indexed} {
					if got := stopNames(d); got != c.want || d.Stats.Cached != (i > 0 && d != withoutNotes) {
						t.Errorf("opening %d: stops at %q, want %q; cached %v", i, got, c.want, d.Stats.Cached)
					}
				}
				if strings.Contains(log, "warning") {
					t.Error(log)
				}
			})
		}
	}
}

func TestTokenThatClosesAnswersDoesNotStop(t *testing.T) {
	special := []string{"<|endoftext|>", "<|im_start|>", "<|im_end|>", "<|box_start|>", "<|box_end|>", "<ref>", "</ref>", "<|done|>"}
	trained, err := tokenizer.Train(func(func(string, error) bool) {},
		tokenizer.Options{VocabSize: 256 + len(special), SpecialTokens: special})
	must(t, err)
	file, err := trained.MarshalJSON()
	must(t, err)
	const box = "<|box_start|>(1,2),(3,4)<|box_end|>"
	for _, eos := range []string{"<|endoftext|>", "<|im_end|>"} {
		dir := writeFiles(t, map[string]string{"tokenizer.json": string(file), "tokenizer_config.json": `{"eos_token": "` + eos + `"}`, "chat_template.jinja": turnTemplate})
		tok, err := tokenizer.Load(filepath.Join(dir, "tokenizer.json"))
		must(t, err)
		for row, want := range map[string]string{
			strings.Replace(pingRow, "Pong.", box, 1):         "<|im_end|>",
			strings.Replace(pingRow, "Pong.", "A<|done|>", 1): "<|im_end|>",
			`{"prompt": "Q", "completion": "` + box + `"}`:    "",
			`{"prompt": "Q", "completion": "A<|done|>"}`:      "<|done|>",
			`{"text": "A <ref>cat</ref>"}`:                    "",
		} {
			s, o := rowSettings(t, "a.jsonl", row), Options{Tokenizer: tok}
			fresh, _ := openLogged(t, s, o)
			cached, _ := openLogged(t, s, o)
			if stopNames(fresh) != want || stopNames(cached) != want || !cached.Stats.Cached {
				t.Errorf("%s with EOS %s: stops at %q, and from the cache at %q; want %q", row, eos, stopNames(fresh), stopNames(cached), want)
			}
		}
	}
}

func TestSingleEndToken(t *testing.T) {
	for _, c := range []struct {
		name, content, want string
		corrected           bool
	}{
		{"a.jsonl", `{"text": "Done."}`, "[Done.<|endoftext|>]", false},
		{"a.jsonl", `{"text": "Done.<|endoftext|>"}`, "[Done.<|endoftext|>]", true},
		{"a.txt", "A<|endoftext|>B<|endoftext|>\n", "[A<|endoftext|>B<|endoftext|>]", true},
		{"a.jsonl", `{"prompt": "Q", "completion": "A<|endoftext|>"}`, "Q[A<|endoftext|>]", false},
		{"a.jsonl", `{"prompt": "Q", "completion": "A<|endoftext|>\n"}`, "Q[A<|endoftext|>]", true},
	} {
		s := rowSettings(t, c.name, c.content)
		s.SequenceLength = 4
		d, _ := openLogged(t, s, Options{Tokenizer: baseTokenizer(t, "")})
		if got := markedText(d); got != c.want || slices.Contains(d.Corrections(), rowdecode.SingleEndToken) != c.corrected {
			t.Errorf("%s: got %q with corrections %q, want %q", c.content, got, d.Corrections(), c.want)
		}
	}
}

func TestThinkBlockInEveryTurn(t *testing.T) {
	const turns = "{% for m in messages %}{{ m.role }}:{% if m.role == 'assistant' %}<think>{{ m.reasoning_content or '' }}</think>{% endif %}{{ m.content }}<|im_end|>{% endfor %}"
	thought := strings.Replace(pingRow, `"Pong."`, `"Pong.", "reasoning_content": "R"`, 1)
	for _, c := range []struct {
		prompt, row, want string
		corrected         bool
	}{
		{"assistant:", thought, "assistant:[<think>R</think>Pong.", true},
		{"assistant:<think>", thought, "assistant:<think>[R</think>Pong.", false},
		{"assistant:", pingRow, "assistant:[<think></think>Pong.", false},
	} {
		tok := baseTokenizer(t, turns+"{% if add_generation_prompt %}"+c.prompt+"{% endif %}")
		d, _ := openLogged(t, rowSettings(t, "a.jsonl", c.row), Options{Tokenizer: tok})
		got := markedText(d)
		if !strings.Contains(got, c.want) || slices.Contains(d.Corrections(), rowdecode.TrainedOpening) != c.corrected {
			t.Errorf("got %q with corrections %q, want %q", got, d.Corrections(), c.want)
		}
	}
}

func TestChatTemplateSetting(t *testing.T) {
	const usesEOS = "{% for m in messages %}{{ m.role }}:{{ m.content + eos_token }}{% endfor %}"
	dir := writeFiles(t, map[string]string{
		"turns.jinja": turnTemplate, "foreign.jinja": strings.ReplaceAll(turnTemplate, "im_end", "eot_id"), "empty/config.json": "{}",
		"instruct/tokenizer_config.json": `{"eos_token": "<|im_end|>", "chat_template": "` + usesEOS + `"}`,
	})
	o := Options{Tokenizer: baseTokenizer(t, "")}
	for _, c := range []struct{ path, trained, stop, warning string }{
		{"turns.jinja", "[Pong.<|im_end|>]", "<|im_end|>", ""},
		{"instruct", "[Pong.<|endoftext|>]", "<|endoftext|>", `eos_token is "<|im_end|>"`},
		{"foreign.jinja", "[Pong.<|eot_id|>]", "", `"<|eot_id|>", which is not a single special token`},
	} {
		s := rowSettings(t, "a.jsonl", pingRow)
		s.ChatTemplate = filepath.Join(dir, c.path)
		d, log := openAllowed(t, s, o)
		if got := markedText(d); !strings.Contains(got, c.trained) || stopNames(d) != c.stop {
			t.Errorf("%s: got %q, which stops at %q", c.path, got, stopNames(d))
		}
		if !strings.Contains(log, c.warning) || strings.Contains(log, "warning") != (c.warning != "") {
			t.Errorf("%s: log %q, want %q", c.path, log, c.warning)
		}
		indexed, _ := openAllowed(t, s, Options{Tokenizer: o.Tokenizer, Index: d.Index()})
		if source := indexed.ChatTemplate(); source != d.ChatTemplate() || !strings.HasPrefix(source, "{% for m") {
			t.Errorf("%s: source %q", c.path, source)
		}
	}
	for _, path := range []string{"", filepath.Join(dir, "empty"), filepath.Join(dir, "missing.jinja")} {
		s := rowSettings(t, "a.jsonl", pingRow)
		s.ChatTemplate = path
		_, err := Open(t.Context(), s, o)
		wantError(t, err, "data.chat_template", path)
	}
}
