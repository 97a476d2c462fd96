package initconfig

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/preflight"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// writeChats writes chats.jsonl, whose rows have that many tokens on average.
func writeChats(t *testing.T, rows, tokens int) {
	var b strings.Builder
	random := rand.New(rand.NewPCG(1, 1))
	for i := range rows {
		n := tokens/2 + random.IntN(tokens) - 25 // the template adds the rest
		fmt.Fprintf(&b, `{"messages": [{"role": "user", "content": "%d%s"}, {"role": "assistant", "content": "%s"}]}`+"\n", i, strings.Repeat("q", n/3), strings.Repeat("a", n-n/3))
	}
	writeFile(t, "chats.jsonl", b.String())
}

// initFromHub runs init on chats.jsonl for a built-in shape on a mock Hub. As there, Qwen3.5 has
// vision and mtp tensors, which are downloaded too.
func initFromHub(t *testing.T, name string, o Options, edits ...func(dir string)) (_ *Config, printed string) {
	shape, _ := model.Builtin(name)
	var decoder map[string]any
	must(t, json.Unmarshal(shape.JSON(), &decoder))
	decoder["dtype"] = "bfloat16"
	file, _ := json.Marshal(decoder)
	if shape.Recurrent() {
		decoder["mtp_num_hidden_layers"] = 1
		file, _ = json.Marshal(map[string]any{
			"model_type": strings.TrimSuffix(decoder["model_type"].(string), "_text"), "tie_word_embeddings": shape.Tied,
			"text_config": decoder, "vision_config": map[string]int{"out_hidden_size": shape.Hidden},
		})
	}
	writeModel(t, "published", chatML)
	writeFile(t, "published/config.json", string(file))
	writeFile(t, "published/model.safetensors", "never read")
	for _, edit := range edits {
		edit("published")
	}
	var hub hubtest.Hub
	o.Model, o.Data = "org/"+name, []string{"chats.jsonl"}
	_, err := hub.Add(o.Model, "published", "")
	must(t, err)
	server := httptest.NewServer(&hub)
	t.Cleanup(server.Close)
	t.Setenv("HF_ENDPOINT", server.URL)
	t.Setenv("HF_HUB_OFFLINE", "0")
	c, err := New(t.Context(), o, func(string, ...any) {})
	must(t, err)
	c.NoteClusterJob(t.Context())
	var out strings.Builder
	must(t, c.WriteNextSteps(&out, "run.yaml"))
	return c, out.String()
}

// estimate predicts what deploy run does with the written file.
func estimate(t *testing.T, c *Config, set ...string) jobtime.Estimate {
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("run.yaml", c.YAML())
	for _, assignment := range set {
		b.Set(assignment)
	}
	workload.SetDefaultSize(&cfg, b, deploy.Options{})
	must(t, b.Check())
	e, err := preflight.EstimateJob(t.Context(), &cfg, b.Sources(), deploy.Options{}, nil)
	must(t, err)
	var table bytes.Buffer
	e.Write(&table)
	t.Log(&table)
	return e
}

// The overhead is the time for which GPUs are held outside training and the cold start.
func TestPredictedGPUOverhead(t *testing.T) {
	testtier.Long(t)
	testtier.Full(t) // TestInitNamesSettingThatHalvesJob estimates a job too
	enterTempDir(t)
	writeChats(t, 5000, 500)
	for _, job := range []struct {
		model                string
		options              Options
		weightGB, maxMinutes float64
	}{
		{"qwen2.5-1.5b", Options{}, 3, 2},
		{"qwen3.5-9b", Options{LoRA: true}, 19, 4}, // of which scoring takes 1.5
		{"qwen3.5-27b", Options{Set: []string{"train.lora.base=nf4"}}, 56, 8},
		{"qwen3.5-35b-a3b", Options{}, 72, 8},
	} {
		t.Run(job.model, func(t *testing.T) {
			c, printed := initFromHub(t, job.model, job.options)
			e := estimate(t, c)
			minutes := (e.GPUSeconds - e.Phase(progress.Training) - e.Phase(jobtime.ColdStart)) / 60
			t.Logf("%s: %.1f minutes of overhead", job.model, minutes)
			if !e.Complete || minutes > job.maxMinutes {
				t.Errorf("%s: want at most %v minutes", job.model, job.maxMinutes)
			}
			if gb := e.Phase(progress.Download) * 8 * 60e6 / 1e9; math.Round(gb) != job.weightGB {
				t.Errorf("%s: the download has time for %.1f GB at the Hub's rate, want %v", job.model, gb, job.weightGB)
			}
			if strings.Contains(printed, mergeCommand) != (job.weightGB > 3) ||
				strings.Contains(printed, "head's disk") || strings.Contains(printed, "predicted") {
				t.Errorf("%s: init printed %s", job.model, printed)
			}
		})
	}
}

