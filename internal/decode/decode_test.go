package decode

import (
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
	"github.com/gofsdp/gofsdp/model"
)

const (
	testVocab = 6
	stopToken = 0
)

// testGenerator returns a generator on a random model. With corrupt, the last token's embedding is NaN.
func testGenerator(t *testing.T, s Sampler, seqs int, onDevice, corrupt bool) Generator {
	return generatorFor(t, s, fsdp.Options{Decoding: fsdp.Decoding{Seqs: seqs, CacheLen: 16, Prefill: 2, Sample: onDevice}}, corrupt)
}

func generatorFor(t *testing.T, s Sampler, o fsdp.Options, corrupt bool) Generator {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cfg := model.Config{
		Family: "llama", Vocab: testVocab, Hidden: 8, Layers: 1, Heads: 1, KVHeads: 1, HeadSize: 8, MLP: 8,
		MaxPositions: 16, NormEps: 1e-6, RopeTheta: 10000, InitStd: 0.2,
	}
	o.Model = cfg
	o.Type = device.F32
	plan, err := fsdp.NewPlan(o)
	must(err)
	dev := fourThreads{testdevice.NewReference()}
	t.Cleanup(func() { must(dev.Close()) })
	e, err := fsdp.NewEngine(plan, dev, fsdp.Comms{})
	must(err)
	t.Cleanup(func() { must(e.Close()) })
	for i, p := range cfg.Params() {
		_, n := e.Owned(p.Name)
		w := make([]float32, n)
		cfg.InitParam(w, p, 1, 0)
		if corrupt && i == 0 {
			w[n-1] = float32(math.NaN())
		}
		must(e.WriteOwned(p.Name, 0, w))
	}
	must(e.Refresh())
	return Generator{Engine: e, Sampler: s, IsStop: func(id int32) bool { return id == stopToken }}
}

// fourThreads makes the host draw in parallel.
type fourThreads struct{ device.Device }

func (fourThreads) Info() device.Info { return device.Info{Kind: "cpu", Threads: 4} }

// runGroup returns n replies to one prompt.
func runGroup(t *testing.T, g Generator, n, maxTokens int) []Reply {
	t.Helper()
	requests := make([]Request, n)
	for i := range requests {
		requests[i] = Request{Prompt: []int32{3, 1, 4}, MaxTokens: maxTokens, Seed: uint64(i)}
	}
	replies, err := g.Run(t.Context(), requests)
	if err != nil {
		t.Fatal(err)
	}
	return replies
}

// Replies have two tokens, so correlated uniform numbers would show.
func TestReplyFrequenciesMatchLogProbs(t *testing.T) {
	const n = 4000
	counts, expected := map[[2]int32]float64{}, map[[2]int32]float64{}
	for _, r := range runGroup(t, testGenerator(t, Sampler{Temperature: 0.8, TopP: 1}, 32, true, false), n, 2) {
		if len(r.LogProbs) != len(r.IDs) || len(r.Entropies) != len(r.IDs) || slices.Min(r.Entropies) <= 0 {
			t.Fatalf("got %+v, want a log-probability and an entropy for each token", r)
		}
		ids, logProb := [2]int32{}, 0.0
		for i, id := range r.IDs {
			ids[i], logProb = id, logProb+float64(r.LogProbs[i])
		}
		counts[ids]++
		expected[ids] = n * math.Exp(logProb)
	}
	for ids, want := range expected {
		if math.Abs(counts[ids]-want) > 4*math.Sqrt(want) {
			t.Errorf("reply %v was drawn %v times, want about %.0f", ids, counts[ids], want)
		}
	}
}

func TestDeviceSamplingIsIndependentOfBatchSize(t *testing.T) {
	run := func(seqs int) []Reply {
		return runGroup(t, testGenerator(t, Sampler{Temperature: 1, TopP: 1}, seqs, true, false), 12, 6)
	}
	if got, want := run(5), run(1); !reflect.DeepEqual(got, want) {
		t.Errorf("5 slots give %v, but one gives %v", got, want)
	}
}

