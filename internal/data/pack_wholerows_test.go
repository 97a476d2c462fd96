package data

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// textRows returns JSONL with texts of those numbers of tokens, end-of-text included, for a tokenizer of bytes.
func textRows(lengths ...int) (jsonl string, texts []string) {
	for i, n := range lengths {
		text := strings.Repeat(fmt.Sprintf("%03d%c", i, 'a'+i%26), n)[:n-1]
		jsonl, texts = jsonl+fmt.Sprintf("{\"text\": %q}\n", text), append(texts, text)
	}
	return jsonl, texts
}

// segments returns the text of each run of positions that attend to each other in an epoch, with the target
// of its last position. End-of-text is $.
func segments(tok *tokenizer.Tokenizer, d *pack.Dataset, epoch int) (all []string) {
	for _, p := range read(d, epoch) {
		for i, target := range p.Targets {
			switch {
			case target == pack.Masked:
				continue
			case p.Pos[i] == 0:
				all = append(all, string(tok.TokenBytes(p.IDs[i])))
			}
			all[len(all)-1] += strings.Replace(string(tok.TokenBytes(target)), "<|endoftext|>", "$", 1)
		}
	}
	slices.Sort(all)
	return all
}

func TestWholeRowsCutOnlyLongRowsAndKeepEveryTarget(t *testing.T) {
	const length = 32
	random := rand.New(rand.NewPCG(1, 2))
	lengths := []int{2, length - 1, length, length + 1, 2*length - 1, 2 * length, 10 * length}
	for range 60 {
		lengths = append(lengths, 5+random.IntN(length-4))
	}
	rows, texts := textRows(lengths...)
	var want []string
	for _, text := range texts {
		for text += "$"; len(text) > length; text = text[length-1:] {
			want = append(want, text[:length])
		}
		want = append(want, text)
	}
	slices.Sort(want)
	for name, change := range map[string]func(*Settings){
		"path":       func(*Settings) {},
		"other keys": func(s *Settings) { s.LongRows, s.SharePrefixes = dropLongRows, true },
		"source":     func(s *Settings) { s.Path, s.Sources = nil, []Source{{Path: s.Path, LongRows: dropLongRows}} },
	} {
		s, o := rowSettings(t, "a.jsonl", rows+`{"text": ""}`), Options{Tokenizer: baseTokenizer(t, "")}
		s.WholeRows = true
		s.SequenceLength = length
		s.Holdout = 0.3
		change(&s)
		d, log := openLogged(t, s, o)
		o.Index = d.Index()
		indexed, _ := openLogged(t, s, o)
		longer, err := d.Repack(t.Context(), 10*length)
		must(t, err)
		defer longer.Close()
		repacked, err := longer.Repack(t.Context(), length)
		must(t, err)
		defer repacked.Close()
		for epoch, d := range []*Data{d, indexed, repacked} {
			got := slices.Sorted(slices.Values(append(segments(d.Tokenizer, d.Train, epoch), segments(d.Tokenizer, d.HeldOut, 0)...)))
			if !slices.Equal(got, want) || !d.Train.HasExamples() || !d.Train.IsPlainText() || d.Stats.Truncated > 0 {
				t.Errorf("%s, epoch %d: got %q, want %q", name, epoch, got, want)
			}
		}
		n := longer.Train.Documents() + longer.HeldOut.Documents()
		if n != len(texts) || !strings.Contains(log, "dropped 1 of 68 examples: the text is empty") {
			t.Errorf("%s: %d rows in long sequences; logged:\n%s", name, n, log)
		}
	}
}

func TestWholeRowsChangesOnlyPackingOfPlainText(t *testing.T) {
	var rows strings.Builder
	for i := range 40 {
		fmt.Fprintf(&rows, `{"text": "%d%s<|endoftext|>%[2]s<|im_end|>"}`+"\n", i, strings.Repeat("x", i))
	}
	s, o := rowSettings(t, "a.jsonl", rows.String()), Options{Tokenizer: baseTokenizer(t, "")}
	s.SequenceLength, s.Validation = 24, rowSettings(t, "b.jsonl", strings.ReplaceAll(rows.String(), "xx", "yy")).Path
	stream, _ := openLogged(t, s, o)
	s.WholeRows = true
	whole, _ := openLogged(t, s, o)
	if !whole.Stats.Cached || whole.Fingerprint == stream.Fingerprint ||
		len(whole.StopTokens()) != 1 || !slices.Equal(whole.TextLengths(), stream.TextLengths()) {
		t.Errorf("got %+v with the stop tokens %v", whole.Stats, whole.StopTokens())
	}
	if got, want := whole.HeldOut.TargetBytes(), stream.HeldOut.TargetBytes(); got != want {
		t.Errorf("%d bytes of targets, want %d", got, want)
	}

	s = rowSettings(t, "pairs.jsonl", `{"prompt": "a", "completion": "b"}`)
	without, _ := openLogged(t, s, o)
	s.WholeRows = true
	if with, _ := openLogged(t, s, o); with.Fingerprint != without.Fingerprint || with.Train.IsPlainText() {
		t.Error("data.whole_rows changed prompt/completion pairs")
	}
}

func TestWarningOfCutRows(t *testing.T) {
	short, texts := textRows(slices.Repeat([]int{19}, 60)...)
	long, _ := textRows(append(slices.Repeat([]int{70}, 60), slices.Repeat([]int{25}, 30)...)...)
	files := map[string]string{}
	for i, text := range texts {
		files[fmt.Sprint(i, ".txt")] = text
	}
	for name, c := range map[string]struct {
		rows   string
		change func(*Settings)
		warns  bool
	}{
		"short rows":       {short, func(*Settings) {}, true},
		"whole rows":       {short, func(s *Settings) { s.WholeRows = true }, false},
		"few cuts":         {short, func(s *Settings) { s.SequenceLength = 512 }, false},
		"no cuts":          {short, func(s *Settings) { s.SequenceLength = 38 }, false},
		"mostly long rows": {long, func(*Settings) {}, false},
		"text files":       {short, func(s *Settings) { s.Path = []string{filepath.Join(writeFiles(t, files), "*.txt")} }, false},
	} {
		s := rowSettings(t, "a.jsonl", c.rows)
		s.SequenceLength = 32
		c.change(&s)
		if _, log := openLogged(t, s, Options{Tokenizer: baseTokenizer(t, "")}); strings.Contains(log, "set data.whole_rows") != c.warns {
			t.Errorf("%s: logged:\n%s", name, log)
		}
	}
}
