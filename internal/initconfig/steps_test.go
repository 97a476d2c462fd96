package initconfig

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// resolve returns cfg with what a run on that many ranks derives.
func resolve(t *testing.T, cfg config.Config, ranks int) (config.Config, stepsize.Choice) {
	t.Helper()
	sized := cfg
	sized.Scaling.Workers = ranks
	_, derived, err := derive.NewRequest(sized, nil, nil).Preview(t.Context(), sized)
	must(t, err)
	return derived.Choice.Values.Apply(cfg), derived.Choice
}

func withSystem(prompt string) string {
	return strings.Replace(chatRow, "[", `[{"role": "system", "content": "`+prompt+`"}, `, 1)
}

func TestStepsHoldTheirExamplesOnAnyRanks(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "thinking.jinja", strings.Replace(chatML, `assistant\n'`, `assistant\n<think>'`, 1))
	writeFile(t, "notes.jsonl", repeatRow(`{"text": "Ship %d docks at the long pier."}`, 100))
	_, tok, err := train.Settings{}.OpenTokenizer("model")
	must(t, err)
	var questions strings.Builder // five about each passage
	for i := range 1000 {
		fmt.Fprintf(&questions, `{"prompt": "%s %d?", "completion": "yes"}`+"\n", strings.Repeat(fmt.Sprintf("%03d ", i/5), 25), i)
	}
	twoTurns := strings.Replace(chatRow, "]}", `, {"role": "user", "content": "When?"}, {"role": "assistant", "content": "Now."}]}`, 1)
	for _, c := range []struct {
		name, rows, set string
		perStep         int
	}{
		{"short", repeatRow(withSystem("Name the pier."), 320), "", 8},
		{"many", repeatRow(chatRow, 3000), "", 29},
		{"long prefix", repeatRow(withSystem(strings.Repeat("pier ", 40)), 800), "", 12},
		{"equal lengths", repeatRow(`{"prompt": "%03d`+strings.Repeat("q", 350)+`", "completion": "yes"}`, 600), "", 8},
		{"passages", questions.String(), "", 9},
		{"unshared", repeatRow(chatRow, 320), "data.share_prefixes=false", 8},
		{"trees", repeatRow(twoTurns, 320), "data.chat_template=thinking.jinja", 8},
		{"sources", repeatRow(chatRow, 200), "data.sources.0.repeat=2 data.sources.1.path=notes.jsonl", 8},
	} {
		writeFile(t, "rows.jsonl", c.rows)
		written, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.jsonl"}, Set: strings.Fields(c.set)}, t.Logf)
		must(t, err)
		written.Close()
		var file config.Config
		config.Bind(&file).Load("run.yaml", written.YAML())
		if got := file.Train.ExamplesPerStep; got != c.perStep {
			t.Errorf("%s: %d examples per step, want %d", c.name, got, c.perStep)
		}
		for _, ranks := range []int{1, 8} {
			if _, choice := resolve(t, file, ranks); !strings.Contains(string(written.YAML()), choice.String()) {
				t.Errorf("%s: want %v for %d ranks in:\n%s", c.name, choice, ranks, written.YAML())
			}
		}
		file.Train.MaxExamplesPerStep = 0 // see TestStepCountIsSimilarOnAnyRanks
		for _, ranks := range []int{1, 3, 8, 16} {
			cfg, choice := resolve(t, file, ranks)
			d, err := data.Open(t.Context(), cfg.Data, data.Options{Tokenizer: tok})
			must(t, err)
			set := d.Train
			perSequence := float64(set.Documents()) / float64(set.Packs())
			excess := perSequence - float64(c.perStep)/float64(cfg.Train.Batch)
			shortest := set.Length() == file.Data.SequenceLength
			fill := float64(set.Tokens()-set.SavedTokens()) / float64(set.Packs()*set.Length())
			if cfg.Train.Batch%ranks != 0 || choice.Steps != cfg.Train.StepsOver(set) ||
				math.Abs(excess) > 1 && !(shortest && cfg.Train.Batch == ranks) || ranks == 1 && fill < 0.9 {
				t.Errorf("%s on %d ranks: %v, with %.1f examples per sequence, %.0f%% full", c.name, ranks, choice, perSequence, 100*fill)
			}
			must(t, d.Close())
		}
	}
}

func TestMemoryDoesNotChangeBatches(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "chats.jsonl", repeatRow(chatRow, 400))
	file, _, err := initialize(t, "model", "chats.jsonl", "train.examples_per_step=16", "train.recompute=block")
	must(t, err)
	src, err := model.Resolve("model")
	must(t, err)
	file = autoplan.Resolve(file, false, nil)
	cfg, ample := resolve(t, file, 1)
	p := autoplan.Problem{Config: file, Free: autoplan.Free(file, nil), Model: src.Config, Hardware: hardware.ForCPU()}
	plan, err := autoplan.Problem{Config: cfg, Free: p.Free, Model: p.Model}.SmallestPlan()
	must(t, err)
	p.Memory.Host = plan.Bytes() * 19 / 20
	bounded, err := stepsize.Read(t.Context(), p, stepsize.Omitted(file, nil), file, nil)
	must(t, err)
	if file.Data.MaxSequenceLength != 1024 || bounded.String() != ample.String() {
		t.Errorf("up to %d tokens: got %v, and with ample memory %v", file.Data.MaxSequenceLength, bounded, ample)
	}
	p.Config.Data.MaxSequenceLength = 0
	tight, err := stepsize.Read(t.Context(), p, stepsize.Omitted(file, nil), file, nil)
	must(t, err)
	if tight.String() != ample.String() {
		t.Errorf("got %v, and with ample memory %v", tight, ample)
	}
}

func TestSequenceLengthHoldsTheTask(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "chats.jsonl", repeatRow(chatRow, 100))
	writeFile(t, "task.jsonl", repeatRow(withSystem(strings.Repeat("pier ", 20)), 3))
	cfg, _, err := initialize(t, "model", "chats.jsonl", "train.task.path=task.jsonl")
	must(t, err)
	_, err = checkRun(t, cfg, 8)
	must(t, err)
}
