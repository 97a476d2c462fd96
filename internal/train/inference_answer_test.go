package train

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

func answerPrompts(t *testing.T, in Inference, batch int, prompts ...string) (replies []Reply, err error) {
	var rows []byte
	for _, p := range prompts {
		rows = fmt.Appendf(rows, "{\"prompt\": %q}\n", p)
	}
	path := filepath.Join(t.TempDir(), "rows.jsonl")
	if err := os.WriteFile(path, rows, 0o666); err != nil {
		t.Fatal(err)
	}
	sample := Sample{Tokens: 3, Temperature: 0.8, TopP: 0.95}
	err = in.Answer(t.Context(), data.Settings{Path: []string{path}}, batch, sample, 1, nil, func(_ data.Question, r Reply) error {
		replies = append(replies, r)
		return nil
	})
	return replies, err
}

// corruptEmbedding writes a NaN into a token's embedding in a model from hubmodel.
func corruptEmbedding(t *testing.T, dir string, token int) {
	path := filepath.Join(dir, "model.safetensors")
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var header map[string]struct {
		Shape   []int
		Offsets [2]int `json:"data_offsets"`
	}
	start := 8 + int(binary.LittleEndian.Uint64(content))
	err = json.Unmarshal(content[8:start], &header)
	for name, x := range header {
		if strings.Contains(name, "embed_tokens") {
			copy(content[start+x.Offsets[0]+(x.Offsets[1]-x.Offsets[0])/x.Shape[0]*token:], "\xff\xff\xff\xff")
		}
	}
	if err := errors.Join(err, os.WriteFile(path, content, 0o666)); err != nil {
		t.Fatal(err)
	}
}

// checkBadRowsAreIsolated puts good rows after bad ones, whose cache slots and prefixes they reuse.
func checkBadRowsAreIsolated(t *testing.T, family, precision string, dev device.Device, batches ...int) {
	in := Inference{Model: t.TempDir(), Precision: precision, Device: dev}
	write := hubmodel.WriteForGPU
	if strings.HasSuffix(family, "_moe") {
		write = hubmodel.WriteExperts
	}
	noError(t, write(in.Model, family))
	prompts := []string{"common start # and more", "common start a", strings.Repeat("x", 512), "common start b", "#####", "c", "common #", "common d"}
	want, err := answerPrompts(t, in, 1, prompts...)
	if err != nil || want[2].FinishReason != decode.Failed || !strings.Contains(want[2].Err.Error(), "rows.jsonl:3: the prompt has 512 tokens") {
		t.Fatalf("got %+v, %v", want, err)
	}
	tok, err := tokenizer.Load(filepath.Join(in.Model, "tokenizer.json"))
	if err != nil {
		t.Fatal(err)
	}
	corruptEmbedding(t, in.Model, int(tok.Encode(nil, "#")[0]))
	for _, batch := range batches {
		got, err := answerPrompts(t, in, batch, prompts...)
		if err != nil || len(got) != len(prompts) {
			t.Fatalf("batch %d: got %+v, %v", batch, got, err)
		}
		for i, p := range prompts {
			bad := strings.Contains(p, "#")
			if errors.Is(got[i].Err, decode.ErrNotFinite) != bad || !bad && got[i].Text != want[i].Text {
				t.Errorf("batch %d, prompt %.20q: got %+v; with finite weights %+v", batch, p, got[i], want[i])
			}
		}
	}
	if _, err := answerPrompts(t, in, 2, "#", "a#"); !errors.Is(err, decode.ErrNotFinite) {
		t.Errorf("all rows failed, but the error is %v", err)
	}
}

func TestAnswerIsolatesBadRows(t *testing.T) {
	testtier.Long(t)
	for _, family := range []string{"qwen3", "qwen3_5", "qwen3_moe", "qwen3_5_moe"} {
		for _, precision := range []string{"f32", "bf16"} {
			t.Run(family+" "+precision, func(t *testing.T) {
				checkBadRowsAreIsolated(t, family, precision, inferenceOnCPU(t, "").Device, 1, 3, 8)
			})
		}
	}
}

