package data

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

// Source 0 answers with X and source 1 with Y, so each target shows where it came from.
func TestSourceSpansCoverEachTarget(t *testing.T) {
	const text, example = `{"text":"%d @@@@@@@@@@@@@@@@@@@@@@@"}`, `{"prompt":"a long prefix that all of these rows share %d","completion":"@@"}`
	o := qwenOptions(t)
	for name, rows := range map[string][2]string{
		"text":        {text, text},
		"examples":    {example, example},
		"cut text":    {example, strings.Replace(text, "@", strings.Repeat("@", 400), 1)},
		"split trees": {turnsRow("%d", strings.Repeat("@", 60)+"|@", "b", strings.Repeat("@", 60)+"|@@", "c", "@|@"), example},
		"pairs":       {`{"prompt":"shared %d","chosen":"@@","rejected":"no"}`, `{"prompt":"shared %d","chosen":"@","rejected":"no"}`},
	} {
		s := mixSettings(t, map[string]string{
			"x.jsonl": numbered(strings.ReplaceAll(rows[0], "@", "X"), 30), "y.jsonl": numbered(strings.ReplaceAll(rows[1], "@", "Y"), 30),
			"t.jinja": hubmodel.ThinkingTemplate(hubmodel.ThinkingKinds[0]),
		}, Source{Path: []string{"x.jsonl"}, Repeat: 2}, Source{Path: []string{"y.jsonl"}})
		s.Holdout = 0.4
		s.SequenceLength = 160
		s.ChatTemplate = "t.jinja"
		if name == "pairs" {
			s.Rows = rowdecode.PreferenceRows
		}
		for _, s.SharePrefixes = range []bool{false, name != "text"} {
			d, p := mustOpen(t, s, o).HeldOut, pack.NewPack(s.SequenceLength)
			p.End = make([]int32, d.Length())
			if d.Sources() != 2 || d.Packs() == 0 || name == "split trees" && !strings.Contains(d.Describe(), "repeat their history") {
				t.Fatalf("%s: %d sources and %s", name, d.Sources(), d.Describe())
			}
			for pack := range d.Packs() {
				d.Read(0, pack, p)
				for _, span := range d.SourceSpans(pack) {
					text, n := takeTargets(o.Tokenizer, p.Targets[span.Start:span.End])
					if n != span.Targets || strings.Contains(text, []string{"Y", "X"}[span.Source]) {
						t.Fatalf("%s: %+v has the %d targets %q", name, span, n, text)
					}
				}
				if text, n := takeTargets(o.Tokenizer, p.Targets); strings.ContainsAny(text, "XY") || n > 0 && !d.HasPairs() {
					t.Fatalf("%s: the targets %q are in no span", name, text)
				}
			}
		}
	}
}

// takeTargets decodes, counts and masks targets.
func takeTargets(tok *tokenizer.Tokenizer, targets []int32) (text string, n int) {
	for i, id := range targets {
		if id != pack.Masked {
			text = text + string(tok.TokenBytes(id))
			n = n + 1
			targets[i] = pack.Masked
		}
	}
	return text, n
}
