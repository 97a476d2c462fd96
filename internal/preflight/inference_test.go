package preflight

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const qwen35With27B = `{"model_type": "qwen3_5_text", "vocab_size": 248320, "hidden_size": 5120, "intermediate_size": 17408, "num_hidden_layers": 64,
	"num_attention_heads": 24, "num_key_value_heads": 4, "head_dim": 256, "max_position_embeddings": 262144, "full_attention_interval": 4, "rms_norm_eps": 1e-6,
	"linear_conv_kernel_dim": 4, "linear_key_head_dim": 128, "linear_num_key_heads": 16, "linear_num_value_heads": 48, "linear_value_head_dim": 128,
	"rope_parameters": {"partial_rotary_factor": 0.25, "rope_theta": 10000000, "rope_type": "default"}, "tie_word_embeddings": false}`

func TestPredictedGenerationFrom27B(t *testing.T) {
	testtier.Long(t)
	t.Chdir(t.TempDir())
	var rows strings.Builder
	for i := range 256 { // the tokenizer has one token per digit
		fmt.Fprintf(&rows, `{"prompt": "%s"}`+"\n", strings.Repeat(fmt.Sprintf("%04d", i), 64))
	}
	err := errors.Join(hubmodel.Write("large", 4), os.WriteFile("large/config.json", []byte(qwen35With27B), 0o666),
		os.WriteFile("rows.jsonl", []byte(rows.String()), 0o666))
	if err != nil {
		t.Fatal(err)
	}
	predict := func(ranks int, base string) (seconds float64, summary string, _ error) {
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Load("run.yaml", fmt.Appendf(nil, `{model: ./large, data: {path: [rows.jsonl]}, train: {inference: generate, precision: auto, sample: {tokens: 512}},
			scaling: {num_workers: %d, sharding: {strategy: auto}}}`, ranks))
		b.Set("train.lora.base=" + base)
		workload.SetDefaultSize(&cfg, b, deploy.Options{})
		if err := b.Check(); err != nil {
			t.Fatal(err)
		}
		e, err := EstimateJob(t.Context(), &cfg, b.Sources(), deploy.Options{}, nil)
		return e.Phase(progress.Samples), e.Summary(), err
	}
	seconds, summary, err := predict(8, "auto")
	t.Log(summary)
	if err != nil || seconds <= 0 || seconds > 175 || !strings.Contains(summary, "256 prompts of 277 tokens with replies of up to 512, in bf16") {
		t.Errorf("predicted %.0f s (%v), want at most 175", seconds, err)
	}
	quantized, summary, err := predict(8, "int8")
	t.Log(summary)
	if err != nil || seconds < 1.4*quantized || seconds > 2*quantized {
		t.Errorf("predicted %.0f s in int8 (%v) and %.0f s in bf16, want a gain of 1.4 to 2", quantized, err, seconds)
	}
	if _, _, err := predict(2, "auto"); err == nil || errors.As(err, new(InputError)) ||
		!strings.Contains(err.Error(), "does not fit on 2 ranks") {
		t.Errorf("on two L4s: %v", err)
	}
}
