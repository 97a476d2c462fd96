package data

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// Each of these would train something else than the user means.
func TestWrongDataIsRefusedUnlessAllowed(t *testing.T) {
	const greeted = `{"messages": [{"role": "user", "content": "Hi"}, {"role": "assistant", "content": "Hello"}, ` +
		`{"role": "user", "content": "Q%d"}, {"role": "assistant", "content": "A"}]}`
	const lfs = "version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 9\n"
	for _, c := range []struct {
		name, check, want string
		files             map[string]string
		edit              func(*Settings)
	}{
		{
			"greeting in validation", AllowLeakedRows, "without the 9 of 9 rows that data.validation",
			map[string]string{"d/a.jsonl": numbered(greeted, 9), "v.jsonl": chatRow("user", "Hi", "assistant", "Hello")},
			func(s *Settings) { s.Validation = []string{"v.jsonl"} },
		},
		{
			"fractional weights", AllowUnusedData, "values other than 0 and 1",
			map[string]string{"d/a.jsonl": `{"messages": [{"role": "user", "content": "Q"}, {"role": "assistant", "content": "A", "weight": 0.1}]}`},
			nil,
		},
		{
			"pairs without prompts", AllowBadPrompts, "no prompt in 2 of 2 rows",
			map[string]string{"d/a.jsonl": numbered(`{"prompt": "", "chosen": "A%d", "rejected": "B"}`, 2)},
			func(s *Settings) { s.Rows = rowdecode.PreferenceRows },
		},
		{"LFS pointer", "", "a Git LFS pointer", map[string]string{"d/book.txt": lfs}, nil},
		{
			"source without targets", AllowUnusedData, "data.sources.1.path: nothing of q.jsonl is trained on",
			map[string]string{"d/a.jsonl": pingRow, "q.jsonl": chatRow("user", "Q")},
			func(s *Settings) {
				s.Path, s.Sources = nil, []Source{{Path: []string{"d"}}, {Path: []string{"q.jsonl"}}}
			},
		},
		{
			"reply in another column", AllowUnusedData, `column "response" is not trained on`,
			map[string]string{"d/a.jsonl": withColumns(turnsRow("q", "a", "r"), `"response": "The real reply."`)},
			nil,
		},
		{
			"template without tools", AllowTemplateMismatch, `leaves out part of 1 of 1 example: "tools"`,
			map[string]string{"d/a.jsonl": withColumns(pingRow, `"tools": [{"name": "lookup"}]`)},
			nil,
		},
		{
			"template without an end token", AllowTemplateMismatch, "will not learn to stop",
			map[string]string{"d/a.jsonl": pingRow, "t.jinja": "{% for m in messages %}{{ m.content }}{% endfor %}"},
			func(s *Settings) { s.ChatTemplate = "t.jinja" },
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
			t.Chdir(writeFiles(t, c.files))
			s := Settings{Path: []string{"d"}, SequenceLength: 256, Tokenizer: TokenizerModel, CacheDir: t.TempDir()}
			if c.edit != nil {
				c.edit(&s)
			}
			for range 2 { // the cache must not hide the problem
				_, err := Open(t.Context(), s, o)
				wantError(t, err, c.want, c.check)
			}
			if c.check == "" {
				return
			}
			s.Allow = []string{c.check}
			if _, log := openLogged(t, s, o); !strings.Contains(log, "warning") {
				t.Errorf("%s is allowed without a warning:\n%s", c.check, log)
			}
		})
	}
}
