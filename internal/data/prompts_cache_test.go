package data

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func promptFiles(t *testing.T, s Settings) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(s.CacheDir, "*.prompts"))
	must(t, err)
	return files
}

func checkSamePrompts(t *testing.T, got, want *Data) {
	t.Helper()
	a, b := got.Prompts, want.Prompts
	if !reflect.DeepEqual(a.Train, b.Train) || !reflect.DeepEqual(a.HeldOut, b.HeldOut) || !reflect.DeepEqual(a.Step(3, 7), b.Step(3, 7)) {
		t.Errorf("the prompts are %q and %q, want %q and %q",
			promptTexts(a.Train), promptTexts(a.HeldOut), promptTexts(b.Train), promptTexts(b.HeldOut))
	}
	if got.Fingerprint != want.Fingerprint || got.MaxID != want.MaxID || a.Longest != b.Longest ||
		!slices.Equal(got.StopTokens(), want.StopTokens()) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// The rows fill several batches, and both the decoder and the workers skip some.
func manyPromptSettings(t *testing.T) Settings {
	rows := numbered(`{"prompt":"q%d","answer":"a"}`, 300) + `{"prompt":" "}` + "\n{\n" + numbered(`{"prompt":"longer question %d"}`, 300)
	s := rowSettings(t, "a.jsonl", rows).ForPrompts(8, "auto")
	s.Template.Chat, s.BadRows = true, skipBadRows
	s.Holdout = 0.1
	return s
}

func TestPromptCacheHitKeepsPromptsAndWarnings(t *testing.T) {
	s, o := manyPromptSettings(t), Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	first, firstLog := openLogged(t, s, o)
	second, secondLog := openLogged(t, s, o)
	checkSamePrompts(t, second, first)
	if first.Stats.Cached || !second.Stats.Cached || second.Stats.Skipped != 2 || secondLog != firstLog {
		t.Errorf("first %+v, second %+v; logs:\n%s\n%s", first.Stats, second.Stats, firstLog, secondLog)
	}
	if !strings.Contains(firstLog, "skipped 2 bad rows; the first is "+s.Path[0]+":301: the prompt is empty") {
		t.Errorf("log:\n%s", firstLog)
	}
	line := func(p *Prompt) int { return int(gjson.Parse(strings.TrimPrefix(p.Where, s.Path[0]+":")).Int()) }
	if !slices.IsSortedFunc(first.Prompts.Train, func(a, b *Prompt) int { return line(a) - line(b) }) {
		t.Error("the training prompts are not in file order")
	}
	s.BadRows = ""
	_, err := Open(t.Context(), s, o)
	wantError(t, err, "a.jsonl:301: the prompt is empty")
}

func TestPromptCacheKey(t *testing.T) {
	testtier.Long(t)
	o := Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	for name, c := range map[string]struct {
		change func(*Settings, *Options)
		reused bool
	}{
		"split": {func(s *Settings, _ *Options) { s.Holdout, s.Seed = 0.3, 5 }, true},
		"lengths": {func(s *Settings, _ *Options) {
			s.SequenceLength, s.CompletionLength = 40, 16
			s.LongRows = dropLongRows
		}, true},
		"system":        {func(s *Settings, _ *Options) { s.System = "S" }, false},
		"chat template": {func(_ *Settings, o *Options) { o.Tokenizer = baseTokenizer(t, "x"+roleTemplate) }, false},
		"tokenizer": {func(_ *Settings, o *Options) {
			path := filepath.Join(baseTokenizer(t, roleTemplate).Dir(), "tokenizer.json")
			content, err := os.ReadFile(path)
			must(t, err)
			swapped := strings.NewReplacer(`"q":`, `"z":`, `"z":`, `"q":`).Replace(string(content))
			must(t, os.WriteFile(path, []byte(swapped), 0o644))
			o.Tokenizer, err = tokenizer.Load(path)
			must(t, err)
		}, false},
		"rows with the same size and time": {func(s *Settings, _ *Options) {
			info, err := os.Stat(s.Path[0])
			must(t, err)
			content, err := os.ReadFile(s.Path[0])
			must(t, err)
			must(t, os.WriteFile(s.Path[0], []byte(strings.Replace(string(content), "q1", "r1", 1)), 0o644))
			must(t, os.Chtimes(s.Path[0], info.ModTime(), info.ModTime()))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			s, o := manyPromptSettings(t), o
			before := mustOpen(t, s, o)
			c.change(&s, &o)
			after := mustOpen(t, s, o)
			if after.Stats.Cached != c.reused || after.Fingerprint == before.Fingerprint {
				t.Errorf("cached: %v; fingerprints %s and %s", after.Stats.Cached, before.Fingerprint, after.Fingerprint)
			}
			s.CacheDir = t.TempDir()
			checkSamePrompts(t, after, mustOpen(t, s, o))
		})
	}
}

func TestPromptSampleFollowsSeed(t *testing.T) {
	s, o := manyPromptSettings(t), Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	s.Sources, s.Path = []Source{{Path: s.Path, Limit: 5}}, nil
	s.Holdout = 0
	first := mustOpen(t, s, o)
	s.Seed++
	if second := mustOpen(t, s, o); slices.Equal(promptTexts(first.Prompts.Train), promptTexts(second.Prompts.Train)) {
		t.Errorf("both seeds sample %q", promptTexts(first.Prompts.Train))
	}
}

func TestPromptIndexNeedsNoRows(t *testing.T) {
	s, o := manyPromptSettings(t), Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	path := s.Path[0]
	s.Sources, s.Path = []Source{{Path: s.Path, Repeat: 2, LongRows: dropLongRows}}, nil
	s.SequenceLength = 32
	first := mustOpen(t, s, o)
	must(t, os.Remove(path))
	o.Index = first.Index()
	checkSamePrompts(t, mustOpen(t, s, o), first)
	s.Holdout = 0.5
	_, err := Open(t.Context(), s, o)
	wantError(t, err, "held-out prompts with seed")
}

func TestDamagedPromptFileIsRebuilt(t *testing.T) {
	s, o := manyPromptSettings(t), Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	first := mustOpen(t, s, o)
	path := promptFiles(t, s)[0]
	content, err := os.ReadFile(path)
	must(t, err)
	flipped := slices.Clone(content)
	flipped[len(flipped)/2] ^= 1
	for _, damaged := range [][]byte{nil, content[:20], content[:len(content)-1], flipped} {
		must(t, os.Remove(path)) // first has it mapped
		must(t, os.WriteFile(path, damaged, 0o644))
		d, log := openLogged(t, s, o)
		checkSamePrompts(t, d, first)
		if !strings.Contains(log, "damaged prompt file") {
			t.Errorf("%d bytes: log:\n%s", len(damaged), log)
		}
	}
}

func TestPromptsWithoutWritableCache(t *testing.T) {
	s, o := manyPromptSettings(t), Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	first := mustOpen(t, s, o)
	path := promptFiles(t, s)[0]
	must(t, os.Remove(path))
	must(t, os.Mkdir(path+".lock", 0o755)) // unlike permissions, this also stops root
	d, log := openLogged(t, s, o)
	checkSamePrompts(t, d, first)
	if d.Index() != nil || !strings.Contains(log, "they cannot be cached") {
		t.Errorf("index %s, log:\n%s", d.Index(), log)
	}
}

func TestCachedPromptKeepsItsConversation(t *testing.T) {
	row := `{"prompt":[{"role":"system","content":"S"},{"role":"user","content":"Q","name":"Ann"}],"chat_template_kwargs":{"end":"!"}}`
	s := rowSettings(t, "a.jsonl", row).ForPrompts(8, "auto").ForTools(false)
	o := Options{Tokenizer: baseTokenizer(t, `{{ end }}`+strings.Replace(roleTemplate, "{{ m.role }}", "{{ m.role }}{{ m.name }}", 1))}
	o.Index = mustOpen(t, s, o).Index()
	p := mustOpen(t, s, o).Prompts.Train[0]
	history, ok := chat.HistoryOf(p.Conversation)
	if !ok {
		t.Fatalf("the conversation is %#v", p.Conversation)
	}
	const want = "!system:S<|im_end|>userAnn:Q<|im_end|>assistant:"
	if prompt, err := history.Prompt(); prompt != want || p.Prompt != want {
		t.Errorf("the row's prompt is %q, and its conversation's %q (%v)", p.Prompt, prompt, err)
	}
}

func TestPromptCacheFollowsImageFiles(t *testing.T) {
	o := imageOptions(t)
	rows := imageRow(`"B.png"`, "<image>q", "a") + imageRow(`"late.png"`, "<image>r", "a") + imageRow(`"A.png"`, "<image>s", "a")
	s := imageSettings(t, o, "a.jsonl", rows).ForPrompts(8, "auto")
	s.BadRows = skipBadRows
	first := mustOpen(t, s, o)
	for _, index := range [][]byte{nil, first.Index()} {
		d := mustOpen(t, s, Options{Tokenizer: o.Tokenizer, Index: index})
		checkSamePrompts(t, d, first)
		if !d.Stats.Cached || d.Images.Len() != 2 || d.Images.At(1) != first.Prompts.Train[1].Images[0] {
			t.Errorf("got %+v with %d images", d.Stats, d.Images.Len())
		}
	}
	writeBeside(t, s, "late.png", testImages["C.png"])
	if d := mustOpen(t, s, o); len(d.Prompts.Train) != 3 {
		t.Errorf("after the missing image was added: %+v", d.Stats)
	}
	writeBeside(t, s, "late.png", testImages["A.png"])
	if d := mustOpen(t, s, o); d.Images.Len() != 2 {
		t.Errorf("after an image became a copy of another, there are %d", d.Images.Len())
	}
}

func TestCachedPromptsAreComparedWithTheTask(t *testing.T) {
	s, o := manyPromptSettings(t), Options{Tokenizer: baseTokenizer(t, roleTemplate)}
	s.Holdout = 0
	mustOpen(t, s, o)
	o.Task.Path = rowSettings(t, "task.jsonl", `{"prompt":"q7","answer":"b"}`+"\n"+`{"prompt":"new","answer":"a"}`).Path
	d := mustOpen(t, s, o)
	if got := d.Stats; !got.Cached || got.TaskRows != 2 || got.LeakedTask != 0 || d.Rows().LeftOut[rowcount.Leaked] != 1 {
		t.Errorf("got %+v and %v", got, d.Rows())
	}
}

// GRPO fills in outlines, and generate --input renders each prompt.
func TestOutlinedPromptsEqualRenderedOnes(t *testing.T) {
	chats := hubmodel.RandomChats(rand.New(rand.NewPCG(1, 2)), 60, 2)
	for i := 0; i < len(chats); i += 3 {
		chats[i].Messages = chats[i].Messages[:len(chats[i].Messages)-1]
	}
	o := qwenOptions(t)
	for _, kind := range hubmodel.ThinkingKinds {
		s := chatSettings(t, kind, hubmodel.JSONL(chats)).ForPrompts(8, "auto")
		s.BadRows = skipBadRows
		rendered := map[string]Question{}
		for q, err := range (QuestionReader{Unanswered: true}).Read(t.Context(), s, o.Tokenizer) {
			must(t, err)
			rendered[q.Where] = q
		}
		for _, p := range mustOpen(t, s, o).Prompts.Train {
			if want := rendered[p.Where]; p.Prompt != want.Prompt || p.Reply != want.Reply {
				t.Errorf("%s, %s: got %q and %q, want %q and %q", kind, p.Where, p.Prompt, p.Reply, want.Prompt, want.Reply)
			}
		}
	}
}

func TestPromptIdentityIsThatOfEarlierReleases(t *testing.T) {
	p := Prompt{PromptIDs: []int32{0, 17, 1 << 30}, Answer: "é\"\n\x00\U0001FAE9", Row: `{"a": [1, " b"]}`}
	if got, want := string(p.appendIdentity(nil)), `[0 17 1073741824] "é\"\n\x00\U0001fae9" {"a":[1," b"]}`+"\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPromptStepsReuseTheShuffle(t *testing.T) {
	p := mustOpen(t, manyPromptSettings(t), Options{Tokenizer: baseTokenizer(t, roleTemplate)}).Prompts
	p.Step(0, 4)
	order := &p.order.indices[0]
	p.Step(1, 4)
	if &p.order.indices[0] != order {
		t.Error("the second step shuffled the prompts again")
	}
	uncached := &Prompts{Train: p.Train, seed: p.seed}
	for _, step := range []int{200, 1, 134, 135} {
		if !slices.Equal(p.Step(step, 4), uncached.Step(step, 4)) {
			t.Errorf("step %d depends on the earlier calls", step)
		}
	}
}
