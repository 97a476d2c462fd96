package drift

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestMeanWeighsTokens(t *testing.T) {
	d := Summarize([][]float64{{4, 0, 0, 0}, {1}, {2, 1}, {3, -1}, {0}})
	if d.Tokens != 10 || math.Abs(d.PerToken.Mean-1) > 1e-12 || math.Abs(d.FirstToken.Mean-2) > 1e-12 {
		t.Errorf("got %+v", d)
	}
}

// All tokens of a reply are equal here, so an interval over tokens would cover the mean in about a third of the trials.
func TestIntervalCoversTheMeanOfCorrelatedTokens(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	covered := 0
	for range 1000 {
		var rises [][]float64
		for range 30 {
			rises = append(rises, slices.Repeat([]float64{r.NormFloat64()}, 1+r.IntN(32)))
		}
		if interval := Summarize(rises).PerToken.Interval; interval[0] < 0 && 0 < interval[1] {
			covered++
		}
	}
	if covered < 920 || covered > 970 {
		t.Errorf("%d of 1000 intervals cover the mean", covered)
	}
}

func TestWarning(t *testing.T) {
	high := record.LossRise{Mean: maxPerToken + 0.01}
	for _, c := range []struct {
		drift record.Drift
		want  string
	}{
		{record.Drift{PerToken: record.LossRise{Mean: maxPerToken}, FirstToken: record.LossRise{Mean: maxFirstToken}}, ""},
		{record.Drift{PerToken: high}, "have changed"},
		{record.Drift{FirstToken: record.LossRise{Mean: maxFirstToken + 0.01}}, "on the first token"},
		{record.Drift{PerToken: high, Shortened: true, Prompts: 10, Tokens: 30}, ""},
		{record.Drift{PerToken: high, Shortened: true, Prompts: 10, Tokens: 200}, "have changed"},
		{record.Drift{ThinkingBefore: 15, ThinkingAfter: 14}, ""},
		{record.Drift{ThinkingBefore: 15, ThinkingAfter: 7}, "no longer starts to think"},
	} {
		got := Warning(c.drift, Training{Known: true, Supervised: true})
		if !strings.Contains(got, c.want) || strings.HasSuffix(got, "train again") != (c.want != "") {
			t.Errorf("%+v: got %q, want %q", c.drift, got, c.want)
		}
	}
}

// The figures are those of LoRA adapters on SmolLM2 and SmolLM3, some of them with a scaled alpha.
func TestWarningSeparatesMeasuredModels(t *testing.T) {
	for _, c := range []struct {
		perToken, firstToken float64
		keptPercent          int // of the base's right answers to general questions
	}{
		{0.26, 0.84, 100},
		{0.22, 0.55, 88},
		{0.49, 0.54, 80},
		{0.56, 1.0, 63},
		{0.24, 2.72, 49},
		{1.86, 9.81, 2},
	} {
		d := record.Drift{PerToken: record.LossRise{Mean: c.perToken}, FirstToken: record.LossRise{Mean: c.firstToken}}
		if warns := Warning(d, Training{}) != ""; warns != (c.keptPercent < 85) {
			t.Errorf("%+v: warns is %t", c, warns)
		}
	}
}

func TestWarningListsTheRemediesThatApply(t *testing.T) {
	for training, want := range map[Training][]string{
		{}:                              {"supervised", "DPO or GRPO"},
		{Known: true, Supervised: true}: {"--replay"},
		{Known: true, Supervised: true, ReplayExamples: 36, ReplayPrompts: 36}:    {"raise data.replay", "train.lr"},
		{Known: true, Supervised: true, ReplayExamples: 1096, ReplayPrompts: 137}: {"data.replay_prompts", "train.lr"},
		{Known: true, Key: "train.dpo.beta", ContinuesAdapter: true}:              {"earlier stage", "train.dpo.beta", "train.lr"},
		{Known: true, Key: "train.grpo.beta"}:                                     {"train.grpo.beta", "train.lr"},
	} {
		_, got := SplitWarning(Warning(record.Drift{ThinkingBefore: 1}, training))
		if !slices.EqualFunc(got, want, strings.Contains) {
			t.Errorf("%+v: got %q, want %q", training, got, want)
		}
	}
}
