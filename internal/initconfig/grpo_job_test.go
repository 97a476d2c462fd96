package initconfig

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/preflight"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// These are the jobs of bench/measurements.md: init, deploy render and plan, on data of GSM8K's size.
func TestPredictedGRPOJobs(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	var rows strings.Builder
	for i := range 7500 {
		fmt.Fprintf(&rows, `{"question": "%d%s", "answer": %[1]d}`+"\n", i, strings.Repeat("q", i%160))
	}
	writeFile(t, "chats.jsonl", rows.String())
	const thinking = "train.grpo.max_completion_length=2048" // what init writes for the published templates
	for i, job := range []struct {
		model    string
		lora     bool
		set      string
		pipeline bool
		updates  int
		slots    int     // KV caches per rank
		step     float64 // seconds
		minutes  float64 // the limit of the whole job; 0 for none
		warning  string  // of plan and deploy
		advice   string  // of init
	}{
		{"qwen2.5-1.5b", false, "", false, 4, 128, 5, 38, "", ""},
		{"qwen2.5-1.5b", false, "", false, 1, 32, 10, 0, "", ""},
		{"qwen2.5-1.5b", true, "", false, 1, 32, 11, 0, "", ""},
		{"qwen2.5-1.5b", true, "", false, 4, 128, 5, 38, "", ""},
		{"qwen2.5-1.5b", true, "scaling.sharding.strategy=full_shard scaling.sharding.generation_gather=per_token", false, 1, 32, 320, 0, "generation_gather=auto", ""},
		{"qwen3.5-27b", true, "", true, 1, 32, 183, 0, "", "repeat init with --set train.lora.base=nf4"},
		{"qwen3.5-27b", true, "", true, 4, 55, 110, 9 * 60, "", ""},
		{"qwen3.5-27b", true, thinking, true, 4, 38, 510, 36 * 60, "", ""},
		{"qwen3.5-9b", true, thinking, false, 4, 38, 134, 0, "", ""},
		{"qwen3.5-4b", false, "", false, 1, 32, 31, 0, "", "head's disk"},
		{"qwen3.5-4b", false, "", false, 4, 128, 17, 0, "", "head's disk"},
		{"qwen3.5-4b", false, "data.sequence_length=2560", false, 1, 32, 31, 0, "", "head's disk"},
		{"qwen3.5-9b", true, "", false, 1, 32, 50, 0, "", ""},
		{"qwen3.5-9b", true, "", false, 4, 64, 28, 0, "", ""},
		{"qwen3-30b-a3b", true, "", false, 1, 32, 39, 0, "", "generate several times slower"},
		{"qwen3-30b-a3b", true, "", false, 4, 128, 21, 0, "", "generate several times slower"},
	} {
		t.Run(fmt.Sprint(job.model, "/", job.updates), func(t *testing.T) {
			if i > 0 {
				testtier.Full(t)
			}
			set := append(strings.Fields(job.set), fmt.Sprint("train.grpo.updates_per_rollout=", job.updates))
			c, printed := initFromHub(t, job.model, Options{Rewards: []string{"answer"}, LoRA: job.lora, Set: set})
			if !strings.Contains(string(c.YAML())+printed, job.advice) {
				t.Errorf("init lacks the advice %q", job.advice)
			}
			var cfg config.Config
			b := config.Bind(&cfg)
			b.Load("run.yaml", c.YAML())
			b.Set("scaling.hardware=g6.12xlarge")
			manifest, err := workload.Render(&cfg, b, deploy.Options{Name: "grpo"})
			must(t, err)
			r, err := preflight.New(t.Context(), &cfg, b.Sources(), 0, autoplan.Agent{}, func(string, ...any) {})
			must(t, err)
			var text, encoded bytes.Buffer
			must(t, r.Write(&text, false))
			t.Logf("%s\n%s\n%s\n%s", c.YAML(), printed, strings.Join(manifest.Warnings, "\n"), &text)
			must(t, r.Err())
			must(t, r.WriteJSON(&encoded))
			var got struct {
				Strategy string
				Steps    float64
				Job      jobtime.Estimate
				GRPO     struct {
					Slots      int     `json:"generation_batch"`
					Generation float64 `json:"rollout_seconds"`
					Training   float64 `json:"training_seconds"`
				}
			}
			must(t, json.Unmarshal(encoded.Bytes(), &got))
			g := got.GRPO
			step := g.Generation + g.Training
			if (got.Strategy == "pipeline") != job.pipeline || g.Slots != job.slots || math.Abs(step/job.step-1) > 0.1 {
				t.Errorf("got %s with %+v, want %+v", got.Strategy, g, job)
			}
			if math.Abs(got.Job.Phase(progress.Training)-got.Steps*step) > 1 || got.Job.Phase(progress.Evaluation) < 2*g.Generation {
				t.Errorf("the job lacks generation or held-out rewards: %+v", got.Job.Phases)
			}
			if job.minutes > 0 && got.Job.Seconds > 60*job.minutes {
				t.Errorf("the job takes %.0f min, want at most %g", got.Job.Seconds/60, job.minutes)
			}
			if !strings.Contains(text.String(), fmt.Sprintf("completions of %d tokens on average", cfg.Train.GRPO.MaxCompletionLength/2)) {
				t.Error("plan does not state the assumed length")
			}
			for _, warning := range []string{r.GatherWarning(), fmt.Sprint(manifest.Warnings)} {
				if !strings.Contains(warning, job.warning) || strings.Contains(warning, "every generated token") != (job.warning != "") {
					t.Errorf("got the warning %q, want %q", warning, job.warning)
				}
			}
		})
	}
}