// aboutDuration returns a pattern for a printed duration within 1% of seconds.
func aboutDuration(seconds float64) string {
	return "(" + jobtime.Format(0.99*seconds) + "|" + jobtime.Format(seconds) + "|" + jobtime.Format(1.01*seconds) + ")"
}

func TestInitNamesSettingThatHalvesJob(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeChats(t, 2000, 290)
	for name, set := range map[string][]string{"qwen3.5-4b": {"train.lora.rank=16", "train.lora.merge=false"}, "qwen3.5-27b": {"train.lora.base=nf4"}} {
		t.Run(name, func(t *testing.T) {
			if name == "qwen3.5-27b" {
				testtier.Full(t)
			}
			if _, printed := initFromHub(t, name, Options{}); strings.Contains(printed, "predicted") {
				t.Errorf("%s: nothing halves a pipeline's job, but init printed %s", name, printed)
			}
			c, printed := initFromHub(t, name, Options{Set: []string{"train.offload_activations=true"}}) // rules out the pipeline
			t.Log(printed)
			full, flags := c.draft.cfg.Train.LoRA.Rank == 0, "--set "+set[0]
			if full {
				flags = "--lora"
			}
			now, then := estimate(t, c), estimate(t, c, set...)
			want := fmt.Sprintf(`take %s .*, but %s .* repeat init with %s,`, aboutDuration(now.Seconds), aboutDuration(then.Seconds), flags)
			if !regexp.MustCompile(want).MatchString(printed) || c.draft.cfg.Train.LoRA.Base != "auto" {
				t.Errorf("%s: want %q and an unchanged base", name, want)
			}
			if strings.Contains(printed, "head's disk") != full {
				t.Errorf("%s: only the full fine-tune's checkpoints exceed the head", name)
			}
			limit := now.Phase(progress.Training) / 10
			if full { // auto makes room to gather the weights once
				limit = 30
			}
			if samples := now.Phase(progress.Samples); samples == 0 || samples > limit {
				t.Errorf("%s: the samples take %.0f s, want at most %.0f", name, samples, limit)
			}
		})
	}
}

func TestInitNotesJobThatDoesNotFit(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeChats(t, 100, 290)
	for name, flags := range map[string]string{"qwen3.5-4b": "--lora", "qwen3-14b": "--lora --set train.lora.base=int8"} {
		t.Run(name, func(t *testing.T) {
			if name == "qwen3-14b" {
				testtier.Full(t)
			}
			_, printed := initFromHub(t, name, Options{Set: []string{"scaling.hardware=g6.xlarge"}})
			want := `on 1 × g6.xlarge, the run does not fit: it needs .* It fits if you repeat init with ` + flags + `,`
			if !regexp.MustCompile(want).MatchString(printed) {
				t.Errorf("%s: want %q in %s", name, want, printed)
			}
		})
	}
}

func TestInitNamesInt8WhereItChoseNF4(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeChats(t, 100, 290)
	for name, fits := range map[string]bool{"qwen2.5-72b": true, "qwen3-30b-a3b": false} {
		c, printed := initFromHub(t, name, Options{})
		if c.draft.cfg.Train.LoRA.Base != "nf4" || strings.Contains(printed, "repeat init with --set train.lora.base=int8") != fits {
			t.Errorf("%s: init chose the base %s, and printed %s", name, c.draft.cfg.Train.LoRA.Base, printed)
		}
	}
}
