package stepsize

import (
	"maps"
	"reflect"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/config"
)

func TestPatienceOnlyWhereItSavesTime(t *testing.T) {
	for _, c := range []struct{ stepsPerEpoch, epochs, want int }{{10, 3, 0}, {100, 3, 2}, {100, 1, 0}, {10_000, 1, 0}, {10_000, 3, 20}} {
		steps := c.stepsPerEpoch * c.epochs
		if got := Patience(steps, c.stepsPerEpoch, EvalEvery(steps)); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestRewrittenConfigKeepsOmittedAndWrittenKeys(t *testing.T) {
	load := func(yaml []byte) (cfg config.Config, omitted Keys, rewritten []byte) {
		b := config.Bind(&cfg)
		b.Load("run.yaml", yaml)
		if err := b.Check(); err != nil {
			t.Fatal(err)
		}
		omitted = Omitted(cfg, b.Sources())
		return cfg, omitted, omitted.CommentOut(b.MarshalSources())
	}
	cfg, omitted, yaml := load([]byte("data: {path: [chats.jsonl]}\ntrain: {examples_per_step: 8, warmup: 0, export_best: true, task: {batch: 3}}"))
	if _, again, _ := load(yaml); !slices.Equal(omitted, Keys{BatchKey, LengthKey, rateKey, evalKey, patienceKey}) || !slices.Equal(again, omitted) {
		t.Errorf("the omitted keys are %v, and after rewriting %v", omitted, again)
	}
	values := Values{BatchKey: "3", LengthKey: "640", rateKey: "2e-05", evalKey: "7", patienceKey: "0"}
	got, left, _ := load(values.Write(yaml))
	if left != nil || !maps.Equal(omitted.Select(ValuesOf(got)), values) || !reflect.DeepEqual(got, values.Apply(cfg)) {
		t.Errorf("%v are still omitted, and the settings are %+v", left, got.Train)
	}
}