// Rows beyond rowsInMemory come from a file, and join the batch in several refills.
func TestAnswerStreamsManyRows(t *testing.T) {
	testtier.Long(t)
	for _, family := range []string{"qwen3", "qwen3_5"} {
		in := Inference{Model: t.TempDir(), Precision: "f32", Device: inferenceOnCPU(t, "").Device}
		noError(t, hubmodel.WriteForGPU(in.Model, family))
		const count, period = 2*rowsInMemory + 100, 7
		var rows []byte
		for i := range count {
			if i%period == 3 {
				rows = append(rows, "{broken\n"...)
			} else {
				rows = fmt.Appendf(rows, "{\"prompt\": \"prefix %d\", \"id\": %d}\n", i%period, i)
			}
		}
		s := data.Settings{Path: []string{filepath.Join(t.TempDir(), "rows.jsonl")}, CacheDir: t.TempDir()}
		noError(t, os.WriteFile(s.Path[0], rows, 0o666))
		var replies []Reply
		emit := func(q data.Question, r Reply) error {
			i := len(replies)
			replies = append(replies, r)
			first := replies[i%period]
			if r.Row != i || !strings.HasSuffix(q.Where, fmt.Sprint(":", i+1)) || (r.Err != nil) != (i%period == 3) {
				t.Fatalf("%s: reply %d is %+v, for %s", family, i, r, q.Where)
			}
			if r.Text != first.Text || r.LogProb != first.LogProb {
				t.Fatalf("%s: row %d got %+v, and the same prompt earlier %+v", family, i, r, first)
			}
			return nil
		}
		noError(t, in.Answer(t.Context(), s, 5, Sample{Tokens: 2, TopP: 1}, 1, nil, emit))
		if left, _ := os.ReadDir(s.CacheDir); len(replies) != count || len(left) > 0 {
			t.Errorf("%s: got %d of %d replies, and the files %v are left", family, len(replies), count, left)
		}
		s.CacheDir = s.Path[0] // no directory
		replies = nil
		noError(t, in.Answer(t.Context(), s, 5, Sample{Tokens: 2, TopP: 1}, 1, nil, emit))
		if len(replies) != count {
			t.Errorf("%s: without a writable directory, got %d of %d replies", family, len(replies), count)
		}
	}
}

type deviceWithMemory struct {
	device.Device
	memory int64
}

func (d deviceWithMemory) Info() device.Info {
	info := d.Device.Info()
	info.Memory = d.memory
	return info
}

func TestAnswerFitsLongRowsInMemory(t *testing.T) {
	in := inferenceOnCPU(t, t.TempDir())
	if err := hubmodel.Write(in.Model, 2); err != nil {
		t.Fatal(err)
	}
	prompts := []string{"a", strings.Repeat("x", 200), "b", strings.Repeat("x", 500)}
	want, err := answerPrompts(t, in, 4, prompts...)
	src, resolveErr := model.Resolve(in.Model)
	plan, planErr := fsdp.NewPlan(fsdp.Options{
		Model:         src.Config,
		Type:          device.F32,
		FrozenWeights: true,
		Decoding:      decode.BatchShape(1, 300),
	})
	if err := errors.Join(err, resolveErr, planErr); err != nil {
		t.Fatal(err)
	}
	in.Device = deviceWithMemory{in.Device, plan.Bytes()}
	got, err := answerPrompts(t, in, 4, prompts...)
	if err != nil || !slices.Equal(got[:3], want[:3]) || !strings.Contains(fmt.Sprint(got[3].Err), "does not fit in memory") {
		t.Errorf("got %+v, %v; want the first three of %+v", got, err, want)
	}
}

func TestTaskFitsItsBatchInMemory(t *testing.T) {
	in := inferenceOnCPU(t, t.TempDir())
	path := filepath.Join(t.TempDir(), "task.jsonl")
	var rows strings.Builder
	for i := range 12 {
		fmt.Fprintf(&rows, `{"prompt": "%s", "answer": "yes"}`+"\n", strings.Repeat("x", 1+30*i))
	}
	if err := errors.Join(hubmodel.Write(in.Model, 2), os.WriteFile(path, []byte(rows.String()), 0o666)); err != nil {
		t.Fatal(err)
	}
	s := task.Settings{Path: []string{path}, Batch: 12, MaxNewTokens: 8}
	var replies [2]strings.Builder
	var log strings.Builder
	for i := range replies {
		logf := func(format string, args ...any) { fmt.Fprintf(&log, format, args...) }
		pass, err := in.PrepareTask(t.Context(), s, data.Settings{CacheDir: t.TempDir()}, &replies[i], logf, func(*record.Task) {})
		if err != nil {
			t.Fatal(err)
		}
		plan, planErr := fsdp.NewPlan(pass.Options)
		if err := errors.Join(planErr, pass.Execute(t.Context())); err != nil {
			t.Fatal(err)
		}
		in.Device = deviceWithMemory{in.Device, plan.Bytes() - 1}
	}
	if replies[0].Len() == 0 || replies[0].String() != replies[1].String() || strings.Count(log.String(), "note: answering") != 1 {
		t.Errorf("the replies are %q, and with less memory %q; log %q", &replies[0], &replies[1], &log)
	}
}