func TestSamplingPlanKeepsGreedyAndTopPReplies(t *testing.T) {
	for _, s := range []Sampler{{}, {Temperature: 0.8, TopP: 0.9}} {
		got, want := runGroup(t, testGenerator(t, s, 3, true, false), 7, 6), runGroup(t, testGenerator(t, s, 3, false, false), 7, 6)
		if !slices.EqualFunc(got, want, func(a, b Reply) bool { return slices.Equal(a.IDs, b.IDs) && a.Finish == b.Finish }) {
			t.Errorf("%+v: got %v, want %v", s, got, want)
		}
	}
}

func TestDeviceSamplingReportsNonFiniteLogits(t *testing.T) {
	good, bad := Request{Prompt: []int32{1, 2}, MaxTokens: 1}, Request{Prompt: []int32{1, testVocab - 1}, MaxTokens: 1}
	replies, err := testGenerator(t, Sampler{Temperature: 1, TopP: 1}, 3, true, true).Run(t.Context(), []Request{bad, bad, good, good})
	if err != nil {
		t.Fatal(err)
	}
	for i, r := range replies {
		if isBad := i < 2; (r.Finish == NotFinite) != isBad || (len(r.IDs) == 0) != isBad {
			t.Errorf("reply %d is %+v", i, r)
		}
	}
}

func TestBatchedDrawsMatchSerialOnes(t *testing.T) {
	same := func(a, b Reply) bool { return slices.Equal(a.IDs, b.IDs) && math.Abs(a.LogProb-b.LogProb) < 1e-4 }
	for _, s := range []Sampler{{}, {Temperature: 0.7, TopP: 0.9}, {Temperature: math.Inf(1), TopP: 0.4}, {Temperature: 1.3, TopP: 1}} {
		serial := testGenerator(t, s, 1, false, false)
		serial.SumLogProb = true
		serial.Choose = func(q Request, r *Reply, logits []float32) int32 {
			id, _ := s.draw(logits, q.Seed, uint64(len(r.IDs)))
			return id
		}
		want := runGroup(t, serial, 30, 12)
		for _, gpu := range []bool{false, s.TopP < 1} { // without top-p, a GPU maps random numbers to other tokens
			g := generatorFor(t, s, fsdp.Options{
				GPU: gpu, Decoding: fsdp.Decoding{Seqs: 5, CacheLen: 16, Prefill: 4, LogitRows: 20},
			}, false)
			g.SumLogProb = true
			if got := runGroup(t, g, 30, 12); !slices.EqualFunc(got, want, same) {
				t.Errorf("temperature %v, GPU %t: got %v, want %v", s.Temperature, gpu, got, want)
			}
			if _, accepted := g.Engine.Drafts(); gpu && s.Temperature > 0 && accepted == 0 {
				t.Errorf("temperature %v: no draft was accepted", s.Temperature)
			}
		}
	}
}

func TestTopPOnDeviceRecordsWholeDistribution(t *testing.T) {
	logProbs := func(topP float64) map[int32]float32 {
		g := testGenerator(t, Sampler{Temperature: 0.8, TopP: topP}, 8, true, false)
		g.TopPOnDevice = true
		byToken := map[int32]float32{}
		for _, r := range runGroup(t, g, 200, 1) {
			byToken[r.IDs[0]] = r.LogProbs[0]
		}
		return byToken
	}
	all := logProbs(1)
	mass := 0.0
	smallest := 1.0
	for id, logProb := range logProbs(0.6) {
		if math.Abs(float64(logProb-all[id])) > 1e-6 {
			t.Errorf("token %d has the log-probability %g, and %g without top-p", id, logProb, all[id])
		}
		mass += math.Exp(float64(logProb))
		smallest = min(smallest, math.Exp(float64(logProb)))
	}
	if mass < 0.6 || mass-smallest >= 0.6 {
		t.Errorf("the sampled tokens have the probability %g, and the least likely one %g", mass, smallest)
	}
}
