package data

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// variedChats returns n rows, of which a few are bad, marked as wrong, or have parts that cause warnings and corrections.
func variedChats(n int) string {
	var b strings.Builder
	for i := range n {
		question, extra := fmt.Sprint("q", i%(n-40)), ""
		switch i % 97 {
		case 70:
			b.WriteString("{bad\n")
		case 75:
			extra = `,"label":false`
		case 80:
			extra = `,"context":"a passage that the chat lacks"`
		case 85:
			question += " <image>"
		case 90:
			extra = `,"score":NaN`
		}
		fmt.Fprintf(&b, `{"messages":[{"role":"user","content":%q},{"role":"assistant","content":"a%d"}]%s}`+"\n", question, i, extra)
	}
	return b.String()
}

// observed is all that a run sees of its data.
type observed struct {
	Fingerprint, Log string
	Stats            Stats
	Corrections      []string
	Questions        []Question
}

func heldOutQuestions(t *testing.T, s Settings, d *Data) (all []Question) {
	t.Helper()
	for q, err := range (QuestionReader{}).HeldOut(t.Context(), s, d) {
		must(t, err)
		all = append(all, q)
	}
	return all
}

func observe(t *testing.T, s Settings) observed {
	t.Helper()
	d, log := openLogged(t, s, Options{Task: TaskRows{HeldOut: true}})
	o := observed{d.Fingerprint, log, d.Stats, d.Corrections(), heldOutQuestions(t, s, d)}
	o.Stats.Cached = false
	o.Stats.ScanTime = 0
	o.Stats.TokenTime = 0
	return o
}

func variedSettings(t *testing.T, rows string) Settings {
	s := fixture(t, testTemplate, "a.jsonl", rows)
	s.Holdout = 0.2
	s.BadRows = skipBadRows
	return s
}

func onlyCacheFile(t *testing.T, s Settings, pattern string) string {
	t.Helper()
	found, _ := filepath.Glob(filepath.Join(s.CacheDir, pattern))
	if len(found) != 1 {
		t.Fatalf("the cache has %q for %s", found, pattern)
	}
	return found[0]
}

func TestCachedScanGivesTheSameData(t *testing.T) {
	for name, change := range map[string]func(*Settings){
		"rows":    func(*Settings) {},
		"one row": func(s *Settings) { s.Holdout = 1e-9 },
		"sources": func(s *Settings) {
			text := writeFiles(t, map[string]string{"c.txt": strings.Repeat("Some text.\n", 30)})
			s.Sources = []Source{{Path: []string{text}}, {Path: s.Path, Limit: 150}}
			s.Path = nil
		},
	} {
		s := variedSettings(t, variedChats(300))
		change(&s)
		want := observe(t, s)
		check := func(when string) {
			if got := observe(t, s); !reflect.DeepEqual(got, want) {
				t.Errorf("%s, %s:\ngot  %.900s\nwant %.900s", name, when, fmt.Sprint(got), fmt.Sprint(want))
			}
		}
		scan := onlyCacheFile(t, s, "*.scan")
		before, _ := stampOf(scan)
		check("from the cache")
		must(t, os.Remove(onlyCacheFile(t, s, "*.tokens")))
		check("without the tokens")
		longer := s
		longer.SequenceLength *= 2
		observe(t, longer)
		if after, _ := stampOf(onlyCacheFile(t, s, "*.scan")); after != before {
			t.Errorf("%s: the rows were scanned again", name)
		}
		must(t, overwrite(scan, 300))
		check("after damage")
	}
}

func TestCachedScanNoticesAnEditThatKeepsSizeAndTime(t *testing.T) {
	rows := variedChats(60)
	s := variedSettings(t, rows)
	info, err := os.Stat(s.Path[0])
	must(t, err)
	before := observe(t, s)
	must(t, os.WriteFile(s.Path[0], []byte(strings.Replace(rows, `"a7"`, `"b7"`, 1)), 0o644))
	must(t, os.Chtimes(s.Path[0], info.ModTime(), info.ModTime()))
	if observe(t, s).Fingerprint == before.Fingerprint {
		t.Error("the edited file has the same fingerprint")
	}
}

func TestHeldOutRowsComeFromTheCache(t *testing.T) {
	s := variedSettings(t, variedChats(300))
	first := mustOpen(t, s, Options{})
	index := first.Index()
	first.findings.ScanFile = "" // as in a read-only cache
	want := heldOutQuestions(t, s, first)
	must(t, os.Remove(s.Path[0]))
	got := heldOutQuestions(t, s, mustOpen(t, s, Options{Index: index}))
	if len(want) == 0 || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestParallelDecodingEqualsSerial(t *testing.T) {
	testtier.Long(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	repeat := func(format string) string {
		var b strings.Builder
		for i := range 700 {
			fmt.Fprintf(&b, format+"\n", i%650)
		}
		return b.String()
	}
	const late = `{"prompt":"late","completion":{"a":1}}` + "\n" // its correction
	for name, c := range map[string]struct {
		rows   string
		change func(*Settings)
	}{
		"chats":       {variedChats(1500), func(s *Settings) { s.HoldoutBy = HoldoutByPrompt }},
		"max_bytes":   {variedChats(1500), func(s *Settings) { s.MaxBytes = 3000 }},
		"text":        {repeat(`{"text":"line\n%d","split":"train"}`) + `{"text":7,"split":"test"}`, func(*Settings) {}},
		"completions": {repeat(`{"prompt":"p%d","completion":"c"}`) + late, func(s *Settings) { s.System = "S" }},
		"pairs":       {repeat(`{"prompt":"p%d","chosen":"a","rejected":"b"}`), func(s *Settings) { s.Rows = rowdecode.PreferenceRows }},
		"template":    {repeat(`{"q":"p%d","a":[1],"b":"x"}`), func(s *Settings) { s.Template = rowdecode.Template{Prompt: "{{ q }}", Completion: "{{ a }}"} }},
	} {
		s := variedSettings(t, c.rows)
		c.change(&s)
		runtime.GOMAXPROCS(1)
		want := observe(t, s)
		runtime.GOMAXPROCS(3)
		s.CacheDir = t.TempDir()
		if got := observe(t, s); !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\ngot  %.900s\nwant %.900s", name, fmt.Sprint(got), fmt.Sprint(want))
		}
	}
}
