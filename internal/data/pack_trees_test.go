package data

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// chatLine is a JSONL line with a system prompt, if not empty, and alternating user and assistant messages.
func chatLine(system string, turns ...string) string {
	var messages []map[string]string
	if system != "" {
		messages = append(messages, map[string]string{"role": "system", "content": system})
	}
	for i, content := range turns {
		messages = append(messages, map[string]string{"role": []string{"user", "assistant"}[i%2], "content": content})
	}
	line, _ := json.Marshal(map[string]any{"messages": messages})
	return string(line) + "\n"
}

func pairLine(prompt, completion string) string {
	return fmt.Sprintf(`{"prompt":%q,"completion":%q}`+"\n", prompt, completion)
}

// letters returns random text, which the fixture's tokenizer turns into low to high tokens.
func letters(r *rand.Rand, low, high int) string {
	text := make([]byte, low+r.IntN(high-low+1))
	for i := range text {
		text[i] = byte('a' + r.IntN(26))
	}
	return string(text)
}

func repeatRows(n int, row func(i int) string) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(row(i))
	}
	return b.String()
}

func openShared(t testing.TB, rows string, length int) *Data {
	s := fixture(t, testTemplate, "a.jsonl", rows)
	s.SequenceLength, s.SharePrefixes = length, true
	return mustOpen(t, s, Options{})
}

func readWithEnds(d *pack.Dataset, epoch, k int) pack.Pack {
	p := pack.NewPack(d.Length())
	p.End = make([]int32, d.Length())
	d.Read(epoch, k, p)
	return p
}

// predictions returns what the loss of a pack depends on: for each target, the
// tokens that its position attends to. It checks their position ids.
func predictions(t *testing.T, p pack.Pack) (all []string) {
	t.Helper()
	for q, target := range p.Targets {
		var context []rune
		for k := int(p.Start[q]); k <= q; k++ {
			if q >= int(p.End[k]) {
				continue
			}
			if int(p.Pos[k]) != len(context) {
				t.Fatalf("position %d sees position %d with id %d, want %d", q, k, p.Pos[k], len(context))
			}
			context = append(context, p.IDs[k])
		}
		if int(p.Pos[q]) != len(context)-1 {
			t.Fatalf("position %d does not see itself", q)
		}
		if target != pack.Masked {
			all = append(all, string(append(context, target)))
		}
	}
	return all
}

// epochPredictions returns the sorted predictions of an epoch, and checks the dataset's counts.
func epochPredictions(t *testing.T, d *pack.Dataset, epoch int) (all []string) {
	t.Helper()
	examples, used := 0, int64(0)
	for k := range d.Packs() {
		p := readWithEnds(d, epoch, k)
		all, examples = append(all, predictions(t, p)...), examples+d.Examples(epoch, k)
		if got := d.Valid(epoch, k); got != valid(p) {
			t.Errorf("pack %d: Valid is %d, want %d", k, got, valid(p))
		}
		for i, target := range slices.Backward(p.Targets) {
			if target != pack.Masked {
				used += int64(i + 1)
				break
			}
		}
	}
	if d.HasExamples() && examples != d.Documents() {
		t.Errorf("the packs have %d examples, want %d", examples, d.Documents())
	}
	if want := d.Tokens() - d.SavedTokens(); d.SharesPrefixes() && used != want {
		t.Errorf("the packs use %d positions, want %d", used, want)
	}
	slices.Sort(all)
	return all
}

