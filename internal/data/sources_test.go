package data

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

func numbered(format string, n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format+"\n", i)
	}
	return b.String()
}

// mixSettings enters a directory with chats.jsonl, qa.csv, book.txt and more files.
func mixSettings(t *testing.T, more map[string]string, sources ...Source) Settings {
	files := map[string]string{
		"chats.jsonl": numbered(`{"messages":[{"role":"user","content":"c%02d"},{"role":"assistant","content":"yes"}]}`, 40),
		"qa.csv":      "q,a\n" + numbered("q%02d,no", 30),
		"book.txt":    numbered("line %03d", 100),
	}
	maps.Copy(files, more)
	t.Chdir(writeFiles(t, files))
	return Settings{Sources: sources, SequenceLength: 64, Tokenizer: TokenizerModel, CacheDir: t.TempDir()}
}

var (
	chatSource = Source{Path: []string{"chats.jsonl"}}
	qaSource   = Source{Path: []string{"qa.csv"}, Template: SourceTemplate{Prompt: "{{ q }}:", Completion: "{{ a }}"}}
	bookSource = Source{Path: []string{"book.txt"}}
)

func (s Source) with(limit, repeat int) Source {
	s.Limit, s.Repeat = limit, repeat
	return s
}

// documentTexts counts the documents of a set by their text.
func documentTexts(d *pack.Dataset) map[string]int {
	counts := map[string]int{}
	for doc := range d.Entries() {
		var b strings.Builder
		d.Decode(doc, func(text []byte, _ bool) { b.Write(text) })
		counts[b.String()]++
	}
	return counts
}

// epochTargets counts the targets of an epoch's packs by their token.
func epochTargets(t *testing.T, d *pack.Dataset, epoch int) (counts map[int32]int, total int64) {
	counts, p := map[int32]int{}, pack.NewPack(d.Length())
	p.End = make([]int32, d.Length())
	for k := range d.Packs() {
		d.Read(epoch, k, p)
		targets := slices.DeleteFunc(slices.Clone(p.Targets), func(id int32) bool { return id == pack.Masked })
		total += int64(len(targets))
		if len(targets) != d.Valid(epoch, k) {
			t.Errorf("pack %d has %d targets, and Valid says %d", k, len(targets), d.Valid(epoch, k))
		}
		for _, id := range targets {
			counts[id]++
		}
	}
	return counts, total
}

func TestSourcesMixChatsTemplatesAndText(t *testing.T) {
	s := mixSettings(t, nil, chatSource.with(10, 0), qaSource.with(0, 3), bookSource)
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	for _, s.SharePrefixes = range []bool{false, true} {
		d, log := openLogged(t, s, o)
		// A reply and an answer have their end token. The book has 900 bytes, of which the first is no target.
		want := []pack.SourceStats{
			{Name: "chats.jsonl", Documents: 10, HeldOutDocuments: 0, TrainedTokens: 10 * 4, Share: 40.0 / 1210},
			{Name: "qa.csv", Documents: 90, HeldOutDocuments: 0, TrainedTokens: 90 * 3, Share: 270.0 / 1210},
			{Name: "book.txt", Documents: 15, HeldOutDocuments: 0, TrainedTokens: 900, Share: 900.0 / 1210},
		}
		if !slices.Equal(d.Sources(), want) || strings.Contains(log, "warning") {
			t.Errorf("got %+v, want %+v; log: %s", d.Sources(), want, log)
		}
		id := func(text string) int32 { return o.Tokenizer.Encode(nil, text)[0] }
		for epoch := range 2 {
			counts, total := epochTargets(t, d.Train, epoch)
			if total != 1210 || counts[id("y")] != 10 || counts[id("o")] != 90 || counts[id("\n")] != 100 || counts[id("q")] != 0 {
				t.Errorf("epoch %d has %d targets: %v", epoch, total, counts)
			}
		}
		var shown strings.Builder
		must(t, d.Inspect(&shown, 2))
		for _, part := range []string{"90         0             270  22.3%  qa.csv, 3 times", "example 2 of source 1, 7 tokens:\n  masked      4  \"q01:\"", "example 1 of source 2, 901 tokens"} {
			if !strings.Contains(shown.String(), part) {
				t.Errorf("missing %q in:\n%s", part, &shown)
			}
		}
		other := mustOpen(t, s, Options{Tokenizer: o.Tokenizer, Index: d.Index()})
		if !slices.Equal(docsOf(other.Train), docsOf(d.Train)) || !slices.Equal(other.Sources(), want) {
			t.Errorf("the index gives %+v", other.Sources())
		}
	}
}

