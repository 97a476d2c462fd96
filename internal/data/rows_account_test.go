package data

import (
	"reflect"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

type leftOut = map[rowcount.Reason]int

func checkRows(t *testing.T, what string, got *rowcount.Counts, want rowcount.Counts) {
	t.Helper()
	if got.Read != got.Trained+got.HeldOut+got.TotalLeftOut() || !reflect.DeepEqual(*got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func TestEveryRowIsAccountedFor(t *testing.T) {
	long := strings.Repeat("x", 300)
	for _, c := range []struct {
		name, answer, extra string
		edit                func(Settings) Settings
		want                leftOut // besides those of all objectives
	}{
		{
			"supervised", `"completion": "A"`,
			`{"prompt": "e", "completion": ""}` + "\n" + `{"prompt": "w", "completion": "A", "label": false}` + "\n" + `{"prompt": " ", "completion": "A"}`,
			func(s Settings) Settings { s.EmptyAnswers = skipEmptyAnswers; return s },
			leftOut{rowcount.NoAnswer: 1, rowcount.MarkedWrong: 1, rowcount.BadPrompt: 1},
		},
		{
			"pairs", `"chosen": "A", "rejected": "B"`,
			`{"prompt": "e", "chosen": "A", "rejected": "A"}` + "\n" + `{"prompt": "", "chosen": "A", "rejected": "B"}`,
			func(s Settings) Settings { s.Rows = rowdecode.PreferenceRows; return s },
			leftOut{rowcount.NoTarget: 1, rowcount.BadPrompt: 1},
		},
		{
			"prompts", `"answer": "A"`, `{"prompt": "", "answer": "A"}`,
			func(s Settings) Settings { return s.ForPrompts(8, "auto") },
			leftOut{rowcount.Bad: 1},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			rows := func(prompt, split string, n int) string {
				return numbered(`{"prompt": "`+prompt+`%d", `+c.answer+`, "split": "`+split+`"}`, n)
			}
			train := rows("q", "train", 20) + rows("v", "train", 3) + rows("t", "train", 2) + rows("s", "test", 4) +
				rows(long, "train", 1) + "{broken\n" + c.extra + "\n"
			s := c.edit(rowSettings(t, "a.jsonl", train))
			s.Validation = rowSettings(t, "v.jsonl", rows("v", "validation", 5)).Path
			s.SequenceLength = 32
			s.BadRows = skipBadRows
			s.LongRows = dropLongRows
			o := Options{Tokenizer: baseTokenizer(t, "")}
			o.Task.Path = rowSettings(t, "t.jsonl", numbered(`{"prompt": "t%d", "completion": "other"}`, 6)).Path

			want := rowcount.Counts{Read: strings.Count(train, "\n") + 5, Trained: 20, HeldOut: 5}
			want.Add(rowcount.Counts{LeftOut: c.want})
			want.Add(rowcount.Counts{LeftOut: leftOut{rowcount.Leaked: 5, rowcount.OtherSplit: 4, rowcount.TooLong: 1, rowcount.Bad: 1}})
			fresh, _ := openLogged(t, s, o)
			cached, _ := openLogged(t, s, o)
			indexed, _ := openLogged(t, s, Options{Tokenizer: o.Tokenizer, Index: fresh.Index()})
			for what, d := range map[string]*Data{"fresh": fresh, "cached": cached, "indexed": indexed} {
				checkRows(t, what, d.Rows(), want)
				checkRows(t, what+" after two epochs", d.RowsAfter(40), want)
				if d.Fingerprint != fresh.Fingerprint || d.Stats.LeakedHeldOut+d.Stats.LeakedTask > 0 {
					t.Errorf("%s: fingerprint %s, want %s; %+v", what, d.Fingerprint, fresh.Fingerprint, d.Stats)
				}
			}

			first := 1
			if fresh.Prompts == nil {
				first = fresh.Train.Examples(0, 0)
			}
			want.Trained = first
			want.LeaveOut(rowcount.NotReached, 20-first)
			checkRows(t, "after one sequence", fresh.RowsAfter(1), want)

			all, _ := openAllowed(t, s, o)
			got := all.Rows()
			if got.Read != want.Read || got.LeftOut[rowcount.OtherSplit] > 0 || got.Trained < 26 || all.Fingerprint == fresh.Fingerprint {
				t.Errorf("with data.allow: %v", got)
			}
		})
	}
}

func TestRowsOfSourcesAndTextAreAccountedFor(t *testing.T) {
	files := map[string]string{
		"twice.csv":   strings.Repeat("prompt,completion\n"+numbered("p%d,no", 3), 2),
		"lists.jsonl": `{"l": [{"q": "a", "a": "b"}, {"q": "c", "a": "d"}]}` + "\n" + `{"l": []}`,
	}
	items := SourceTemplate{Each: "l", Prompt: "{{ l.q }}", Completion: "{{ l.a }}"}
	s := mixSettings(t, files,
		Source{Path: []string{"chats.jsonl"}, Limit: 10, Repeat: 3}, Source{Path: []string{"book.txt"}},
		Source{Path: []string{"twice.csv"}}, Source{Path: []string{"lists.jsonl"}, Template: items})
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	d, _ := openLogged(t, s, o)
	checkRows(t, "sources", d.Rows(), rowcount.Counts{
		Read: 40 + 1 + 7 + 3, Trained: 10 + 1 + 6 + 2,
		LeftOut: leftOut{rowcount.NotSampled: 30, rowcount.RepeatedHeader: 1, rowcount.EmptyList: 1},
	})

	// Each row has 4 tokens, so an epoch of sequences of 16 leaves out the last two.
	s = rowSettings(t, "a.jsonl", numbered(`{"text": "t%02d"}`, 42))
	s.SequenceLength = 16
	d, _ = openLogged(t, s, o)
	checkRows(t, "text", d.RowsAfter(d.Train.Packs()), rowcount.Counts{Read: 42, Trained: 40, LeftOut: leftOut{rowcount.NotReached: 2}})
}