func TestPrefixTreesHoldTheSeparateExamples(t *testing.T) {
	testtier.Long(t)
	type rows = func(r *rand.Rand, pool []string) string
	pick := func(r *rand.Rand, pool []string) string { return pool[r.IntN(len(pool))] }
	for name, row := range map[string]rows{
		"no common prefix": func(r *rand.Rand, _ []string) string { return pairLine(letters(r, 0, 20), letters(r, 1, 9)) },
		"identical rows":   func(_ *rand.Rand, pool []string) string { return pairLine(pool[0], "a") },
		"copies":           func(r *rand.Rand, pool []string) string { return pairLine(pick(r, pool), letters(r, 1, 1)) },
		"prefixes of one text": func(r *rand.Rand, pool []string) string {
			text := strings.Join(pool, "")
			end := 1 + r.IntN(len(text))
			cut := r.IntN(end)
			return pairLine("q"+text[:cut], text[cut:end])
		},
		"system prompts": func(r *rand.Rand, pool []string) string {
			return chatLine(pick(r, append(pool, "")), letters(r, 1, 12), letters(r, 1, 5))
		},
		"nested prefixes": func(r *rand.Rand, pool []string) string {
			return chatLine(pick(r, pool), pick(r, pool)+letters(r, 0, 4), letters(r, 1, 5))
		},
		"multi-turn chats": func(r *rand.Rand, pool []string) string {
			turns := []string{pick(r, pool), "a", "b", letters(r, 1, 3), letters(r, 1, 9), "c", "d"}
			return chatLine(pool[0], turns[:2+r.IntN(6)]...)
		},
		"plain text": func(r *rand.Rand, pool []string) string {
			return fmt.Sprintf(`{"text":%q}`+"\n", pool[0]+letters(r, 1, 9))
		},
	} {
		for seed := range uint64(6) {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				r := rand.New(rand.NewPCG(seed, 1))
				pool := make([]string, 1+r.IntN(4))
				for i := range pool {
					pool[i] = letters(r, 2, 90)
				}
				s := fixture(t, testTemplate, "a.jsonl", repeatRows(1+r.IntN(60), func(int) string { return row(r, pool) }))
				s.SequenceLength = []int{2, 24, 100, 256, 400, 700}[seed%6]
				s.Validation = []string{writeFiles(t, map[string]string{"v.jsonl": row(r, pool) + row(r, pool)})}
				s.Allow = []string{AllowLeakedRows}
				if seed%5 == 4 {
					s.Loss = lossOnAll
				}
				separate := mustOpen(t, s, Options{})
				s.SharePrefixes = true
				shared := mustOpen(t, s, Options{})
				examples := shared.Train.HasExamples()
				if !shared.Stats.Cached || (shared.Fingerprint != separate.Fingerprint) != examples {
					t.Errorf("sharing must keep the token cache, and change the fingerprint of examples only")
				}
				for epoch := range 2 {
					if !slices.Equal(epochPredictions(t, shared.Train, epoch), epochPredictions(t, separate.Train, epoch)) {
						t.Errorf("epoch %d differs from the separate examples", epoch)
					}
				}
				if !slices.Equal(epochPredictions(t, shared.HeldOut, 0), epochPredictions(t, separate.HeldOut, 0)) {
					t.Error("the held-out set differs from the separate examples")
				}
				reopened := mustOpen(t, s, Options{Index: shared.Index()})
				if !reflect.DeepEqual(readWithEnds(reopened.Train, 1, 0), readWithEnds(shared.Train, 1, 0)) {
					t.Error("another rank reads another pack")
				}
			})
		}
	}
}

func TestPrefixTreeLayout(t *testing.T) {
	const m, e = pack.Masked, 256
	d := openShared(t, pairLine("abc", "x")+pairLine("abde", "y"), 10)
	p := readWithEnds(d.Train, 0, 0)
	id := func(text string) int32 { return d.Tokenizer.Encode(nil, text)[0] }
	want := pack.Pack{
		IDs:     []int32{id("a"), id("b"), id("c"), id("x"), id("d"), id("e"), id("y"), e, e, e},
		Targets: []int32{m, m, id("x"), e, m, id("y"), e, m, m, m},
		Start:   []int32{0, 0, 0, 0, 0, 0, 0, 7, 8, 9},
		Pos:     []int32{0, 1, 2, 3, 2, 3, 4, 0, 0, 0},
		End:     []int32{7, 7, 4, 4, 7, 7, 7, 8, 9, 10},
	}
	if !reflect.DeepEqual(p, want) {
		t.Errorf("got  %v\nwant %v", p, want)
	}
	var report strings.Builder
	must(t, d.Inspect(&report, 0))
	if want := "11 tokens in 1 sequence of 10, 30.0% padding\n  shared prefixes save 36.4%: 7 tokens are computed, with 2.0 examples per sequence\n"; !strings.Contains(report.String(), want) {
		t.Errorf("the report lacks %q:\n%s", want, &report)
	}
}

