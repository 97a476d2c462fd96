package initconfig

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/preflight"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// chosenPlan is the selected row of plan --json.
type chosenPlan struct {
	Strategy string
	Settings map[string]string
	Selected bool
	Step     float64 `json:"step_seconds"`
}

// planOnDefaultCluster runs plan on the written file, for 2 × 4 L4.
func planOnDefaultCluster(t *testing.T, c *Config, set ...string) (_ chosenPlan, derived map[string]string) {
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("run.yaml", c.YAML())
	for _, assignment := range append(set, "scaling.hardware=g6.12xlarge") {
		b.Set(assignment)
	}
	workload.SetDefaultSize(&cfg, b, deploy.Options{})
	must(t, b.Check())
	r, err := preflight.New(t.Context(), &cfg, b.Sources(), 0, autoplan.Agent{}, func(string, ...any) {})
	must(t, err)
	var text, encoded bytes.Buffer
	must(t, r.Write(&text, false))
	t.Log(&text)
	must(t, r.Err())
	must(t, r.WriteJSON(&encoded))
	var report struct {
		Predicted []chosenPlan
		Derived   map[string]string `json:"derived_settings"`
	}
	must(t, json.Unmarshal(encoded.Bytes(), &report))
	return report.Predicted[slices.IndexFunc(report.Predicted, func(p chosenPlan) bool { return p.Selected })], report.Derived
}

// These are init's configurations for chats of about 500 tokens. The large datasets need FULL=1.
func TestPredictedStepsOnChats(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	for _, job := range []struct {
		model      string
		lora       bool
		chats      int
		maxSeconds float64
	}{
		{"qwen3.5-9b", false, 1000, 1.45},
		{"qwen3.5-4b", false, 50_000, 3.4},
		{"qwen3.5-27b", true, 50_000, 14.2},
	} {
		t.Run(fmt.Sprint(job.model, "/", job.chats), func(t *testing.T) {
			if job.chats > 1000 {
				testtier.Full(t)
			}
			writeChats(t, job.chats, 500)
			c, _ := initFromHub(t, job.model, Options{LoRA: job.lora})
			p, derived := planOnDefaultCluster(t, c)
			if offload := p.Settings["scaling.sharding.offload"]; p.Strategy != "pipeline" || offload != "none" || p.Step > job.maxSeconds {
				t.Errorf("got %+v with %v, want a pipeline without offloading, and at most %v s per step", p, derived, job.maxSeconds)
			}
		})
	}
}
