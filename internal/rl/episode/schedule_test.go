package episode

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/rl/endpoint"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const (
	agentTurns       = 20
	longestCall      = 24 // tokens
	observationBytes = 8
	// turnOverhead is the tokens that the template adds to a turn.
	turnOverhead = 21
	shortChatML  = "{% for m in messages %}<|im_start|>{{ m.role }}\n{{ m.content }}<|im_end|>\n{% endfor %}" +
		"{% if add_generation_prompt %}<|im_start|>assistant\n{% endif %}"
)

// scriptedAgent asks for replies of random lengths in one growing conversation, and waits after each.
type scriptedAgent struct {
	server  *endpoint.Server
	latency time.Duration
}

func (scriptedAgent) PlayWarnings() map[string]string { return nil }

func (a scriptedAgent) Play(ctx context.Context, players []reward.Player) error {
	errs := make([]error, len(players))
	var wg sync.WaitGroup
	for i, p := range players {
		wg.Go(func() {
			defer p.Client.End()
			random := rand.New(rand.NewPCG(uint64(i), 7))
			messages := `{"role": "user", "content": "Go"}`
			for turn := range agentTurns {
				length := 1 + random.IntN(longestCall)
				body := fmt.Sprintf(`{"max_tokens": %d, "messages": [%s]}`, length, messages)
				request := httptest.NewRequestWithContext(ctx, http.MethodPost, "/v1/chat/completions", strings.NewReader(body))
				request.Header.Set("Authorization", "Bearer "+p.Key)
				response := httptest.NewRecorder()
				a.server.ServeHTTP(response, request)
				if response.Code != http.StatusOK {
					errs[i] = errors.New(response.Body.String())
					return
				}
				messages += fmt.Sprintf(`, {"role": "assistant", "content": %q}, {"role": "user", "content": "%0*d"}`,
					strings.Repeat("~", length), observationBytes, i*1000+turn)
				time.Sleep(a.latency)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// pricedDevice skips the attention, and takes the priced time for each generation pass.
type pricedDevice struct {
	device.Device
	seconds func(rows int) float64
}

func (d pricedDevice) NewStream(name string) device.Stream {
	return pricedStream{d.Device.NewStream(name), d.seconds}
}

type pricedStream struct {
	device.Stream
	seconds func(rows int) float64
}

func (s pricedStream) Launch(op device.Op) {
	switch op := op.(type) {
	case *device.AttentionDecode:
		return
	case *device.Embed: // each pass has one
		time.Sleep(time.Duration(s.seconds(op.Rows) * float64(time.Second)))
	}
	s.Stream.Launch(op)
}

// The real batcher and slot table run on a fake clock, on which a pass takes the time of a 4B model's on an L4.
func TestPlanPricesAnAgentAsItIsScheduled(t *testing.T) {
	testtier.Long(t)
	dir := t.TempDir()
	must(t, hubmodel.Write(dir, 3))
	tok, err := tokenizer.Load(filepath.Join(dir, "tokenizer.json"))
	must(t, err)
	template, err := chat.New(shortChatML, dir)
	must(t, err)
	messages := []chat.Message{{Role: chat.User, Content: "Go"}, {Role: chat.Assistant}}
	q, err := template.Question(chat.Conversation{Messages: messages}, chat.Style{})
	must(t, err)
	row := &data.Prompt{Conversation: q.History}
	hw, err := hardware.Load("l4")
	must(t, err)
	large := model.Config{
		Family: "llama", Vocab: 151936, Hidden: 2560, Layers: 36, Heads: 32, KVHeads: 8, HeadSize: 128, MLP: 9728,
		MaxPositions: 2048, NormEps: 1e-6, RopeTheta: 10000, InitStd: 0.2,
	}
	tiny := large
	tiny.Vocab, tiny.Hidden, tiny.MLP = tok.VocabSize(), 8, 8
	tiny.Layers, tiny.Heads, tiny.KVHeads, tiny.HeadSize = 1, 1, 1, 8
	const episodes = 16
	for _, c := range []struct {
		slots   int
		latency time.Duration
	}{{16, 0}, {16, 3 * time.Second}, {6, 0}, {6, 500 * time.Millisecond}, {6, 8 * time.Second}, {4, 20 * time.Second}} {
		shape := fsdp.Decoding{Seqs: c.slots, CacheLen: 1200, Prefill: 192 / c.slots}
		priced, err := fsdp.NewPlan(fsdp.Options{Model: large, Type: device.BF16, GPU: true, Decoding: shape})
		must(t, err)
		const meanCall, observation = (longestCall + 1) / 2.0, observationBytes + turnOverhead
		r := predict.Rollout{
			Prompts: 1, Generations: episodes, PromptTokens: turnOverhead, Calls: agentTurns,
			MeanReply: agentTurns * (meanCall + observation), ResultShare: observation / (meanCall + observation),
			CallTokens: meanCall, Latency: c.latency.Seconds(), StallLimit: endpoint.StallLimit.Seconds(),
		}
		want, passSeconds := r.Seconds(priced, hw, 1), r.PassSeconds(priced, hw, 1)
		synctest.Test(t, func(t *testing.T) {
			plan, err := fsdp.NewPlan(fsdp.Options{Model: tiny, Type: device.F32, Decoding: shape})
			must(t, err)
			dev := pricedDevice{testdevice.NewReference(), passSeconds}
			defer dev.Close()
			e, err := fsdp.NewEngine(plan, dev, fsdp.Comms{})
			must(t, err)
			defer e.Close()
			must(t, e.Refresh())
			server, err := endpoint.Listen(tok)
			must(t, err)
			server.Close() // the agent calls its handler, since a socket would stop the fake clock
			tilde := tok.Encode(nil, "~")[0]
			g := decode.Generator{Engine: e, IsStop: tok.IsStop}
			g.Choose = func(decode.Request, *decode.Reply, []float32) int32 { return tilde }
			runner := Runner{Endpoint: server, MaxCalls: agentTurns, MaxPromptTokens: shape.CacheLen - longestCall}
			starts := make([]Start, episodes)
			for i := range starts {
				starts[i] = Start{Prompt: row, MaxTokens: longestCall}
			}
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			began := time.Now()
			calls := runner.startFunction(ctx, stop, g, scriptedAgent{server, c.latency}, starts)
			must(t, errors.Join(g.Serve(ctx, calls), calls.round.Stop()))
			got := time.Since(began).Seconds()
			t.Logf("%d caches, latency %v: planned %.1f s, scheduled %.1f s, of which %.1f s idle", c.slots, c.latency, want, got, calls.idle.Seconds())
			if want < 0.75*got || want > 1.25*got {
				t.Error("they differ by more than a quarter")
			}
		})
	}
}