func TestPrefixTreesAreWellFilled(t *testing.T) {
	testtier.Long(t)
	const examples, own = 1500, 20 + 5 + len("user:$\nassistant:") - len("user:") // mean positions after a prefix
	r := rand.New(rand.NewPCG(1, 2))
	for _, c := range []struct{ prompts, prompt, length int }{
		{1, 17, 512}, {1, 400, 2048}, {1, 400, 640}, {3, 20, 512}, {5, 400, 2048}, {300, 100, 2048},
	} {
		pool := make([]string, c.prompts)
		for i := range pool {
			pool[i] = letters(r, c.prompt, c.prompt)
		}
		d := openShared(t, repeatRows(examples, func(i int) string {
			return chatLine(pool[i%c.prompts], letters(r, 5, 35), letters(r, 2, 8))
		}), c.length)
		prefix := c.prompt + len("system:$\nuser:")
		ideal := float64(examples*own) / float64(c.length-prefix)
		if c.prompts*c.length > examples*own { // several trees per sequence
			ideal = float64(examples*own+c.prompts*prefix) / float64(c.length)
		}
		if got := d.Train.Packs(); float64(got) > 1.03*ideal+1 {
			t.Errorf("%+v: %d sequences, ideally %.1f", c, got, ideal)
		}
	}
}

func TestSharingIsSkippedWherePaddingCostsMore(t *testing.T) {
	// Three separate examples fill a sequence, but two that share 50 tokens leave no room for two more.
	r := rand.New(rand.NewPCG(1, 2))
	d := openShared(t, repeatRows(30, func(int) string {
		prefix := letters(r, 50, 50)
		return pairLine(prefix+"a"+letters(r, 108, 108), "x") + pairLine(prefix+"b"+letters(r, 108, 108), "x")
	}), 480)
	if got := d.Train.Packs(); got != 20 {
		t.Errorf("got %d sequences, want 20 of three examples", got)
	}
}

// The rows are sorted by label, and the label decides how a question starts or is the whole question.
func TestSharingKeepsSequencesMixed(t *testing.T) {
	const labels, examples = 4, 1200
	var r *rand.Rand
	for name, question := range map[string]func(label string) string{
		"openings": func(label string) string { return strings.Repeat(label, 30) + letters(r, 3, 12) },
		"copies":   func(label string) string { return strings.Repeat(label, 60) },
	} {
		r = rand.New(rand.NewPCG(1, 2)) // for each case, because their order varies
		d := openShared(t, repeatRows(examples, func(i int) string {
			label := fmt.Sprint(i * labels / examples)
			return chatLine("classify", question(label), label)
		}), 1024)
		// The probability that two examples of a sequence have the same label.
		same, pairs := 0, 0
		for k := range d.Train.Packs() {
			counts := map[int32]int{}
			for _, target := range readWithEnds(d.Train, 0, k).Targets {
				if target != pack.Masked && target != d.Train.EndOfText() {
					same += counts[target]
					counts[target]++
				}
			}
			n := d.Train.Examples(0, k)
			pairs += n * (n - 1) / 2
		}
		if got := float64(same) / float64(pairs); got > 1.1/labels {
			t.Errorf("%s: %.2f of the pairs have the same label, want %.2f", name, got, 1.0/labels)
		}
		if slices.Equal(combinations(d.Train, 0), combinations(d.Train, 1)) {
			t.Errorf("%s: two epochs combine the same examples", name)
		}
	}
}

// BenchmarkPrepareChats tokenizes and packs chats with an empty cache.
func BenchmarkPrepareChats(b *testing.B) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, c := range []struct {
		name            string
		prompts, length int
	}{{"one_short_prompt", 1, 20}, {"one_long_prompt", 1, 400}, {"many_prompts", 4000, 100}} {
		pool := make([]string, c.prompts)
		for i := range pool {
			pool[i] = letters(r, c.length, c.length)
		}
		rows := repeatRows(20_000, func(i int) string { return chatLine(pool[i%c.prompts], letters(r, 5, 60), letters(r, 2, 8)) })
		for _, share := range []bool{false, true} {
			b.Run(fmt.Sprintf("%s/share=%v", c.name, share), func(b *testing.B) {
				s := fixture(b, testTemplate, "a.jsonl", rows)
				s.SequenceLength, s.SharePrefixes = 2048, share
				b.SetBytes(int64(len(rows)))
				for b.Loop() {
					s.CacheDir = b.TempDir()
					d, err := Open(b.Context(), s, Options{})
					must(b, err)
					must(b, d.Close())
				}
			})
		}
	}
}
