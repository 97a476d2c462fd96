package train

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train/forgetting"
	"github.com/gofsdp/gofsdp/model"
)

// forgettingWork has replay and drift on a random chat model, whose replies differ by prompt.
func forgettingWork(t *testing.T) Work {
	w := agentWork(t, "qwen3")
	const template = "{{ 'off' if enable_thinking is false else 'on' }}{% for m in messages %}{{ m.content }}{{ '<|im_end|>' if m.role != 'user' }}{% endfor %}"
	row := `{"messages": [{"role": "user", "content": "Ping?"}, {"role": "assistant", "content": "Pong."}]}`
	noError(t, os.WriteFile(filepath.Join(w.Model, "chat_template.jinja"), []byte(template), 0o666))
	noError(t, os.WriteFile(w.Data.Path[0], []byte(row), 0o666))
	w.Train.Objective, w.Train.GRPO = "", grpo.Settings{}
	w.Train.Batch = 2
	w.Train.Drift = true
	w.Data.Replay = 0.1
	return w
}

func TestReplayGivesEachPromptItsOwnReply(t *testing.T) {
	noError(t, errors.Join(onRanks(forgettingWork(t), 2, sharded(fsdp.NoShard), func(ctx context.Context, _ func(), r *Run) error {
		var got map[string][]int32
		if err := errors.Join(r.Forgetting.PrepareReplay(ctx, t.Logf), json.Unmarshal(r.Forgetting.ReplayState(), &got)); err != nil {
			return err
		}
		distinct := map[string]bool{}
		for i, p := range r.Data.ReplayPrompts() {
			alone, err := r.Forgetting.Model.Generator.Run(ctx, []decode.Request{{Prompt: p.IDs, MaxTokens: 3}})
			if err != nil {
				return err
			}
			want := string(alone[0].IDs)
			distinct[want] = true
			if !strings.HasPrefix(string(got[p.Key]), want) {
				t.Errorf("prompt %d has the reply %v, but alone it gets %v", i, got[p.Key], alone[0].IDs)
			}
		}
		if len(distinct) < 2 {
			t.Error("all prompts have the same reply")
		}
		return nil
	})...))
}

func TestDriftEndsAtItsTimeLimit(t *testing.T) {
	r := openOn(t, forgettingWork(t), cpuDevice(t))
	synctest.Test(t, func(t *testing.T) {
		ctx := progress.With(t.Context(), func() { time.Sleep(20 * time.Second) }) // in each forward pass
		noError(t, r.Forgetting.DriftBefore(ctx, 0, t.Logf))
		if d, err := r.Forgetting.MeasureDrift(ctx, 0); !errors.Is(err, forgetting.ErrNoTime) {
			t.Errorf("got %+v and %v, want too few answers", d, err)
		}
	})
}

func TestHalfOfTheProbesAskForThinking(t *testing.T) {
	r, err := Check(t.Context(), forgettingWork(t), RankEnv{}, device.Info{}, nil)
	noError(t, err)
	defer r.Close()
	thinking := 0
	for _, p := range r.Forgetting.Probes {
		want := "off" + p.Message
		if p.Thinking {
			want = "on" + p.Message
			thinking++
		}
		if got := decode.Text(r.Data.Tokenizer, p.Prompt); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if thinking != 15 {
		t.Errorf("%d probes ask for thinking, want 15", thinking)
	}
}

func TestContinuedAdapterIsOffForGeneralPrompts(t *testing.T) {
	testtier.Long(t)
	w := forgettingWork(t)
	w.Train.LoRA = LoRA{Rank: 2}
	first := openOn(t, w, cpuDevice(t))
	noError(t, first.Forgetting.PrepareReplay(t.Context(), t.Logf))

	// The adapter has large updates, a token row that most prompts use, and its own final norm.
	spec := *first.Plan.Adapter
	spec.EmbedRows = first.Data.Tokenizer.Encode(nil, "?")
	x := peft.Export{Spec: &spec, Base: first.Model.identity(), Tensors: peft.Tensors{}}
	for _, tensor := range spec.Tensors(first.Model.Config.Hidden) {
		for i := range tensor.Rows * tensor.Cols {
			x.Tensors[tensor.Name] = append(x.Tensors[tensor.Name], float32(math.Sin(float64(i))))
		}
	}
	x.Saved = []model.Param{{Name: model.NormName, Shape: []int{first.Model.Config.Hidden}}}
	x.ReadSaved = func(_ string, _ int, dst []float32) error {
		copy(dst, x.Tensors[model.EmbedRowsName])
		return nil
	}
	var err error
	x.Model, err = NewExporter(first).describeFiles()
	noError(t, err)
	base := w.Model
	w.Model = t.TempDir()
	noError(t, x.Stream(func(name string) (io.WriteCloser, error) { return os.Create(filepath.Join(w.Model, name)) }))

	for _, strategy := range []fsdp.Strategy{fsdp.FullShard, fsdp.Pipeline} {
		noError(t, errors.Join(onRanks(w, 2, sharded(strategy), func(ctx context.Context, _ func(), r *Run) error {
			if err := errors.Join(r.Forgetting.PrepareReplay(ctx, t.Logf), r.Forgetting.DriftBefore(ctx, 1e6, t.Logf)); err != nil {
				return err
			}
			if !slices.Equal(r.Forgetting.ReplayState(), first.Forgetting.ReplayState()) {
				t.Errorf("%s: replay has other replies than the base's", strategy)
			}
			d, err := r.Forgetting.MeasureDrift(ctx, 1e6)
			if err != nil || d.PerToken.Mean < 0.1 || d.Reference.Name != base {
				return fmt.Errorf("%s: got %+v and %v, want the adapter's drift from %s", strategy, d, err, base)
			}
			tensors, err := NewExporter(r).gatherer.adapter(true)
			if !maps.EqualFunc(tensors, x.Tensors, slices.Equal) {
				t.Errorf("%s: the adapter was not restored", strategy)
			}
			return err
		})...))
	}
}