func TestSourcesAreHeldOutBeforeTheyAreRepeated(t *testing.T) {
	s := mixSettings(t, nil, qaSource.with(0, 4), bookSource.with(0, 2), chatSource.with(1, 0))
	s.Holdout = 0.3
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	for s.Seed = range 6 { // some seeds draw the whole book, or the only chat
		d, log := openLogged(t, s, o)
		trained, stats := documentTexts(d.Train), d.Sources()
		for text, n := range documentTexts(d.HeldOut) {
			if n != 1 || trained[text] != 0 {
				t.Errorf("seed %d: %q is held out %d times, and trained on %d times", s.Seed, text, n, trained[text])
			}
		}
		qa, book := stats[0], stats[1]
		if qa.HeldOutDocuments == 0 || qa.Documents != 4*(30-qa.HeldOutDocuments) || stats[2].Documents != 1 ||
			book.HeldOutDocuments == 0 || math.Abs(float64(book.TrainedTokens)-2*630) > 20 || strings.Contains(log, "warning") {
			t.Errorf("seed %d: got %+v; log: %s", s.Seed, stats, log)
		}
	}
}

func TestSourceLimitIsASeededSampleOfUsableRows(t *testing.T) {
	source := Source{Path: []string{"a.jsonl"}, Limit: 20, BadRows: skipBadRows}
	s := mixSettings(t, map[string]string{"a.jsonl": numbered(`{"text":"%03d"}`+"\nbroken", 100)}, source)
	o := Options{Tokenizer: baseTokenizer(t, "")}
	sample := func() []string {
		d := mustOpen(t, s, o)
		var texts []string
		for text := range documentTexts(d.Train) {
			texts = append(texts, text)
		}
		slices.Sort(texts)
		if len(texts) != min(s.Sources[0].Limit, 100) || s.MaxBytes == 0 && d.Stats.Skipped != 100 {
			t.Fatalf("got %q with %+v", texts, d.Stats)
		}
		return texts
	}
	first := sample()
	if !slices.Equal(sample(), first) || first[0] > "030" || first[19] < "070" {
		t.Errorf("the sample %q changes or is not spread", first)
	}
	s.Seed = 1
	if slices.Equal(sample(), first) {
		t.Error("the seed does not change the sample")
	}
	s.MaxBytes = 3 * 30
	if sample()[19] > "029" {
		t.Error("the sample goes beyond data.max_bytes")
	}
	s.MaxBytes, s.Sources[0].Limit = 0, 101
	sample()
}

func TestSourceSettingsAreInTheFingerprint(t *testing.T) {
	s := mixSettings(t, nil, chatSource)
	s.Holdout = 0.2
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	single := s
	single.Sources, single.Path = nil, chatSource.Path
	if mustOpen(t, s, o).Fingerprint != mustOpen(t, single, o).Fingerprint {
		t.Error("one source differs from the same data.path")
	}
	seen := map[string]int{}
	for i, change := range []func(*Source){
		func(*Source) {}, func(s *Source) { s.Limit = 9 }, func(s *Source) { s.Repeat = 2 }, func(s *Source) { s.Repeat = 3 },
		func(s *Source) { s.Loss = lossOnAll }, func(s *Source) { s.LongRows = dropLongRows }, func(s *Source) { s.System = new("S") },
		func(s *Source) { s.Template.Chat = new(true) },
	} {
		s.Sources = []Source{chatSource, qaSource}
		change(&s.Sources[1])
		fingerprint := mustOpen(t, s, o).Fingerprint
		if earlier, ok := seen[fingerprint]; ok {
			t.Errorf("changes %d and %d have one fingerprint", earlier, i)
		}
		seen[fingerprint] = i
	}
}

