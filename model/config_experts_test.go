package model

import (
	"strings"
	"testing"
)

const qwen3MoE = `{"model_type": "qwen3_moe", "vocab_size": 151936, "hidden_size": 2048, "num_hidden_layers": 48, "head_dim": 128,
	"num_attention_heads": 32, "num_key_value_heads": 4, "max_position_embeddings": 40960, "rope_theta": 1000000.0, "intermediate_size": 6144,
	"decoder_sparse_step": 1, "mlp_only_layers": [], "moe_intermediate_size": 768, "norm_topk_prob": true, "num_experts": 128,
	"num_experts_per_tok": 8, "output_router_logits": false, "router_aux_loss_coef": 0.001}`

func TestParseExperts(t *testing.T) {
	for _, c := range []struct {
		old, new string
		change   func(*Experts)
	}{
		{`"num_experts":`, `"num_local_experts":`, func(*Experts) {}},
		{`"norm_topk_prob": true,`, ``, func(x *Experts) { x.Normalize = false }},
		{`"output_router_logits": false`, `"output_router_logits": true`, func(x *Experts) { x.BalanceLoss = true }},
		{`false, "router_aux_loss_coef": 0.001`, `true, "router_aux_loss_coef": 0`, func(*Experts) {}},
	} {
		want, _ := Builtin("qwen3-30b-a3b")
		c.change(&want.Experts)
		for _, text := range []string{strings.Replace(qwen3MoE, c.old, c.new, 1), string(want.JSON())} {
			if got, err := ParseConfig([]byte(text), "config.json"); err != nil || got != want {
				t.Errorf("%s: got %+v (%v), want %+v", c.new, got, err, want)
			}
		}
	}
}

func TestUnsupportedExpertsGetOneError(t *testing.T) {
	for want, c := range map[string][2]string{
		"decoder_sparse_step: 2 is not supported":       {`"decoder_sparse_step": 1`, `"decoder_sparse_step": 2`},
		"mlp_only_layers: [0] is not supported":         {`[]`, `[0]`},
		"num_experts: is missing":                       {`"num_experts": 128,`, ``},
		"num_experts: 128 differs from num_local":       {`"head_dim"`, `"num_local_experts": 64, "head_dim"`},
		"num_experts_per_tok: 129 is not between 1 and": {`"num_experts_per_tok": 8`, `"num_experts_per_tok": 129`},
		"moe_intermediate_size: 0 is not between 1 and": {`768`, `0`},
	} {
		_, err := ParseConfig([]byte(strings.Replace(qwen3MoE, c[0], c[1], 1)), "config.json")
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("got %v, want one line with %q", err, want)
		}
	}
}

func TestFLOPsCountActiveParameters(t *testing.T) {
	c, _ := Builtin("qwen3-30b-a3b")
	const active, embedding = 3_353_032_704, 151936 * 2048
	if c.ActiveParams() != active || c.FLOPsPerToken(0) != 6*(active-embedding) {
		t.Errorf("%d active parameters and %g FLOPs per token", c.ActiveParams(), c.FLOPsPerToken(0))
	}
}
