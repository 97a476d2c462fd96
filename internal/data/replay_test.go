package data

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/generalprompts"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func replaySettings(t *testing.T, template string, rows int) Settings {
	s := fixture(t, template, "a.jsonl", repeatRows(rows, func(i int) string { return chatLine("", fmt.Sprint("q", i), "a") }))
	s.SequenceLength, s.Replay = 128, 0.1
	return s
}

func replayTexts(d *Data) (texts []string) {
	for _, p := range d.ReplayPrompts() {
		texts = append(texts, string(d.Tokenizer.Decode(nil, p.IDs)))
	}
	return texts
}

func allPredictions(t *testing.T, d *pack.Dataset, epoch int) (all []string) {
	for k := range d.Packs() {
		p := readWithEnds(d, epoch, k)
		if got := d.Valid(epoch, k); got != valid(p) {
			t.Errorf("pack %d: Valid is %d, want %d", k, got, valid(p))
		}
		all = append(all, predictions(t, p)...)
	}
	slices.Sort(all)
	return all
}

func TestReplayAddsExactlyItsRepliesAsTargets(t *testing.T) {
	const forking = "{% for m in messages %}{{ m.role }}:{{ '>' if loop.last and m.role != 'user' }}{{ m.content }}" + eot +
		"\n{% endfor %}{{ 'assistant:>' if add_generation_prompt }}"
	long := strings.Repeat("x", 60)
	for name, c := range map[string]struct {
		template string
		row      func(int) string
		shared   bool
	}{
		"separate":   {testTemplate, func(i int) string { return chatLine("", fmt.Sprint(i), "a") }, false},
		"shared":     {"system" + eot + testTemplate, func(i int) string { return chatLine("", fmt.Sprint(i), "a") }, true},
		"split tree": {forking, func(i int) string { return chatLine("", fmt.Sprint(i), long, "b", "c") }, true},
		"split text": {testTemplate, func(i int) string { return fmt.Sprintf(`{"text": "%d%s"}`+"\n", i, strings.Repeat(long, i%4)) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := fixture(t, c.template, "a.jsonl", repeatRows(20, c.row))
			s.SequenceLength, s.Holdout = 128, 0.2
			s.SharePrefixes, s.WholeRows = c.shared, true
			s.TextKey = "text"
			plain := mustOpen(t, s, Options{})
			s.Replay = 0.1
			first := mustOpen(t, s, Options{})
			d := mustOpen(t, s, Options{Index: first.Index()})
			d.Train.LimitExamples(2)
			want := allPredictions(t, plain.Train, 0)
			for i, p := range d.ReplayPrompts() {
				reply := slices.Repeat([]int32{int32(i)}, i+1)
				d.SetReplayReply(i, reply)
				for n := range min(len(reply), generalprompts.ReplyTokens) {
					want = append(want, string(slices.Concat(p.IDs, reply[:n+1])))
				}
			}
			slices.Sort(want)
			for epoch := range 2 {
				if got := allPredictions(t, d.Train, epoch); !slices.Equal(got, want) {
					t.Errorf("epoch %d has other targets: %d, want %d", epoch, len(got), len(want))
				}
			}
			if !slices.Equal(allPredictions(t, d.HeldOut, 0), allPredictions(t, plain.HeldOut, 0)) ||
				!slices.Equal(slices.Collect(d.Train.Lengths()), slices.Collect(plain.Train.Lengths())) {
				t.Error("replay changed the held-out set or the lengths of the user's rows")
			}
			if d.Fingerprint == plain.Fingerprint || len(d.ReplayPrompts()) != 36 {
				t.Errorf("got %d prompts and the fingerprint %s", len(d.ReplayPrompts()), d.Fingerprint)
			}
			must(t, d.Inspect(&strings.Builder{}, 100))
		})
	}
}