func TestSourceOverrides(t *testing.T) {
	plain, text := qaSource.with(1, 0), Source{Path: []string{"qa.csv"}, Limit: 1, Rows: "text", TextKey: "a"}
	plain.Template.Chat = new(false)
	plain.System = new("")
	plain.Loss = lossOnAll
	s := mixSettings(t, map[string]string{"qa.csv": "q,a\nX,Y"}, Source{Path: []string{"qa.csv"}}, plain, text)
	s.Template, s.System = rowdecode.Template{Prompt: "{{ a }}", Completion: "{{ q }}", Chat: true}, "S"
	got := strings.NewReplacer("<|im_start|>", "<", "<|im_end|>", ">", "<|endoftext|>", "$", "\n",
		"/").Replace(markedText(mustOpen(t, s, Options{Tokenizer: baseTokenizer(t, turnTemplate)})))
	if want := "<system/S>/<user/Y>/<assistant/[X>]/[X:Y$][Y$]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLeakageAcrossSources(t *testing.T) {
	same := Source{Path: []string{"same.jsonl"}}
	s := mixSettings(t, map[string]string{"same.jsonl": numbered(`{"prompt":"c%02d","completion":"yes"}`, 40)}, chatSource, same)
	s.Holdout = 0.3
	d, log := openLogged(t, s, Options{Tokenizer: baseTokenizer(t, turnTemplate)})
	want := 0 // rows that only one of the sources holds out
	for row := range 40 {
		if d.held.Has(row) != d.held.Has(40+row) {
			want++
		}
	}
	if want == 0 || d.Stats.LeakedHeldOut != want || !strings.Contains(log, "are trained on") {
		t.Errorf("%d rows leak, want %d; log: %s", d.Stats.LeakedHeldOut, want, log)
	}
}

func TestSourcesOfPairs(t *testing.T) {
	mapped := Source{
		Path:     []string{"qa.csv"},
		Limit:    2,
		Repeat:   2,
		Template: SourceTemplate{Prompt: "{{ q }}", Chosen: "{{ a }}", Rejected: "{{ a | upper }}"},
	}
	s := mixSettings(t, map[string]string{"a.jsonl": `{"prompt":"Q","chosen":"a","rejected":"b"}`}, Source{Path: []string{"a.jsonl"}}, mapped)
	s.Rows = rowdecode.PreferenceRows
	d := mustOpen(t, s, Options{Tokenizer: baseTokenizer(t, "")})
	if got := packedPairs(t, d, 0); got[0] != "Q[a$] Q[b$]" || strings.Count(got[1], "[NO$]") != 2 || d.Sources()[1].TrainedTokens != 4*6 {
		t.Errorf("got %q and %+v", got, d.Sources())
	}
}

func TestSourceErrorsNameTheSource(t *testing.T) {
	s := mixSettings(t, map[string]string{"bad.jsonl": "{\"text\":\"a\"}\n{", "empty.txt": ""})
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	for want, source := range map[string]Source{
		"data.sources.1.path: bad.jsonl:2: invalid JSON: unexpected end of JSON input (to leave out such rows, set data.sources.1.bad_rows to skip)": {Path: []string{"bad.jsonl"}, Limit: 1},

		`data.sources.1.path: qa.csv:2: found the columns ["q" "a"]`:          {Path: []string{"qa.csv"}},
		"data.sources.1.path: lstat none.csv: no such file":                   {Path: []string{"none.csv"}},
		"data.sources.1.path: the corpus is empty":                            {Path: []string{"empty.txt"}},
		"data.sources.1.path: no text is named":                               {},
		"data.sources.1.path: random tokens cannot be mixed":                  {Path: []string{"random"}},
		"data.sources.1.system: the rows are neither":                         {Path: []string{"book.txt"}, System: new("S")},
		"data.sources.1.template.prompt: needs data.sources.1.template.compl": {Path: []string{"qa.csv"}, Template: SourceTemplate{Prompt: "{{ q }}"}},
		"data.sources.1: preference pairs need train.objective: dpo":          {Path: []string{"qa.csv"}, Rows: rowdecode.PreferenceRows},
	} {
		s.Sources = []Source{chatSource, source}
		if _, err := Open(t.Context(), s, o); err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestPathListedTwiceWarns(t *testing.T) {
	s := rowSettings(t, "a.txt", "text")
	s.Path = append(s.Path, s.Path[0])
	d, log := openLogged(t, s, Options{Tokenizer: baseTokenizer(t, "")})
	if d.Train.Documents() != 1 || !strings.Contains(log, "listed twice, but read once") {
		t.Errorf("%d documents; log: %s", d.Train.Documents(), log)
	}
}

func TestCopiesDoNotShareTheirPrompt(t *testing.T) {
	r, rows := rand.New(rand.NewPCG(1, 2)), ""
	for i := range 20 {
		rows += pairLine(string(rune('A'+i))+letters(r, 80, 80), "a")
	}
	s := mixSettings(t, map[string]string{"a.jsonl": rows}, Source{Path: []string{"a.jsonl"}, Repeat: 3})
	s.SequenceLength, s.SharePrefixes = 256, true
	if d := mustOpen(t, s, Options{Tokenizer: baseTokenizer(t, "")}).Train; d.Documents() != 60 || d.SavedTokens() >= 80 {
		t.Errorf("%d examples share %d tokens", d.Documents(), d.SavedTokens())
	}
}
