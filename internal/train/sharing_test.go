package train

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const sharingChats = 23

// sharingWork is chatWork on seeded random chats with several system prompts. They are also its held-out set.
func sharingWork(t *testing.T) Work {
	r := rand.New(rand.NewPCG(1, 2))
	var chats strings.Builder
	for range sharingChats {
		system := []string{"the red fox", "the lazy dogs", "jumps"}[r.IntN(3)]
		fmt.Fprintf(&chats, `{"messages":[{"role":"system","content":%q}`, system)
		for range 1 + r.IntN(3)/2 {
			fmt.Fprintf(&chats, `,{"role":"user","content":"%d"},{"role":"assistant","content":"the%s"}`, r.IntN(12), strings.Repeat(" fox", r.IntN(3)))
		}
		chats.WriteString("]}\n")
	}
	w := chatWork(t)
	w.Data.Validation = []string{w.Data.Path[0] + ".held-out.jsonl"}
	w.Data.Allow = []string{data.AllowLeakedRows}
	for _, path := range []string{w.Data.Path[0], w.Data.Validation[0]} {
		if err := os.WriteFile(path, []byte(chats.String()), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	w.Train.Steps, w.Train.Epochs = 0, 1
	return w
}

func TestSharedPrefixesKeepLossAndGradients(t *testing.T) {
	testtier.Long(t)
	w := sharingWork(t)
	w.Train.MicroBatch, w.Train.Batch = 1, 1
	separate := open(t, w)
	w.Train.Batch = separate.Data.Train.Packs()
	loss, gradient := chatGradient(t, w, 1, 1)

	w.Data.SharePrefixes, w.Train.Batch = true, 12 // more than an epoch, so some ranks have only padding
	shared := open(t, w)
	if got := shared.Data.Train.Packs(); got >= min(separate.Data.Train.Packs()-2, w.Train.Batch) {
		t.Fatalf("%d sequences with sharing, %d without", got, separate.Data.Train.Packs())
	}
	want, err := Evaluate(t.Context(), separate.Engine, separate.Data.HeldOut, 0)
	got, err2 := Evaluate(t.Context(), shared.Engine, shared.Data.HeldOut, 0)
	if err := errors.Join(err, err2); err != nil || got.Targets != want.Targets || !(math.Abs(got.BitsPerByte/want.BitsPerByte-1) < 1e-6) {
		t.Errorf("the held-out result is %+v, want %+v: %v", got, want, err)
	}
	if _, err := Evaluate(t.Context(), separate.Engine, shared.Data.HeldOut, 0); err == nil {
		t.Error("an engine without SharePrefixes accepted prefix trees")
	}
	checkChatGradients(t, w, loss, gradient)
}

func TestSharedPrefixesResumeAndCountEveryExample(t *testing.T) {
	w := sharingWork(t)
	w.Data.SharePrefixes = true
	w.Train.Optimizer = optimizer
	w.Train.LR = 1e-2
	w.Train.MicroBatch = 1
	w.Train.Batch, w.Train.Epochs = 1, 2
	w.Train.Batch = open(t, w).Data.Train.Packs() - 1 // step 2 crosses epochs, and step 3 is padded

	whole := open(t, w)
	saved := Resume{}
	saw := &seen{}
	state := map[string][]float32{}
	whole.AfterStep = func(sum Summary) error {
		if sum.Steps == 1 {
			saved.Summary = sum
			for _, s := range []fsdp.State{fsdp.MasterWeights, fsdp.FirstMoment, fsdp.SecondMoment} {
				for _, p := range shape.Params() {
					state[fmt.Sprint(s, p.Name)] = slices.Clone(whole.Engine.HostState(s, p.Name))
				}
			}
		}
		return nil
	}
	saved.Read = func(s fsdp.State, param string, first int, dst []float32) error {
		copy(dst, state[fmt.Sprint(s, param)][first:])
		return nil
	}
	want, err := whole.Train(t.Context(), saw)
	if err != nil || want.Steps != 3 || want.Examples != 2*sharingChats {
		t.Fatalf("two epochs of %d chats gave %+v: %v", sharingChats, want, err)
	}

	dev := testdevice.NewReference()
	defer dev.Close()
	resumed, err := Check(t.Context(), w, RankEnv{}, dev.Info(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resumed.Close()
	resumed.Resume = &saved
	if err := resumed.Start(RankEnv{}, dev); err != nil {
		t.Fatal(err)
	}
	got, err := resumed.Train(t.Context(), &seen{})
	got.Seconds = want.Seconds
	if err != nil || !reflect.DeepEqual(got, want) || !slices.Equal(weights(t, resumed.Engine), weights(t, whole.Engine)) {
		t.Errorf("the resumed run differs: got %+v, want %+v: %v", got, want, err)
	}

	var rec record.Run
	want.Seconds = 2
	whole.Describe(&rec)
	want.Figures(&rec, 0, want.FLOPs)
	if f := rec.Figures; f.ExamplesPerSecond != record.Known[float64](sharingChats) || f.ShareOfPeak != record.Known(0.5) ||
		rec.Data.SavedTokens != record.Known(whole.Data.Train.SavedTokens()) {
		t.Errorf("recorded %+v and %+v", f, rec.Data)
	}
	if all := float64(want.Tokens) * shape.FLOPsPerToken(w.Data.SequenceLength); want.FLOPs >= all {
		t.Errorf("%g FLOPs include the head on masked tokens (%g)", want.FLOPs, all)
	}
}

func TestShortFineTuneWarning(t *testing.T) {
	w := sharingWork(t)
	w.Train.MicroBatch = 1
	packs := open(t, w).Data.Train.Packs()
	const overfit = "lower train.batch\n  - or add data, since many epochs would overfit\n"
	for _, c := range []struct {
		steps, epochs, batch int
		weights, fix         string
	}{
		{0, 1, packs * 3 / 10, "auto", "lower train.batch\n  - or set train.epochs to 3 for at least 10 steps\n"},
		{0, 3, packs, "auto", overfit},
		{0, 10, packs, "auto", ""},
		{0, 30, 3 * packs, "auto", overfit}, // as many steps, but large ones
		{3, 1, packs, "auto", ""},
		{0, 1, packs, "fresh", ""},
	} {
		w.Train.Steps = c.steps
		w.Train.Epochs = c.epochs
		w.Train.Batch = c.batch
		w.Train.Weights = c.weights
		var log strings.Builder
		r, err := Check(t.Context(), w, RankEnv{}, device.Info{}, func(format string, args ...any) { fmt.Fprintf(&log, format+"\n", args...) })
		if err != nil {
			t.Fatal(err)
		}
		if warns := strings.Contains(log.String(), "too few to learn"); warns != (c.fix != "") || !strings.Contains(log.String(), c.fix) {
			t.Errorf("%+v logs:\n%s", c, &log)
		}
		r.Close()
	}
}

func TestConsoleShowsExamplesAndComputedWork(t *testing.T) {
	var out strings.Builder
	c := Console{Out: &out, FLOPsPerToken: 10, PeakFLOPS: 1000}
	if err := c.Step(record.StepReport{Step: 1, Steps: 2, Tokens: 200, Examples: 7, FLOPs: 1500, Seconds: 2}); err != nil {
		t.Fatal(err)
	}
	if want := "100 tokens/s  3.5 examples/s  75% of peak"; !strings.Contains(out.String(), want) {
		t.Errorf("got %q, want %q", &out, want)
	}
}