func TestReplayShare(t *testing.T) {
	testtier.Long(t)
	for rows, want := range map[int]string{
		64:    "36 of the 100 examples of an epoch (36%) are the base's own replies to 36 prompts, which is the minimum",
		900:   "100 of the 1000 examples of an epoch (10%) are the base's own replies to 100 prompts",
		2700:  "300 of the 3000 examples of an epoch (10%) are the base's own replies to 137 prompts",
		20000: "1096 of the 21096 examples of an epoch (5.2%) are the base's own replies to 137 prompts; each is used at most 8 times",
	} {
		var l lines
		mustOpen(t, replaySettings(t, testTemplate, rows), Options{Log: l.log})
		if !strings.Contains(l.String(), want) {
			t.Errorf("%d rows: want %q in:\n%s", rows, want, &l)
		}
	}
}

func TestReplayIgnoresSystemPromptAndUsesBothThinkingModes(t *testing.T) {
	s := replaySettings(t, "{{ 'off ' if enable_thinking is false else 'on ' }}"+testTemplate, 10)
	s.System = "Label it."
	d := mustOpen(t, s, Options{})
	for i, got := range replayTexts(d) {
		if want := []string{"off", "on"}[i%2] + " user:" + generalprompts.Replay()[i] + eot + "\nassistant:"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if on, off := d.ThinkingReplies(); on != 0 || off != 10 {
		t.Errorf("got %d replies with thinking and %d without, want 0 and 10", on, off)
	}
}

func TestReplayPromptFiles(t *testing.T) {
	for name, content := range map[string]string{
		"lines.txt":   "\uFEFFWie spät?\r\n\r\nWie spät?\r\n Hallo \r\n",
		"table.csv":   "id,prompt\n1,Wie spät?\n2,\n3,Hallo\n",
		"chats.jsonl": chatLine("", "Wie spät?", "unused") + chatLine("", "Hallo"),
	} {
		var l lines
		s := replaySettings(t, testTemplate, 900)
		s.ReplayPrompts = []string{filepath.Join(writeFiles(t, map[string]string{name: content}), name)}
		got := replayTexts(mustOpen(t, s, Options{Log: l.log}))
		slices.Sort(got[:2])
		want := []string{"user:Hallo" + eot + "\nassistant:", "user:Wie spät?" + eot + "\nassistant:"}
		if len(got) != 36 || !slices.Equal(got[:2], want) || !strings.Contains(l.String(), "has 2 distinct prompts") {
			t.Errorf("%s: got %d prompts, from %q, and:\n%s", name, len(got), got[:3], &l)
		}
	}
}

func TestReplayPromptDirectoriesAndGlobs(t *testing.T) {
	texts := writeFiles(t, map[string]string{"a.txt": "eins\n", "b.txt": "zwei\n"})
	splits := writeFiles(t, map[string]string{"train.csv": "id,prompt\n1,eins\n2,zwei\n", "test.csv": "id,prompt\n3,drei\n"})
	for _, path := range []string{texts, filepath.Join(texts, "*.txt"), splits} {
		s := replaySettings(t, testTemplate, 10)
		s.ReplayPrompts = []string{path}
		got := strings.Join(replayTexts(mustOpen(t, s, Options{})), "")
		if !strings.Contains(got, "user:eins") || !strings.Contains(got, "user:zwei") || strings.Contains(got, "user:drei") {
			t.Errorf("%s: got the prompts %.200q", path, got)
		}
	}
}

func TestReplayDropsUnusuallyLongPrompts(t *testing.T) {
	for _, usual := range []int{10, 600} {
		content := strings.Repeat("y", 2000) + "\n" + repeatRows(40, func(i int) string { return fmt.Sprintln(i, strings.Repeat("x", usual)) })
		s := replaySettings(t, testTemplate, 900)
		s.SequenceLength = usual + 64
		s.ReplayPrompts = []string{filepath.Join(writeFiles(t, map[string]string{"prompts.txt": content}), "prompts.txt")}
		var l lines
		d := mustOpen(t, s, Options{Log: l.log})
		if n := len(d.ReplayPrompts()); n != 40 || !strings.Contains(l.String(), "leaves out 1 prompt of") {
			t.Errorf("prompts of %d bytes: got %d, want 40 and a note in:\n%s", usual, n, &l)
		}
	}
}

func TestReplayErrors(t *testing.T) {
	dir := writeFiles(t, map[string]string{"empty.txt": "\n", "latin.txt": "a\nsp\xe4t\n", "other.csv": "a,b\n1,2\n", "text.txt": "Some text."})
	prompts := func(name string) func(*Settings) {
		return func(s *Settings) { s.ReplayPrompts = []string{filepath.Join(dir, name)} }
	}
	for want, change := range map[string]func(*Settings){
		"empty.txt has no prompts":       prompts("empty.txt"),
		"latin.txt:2 is not UTF-8":       prompts("latin.txt"),
		`give it a column "prompt"`:      prompts("other.csv"),
		"data.replay_prompts: ":          prompts("missing.txt"),
		"less than 1":                    func(s *Settings) { s.Replay = 10 },
		"only to train.objective: sft":   func(s *Settings) { s.Rows = rowdecode.PreferenceRows },
		"--set data.sequence_length=115": func(s *Settings) { s.SequenceLength = 64 },
		"set data.whole_rows":            func(s *Settings) { s.Path = []string{filepath.Join(dir, "text.txt")} },
	} {
		s := replaySettings(t, testTemplate, 10)
		change(&s)
		_, err := Open(t.Context(), s, Options{})
		wantError(t, err, want)
	}
}

func replayKeys(d *Data) (keys []string) {
	for _, p := range d.ReplayPrompts() {
		keys = append(keys, p.Key)
	}
	return keys
}

func TestReplayLeavesOutPromptsOfDataAndTask(t *testing.T) {
	s := replaySettings(t, testTemplate, 100)
	s.Holdout, s.System = 0.2, "Label it."
	dir := writeFiles(t, map[string]string{
		"task.jsonl": chatLine("", "q first", "a", "q second", "b") + chatLine("", generalprompts.Replay()[0], "a"),
		"lines.txt":  "q7\nHallo\n",
		"table.csv":  "id,prompt\n1,q8\n2,q9\n3,Hallo\n",
	})
	task := filepath.Join(dir, "task.jsonl")
	// Each count includes the built-in prompt that the task has.
	for path, matches := range map[string]int{s.Path[0]: 101, task: 3, filepath.Join(dir, "lines.txt"): 2, filepath.Join(dir, "table.csv"): 3} {
		var l lines
		s.ReplayPrompts = []string{path}
		d := mustOpen(t, s, Options{Log: l.log, Task: TaskRows{Path: []string{task}}})
		got := replayTexts(d)
		all := strings.Join(got, "")
		if len(got) != 36 || strings.Contains(all, "user:q") || strings.Contains(all, generalprompts.Replay()[0]) ||
			!strings.Contains(l.String(), fmt.Sprintf("leaves out %d prompts", matches)) {
			t.Errorf("%s: got %d prompts, from %q, and:\n%s", path, len(got), got[:3], &l)
		}
		if other := replayTexts(mustOpen(t, s, Options{Index: d.Index()})); !slices.Equal(other, got) {
			t.Errorf("%s: the index gives the prompts %q", path, other)
		}
	}
}

func TestReplayRepeatsSavedPrompts(t *testing.T) {
	s := replaySettings(t, testTemplate, 400)
	first := mustOpen(t, s, Options{})
	s.ReplayKeys = replayKeys(first)
	if mustOpen(t, s, Options{}).Fingerprint != first.Fingerprint {
		t.Error("the saved keys change the fingerprint")
	}
	s.Path = replaySettings(t, testTemplate, 420).Path
	grown := mustOpen(t, s, Options{})
	if n, _ := grown.Train.Replayed(); n != 47 || len(s.ReplayKeys) != 44 || !slices.Equal(replayKeys(grown), s.ReplayKeys) {
		t.Errorf("got %d examples of %d prompts, want 47 of the 44 saved ones", n, len(replayKeys(grown)))
	}
	s.ReplayPrompts = []string{writeFiles(t, map[string]string{"new.txt": "Hallo\n"})}
	_, err := Open(t.Context(), s, Options{})
	wantError(t, err, "replies to 44 other prompts")
}
