package workload

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const testPackage = "https://example.com/job.zip"

// inProject changes to a directory with these files, and empties the Hub cache.
func inProject(t *testing.T, files map[string]string) {
	t.Chdir(t.TempDir())
	t.Setenv("HF_HUB_CACHE", "hub")
	for name, content := range files {
		if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(content), 0o666); err != nil {
			t.Fatal(err)
		}
	}
}

// tunedSettings leave SpeedWarning nothing to suggest, so Render skips its search, which takes seconds.
const tunedSettings = "\ntrain: {precision: bf16}\nscaling: {sharding: {strategy: auto, reduce_dtype: bf16}}"

func render(config string, o deploy.Options, settings ...string) (deploy.Manifest, error) {
	cfg, b := load(config)
	for _, s := range settings {
		b.SetBy("test", s)
	}
	return Render(cfg, b, o)
}

func TestRenderChecksInputs(t *testing.T) {
	testtier.Long(t)
	inProject(t, map[string]string{"rows.jsonl": "{}", "runs/a/run.json": "{}", "saved/manifest.json": "{}"})
	volume := deploy.Options{VolumeClaim: "v"}
	for _, c := range []struct {
		setting string
		options deploy.Options
		want    string // "warning: ", "error: " or nothing, then part of the message
	}{
		{"data.path=rows.*", deploy.Options{}, ""},
		{"data.path=hf://datasets/owner/name", deploy.Options{}, ""},
		{"data.path=rowz.jsonl", deploy.Options{}, "warning: does not exist"},
		{"data.path=owner/name", deploy.Options{}, "warning: write hf://datasets/owner/name"},
		{"data.path=rowz.jsonl", deploy.Options{Attended: true}, "error: does not exist"},
		{"data.chat_template=templates/chat.jinja", deploy.Options{Package: testPackage, Attended: true}, "warning: check that the package has it"},
		{"data.path=runs/a/run.json", deploy.Options{Package: testPackage}, "warning: only if gofsdp deploy package gets the config"},
		{"data.path=runs/a/run.json", deploy.Options{}, ""},
		{"data.path=/fsx/rows.jsonl", deploy.Options{}, "warning: pass --volume-claim"},
		{"data.tokenizer=/fsx/tokenizer.json", deploy.Options{Attended: true}, "error: pass --volume-claim"},
		{"model=/fsx2/model", volume, "warning: under --mount-path (/fsx)"},
		{"data.path=/fsx/rows.jsonl", volume, ""},
		{"data.path=/data/rows.jsonl", deploy.Options{Image: "trainer:1.0.0"}, ""},
		{"data.path=/fsx/rows.jsonl", deploy.Options{RayCluster: "c"}, ""},
		{"run.checkpoint.resume_from=runs/a", deploy.Options{}, "error: --volume-claim and /fsx/runs/a"},
		{"run.checkpoint.resume_from=old/a", volume, "error: write /fsx/old/a"},
		{"run.checkpoint.resume_from=runs/a", deploy.Options{RayCluster: "c"}, "error: write /tmp/ray/gofsdp/runs/a"},
		{"run.checkpoint.resume_from=/fsx/runs/a", volume, ""},
		{"run.checkpoint.resume_from=saved", deploy.Options{Package: testPackage}, ""},
	} {
		m, err := render("data: {path: [rows.jsonl]}", c.options, c.setting)
		key, _, _ := strings.Cut(c.setting, "=")
		got := ""
		for _, warning := range m.Warnings {
			if strings.HasPrefix(warning, key+": ") {
				got = "warning: " + warning
			}
		}
		if err != nil {
			got = fmt.Sprint("error: ", err)
		}
		severity, part, _ := strings.Cut(c.want, " ")
		if !strings.HasPrefix(got, severity) || !strings.Contains(got, part) || (got == "") != (c.want == "") {
			t.Errorf("%s with %+v: got %q, want %q", c.setting, c.options, got, c.want)
		}
	}
}

func TestRenderChecksBatchOfUnknownModel(t *testing.T) {
	inProject(t, nil)
	_, err := render("model: owner/uncached\ndata: {path: [random]}", deploy.Options{}, "train.batch=12")
	if err == nil || !strings.Contains(err.Error(), "12 sequences cannot be divided among 8 ranks") {
		t.Errorf("got %v", err)
	}
}

func TestRenderWarnsOfDeadlineThatStopsNothing(t *testing.T) {
	testtier.Long(t)
	for _, c := range []struct {
		options deploy.Options
		want    bool
	}{
		{deploy.Options{}, true},
		{deploy.Options{RayCluster: "c"}, true},
		{deploy.Options{VolumeClaim: "v", KeepCluster: true}, true},
		{deploy.Options{VolumeClaim: "v"}, false},
	} {
		c.options.ActiveDeadline = time.Hour
		m, err := render("data: {path: [random]}", c.options)
		if got := strings.Contains(fmt.Sprint(m.Warnings), "--active-deadline"); err != nil || got != c.want {
			t.Errorf("%+v: got %q, %v", c.options, m.Warnings, err)
		}
	}
}

func TestRenderSizesDisks(t *testing.T) {
	testtier.Long(t)
	commit := strings.Repeat("a", 40)
	inProject(t, map[string]string{
		"rows.jsonl":                          "{}",
		"adapter/adapter_config.json":         `{"peft_type": "LORA", "r": 16, "base_model_name_or_path": "Qwen/Qwen2.5-7B"}`,
		"large.jsonl":                         "",
		"hub/models--owner--cached/refs/main": commit,
		"hub/models--owner--cached/snapshots/" + commit + "/config.json": `{"model_type": "llama", "torch_dtype": "float32", "vocab_size": 262144, "hidden_size": 2048,
			"intermediate_size": 2048, "num_hidden_layers": 1, "num_attention_heads": 16, "max_position_embeddings": 2048, "tie_word_embeddings": true}`,
	})
	if err := os.Truncate("large.jsonl", 1<<30); err != nil {
		t.Fatal(err)
	}
	// Qwen2.5-1.5B has 1.544e9 parameters: 18.5 GB in a checkpoint, 6.2 GB in f32, 3.1 GB in bf16.
	for _, c := range []struct {
		settings     string
		options      deploy.Options
		head, worker string
	}{
		{"train.export=f32", deploy.Options{}, "48Gi", "4Gi"}, // 2 checkpoints and 2 exports: a third does not fit beside the image
		{"", deploy.Options{}, "42Gi", "4Gi"},
		{"train.export=f32 run.checkpoint.every=off", deploy.Options{}, "7Gi", "4Gi"},
		{"train.export=f32 run.checkpoint.num_to_keep=5", deploy.Options{}, "48Gi", "4Gi"}, // auto can keep one instead
		{"train.export=f32 run.checkpoint.num_to_keep=5 run.checkpoint.every=100", deploy.Options{}, "117Gi", "4Gi"},
		{"run.storage_path=s3://bucket/runs train.weights=fresh", deploy.Options{}, "7Gi", "2Gi"},
		{"train.export=f32 data.path=large.jsonl", deploy.Options{}, "50Gi", "7Gi"}, // a worker unpacks large inputs as they arrive
		{"train.export=f32 data.path=s3://bucket/rows.jsonl", deploy.Options{}, "48Gi", "8Gi"},
		{"data.path=/fsx/rows.jsonl data.cache_dir=/fsx/cache", deploy.Options{VolumeClaim: "v", Env: []string{"HF_HOME=/fsx/hf"}}, "1Gi", "1Gi"},
		{"model=owner/cached", deploy.Options{}, "25Gi", "4Gi"}, // 0.566e9 parameters, stored in f32
		{"model=Qwen/Qwen2.5-7B train.lora.rank=16 train.export=bf16", deploy.Options{}, "17Gi", "16Gi"},
		{"model=Qwen/Qwen2.5-72B train.lora.rank=16 train.lora.base=nf4", deploy.Options{}, "10Gi", "137Gi"}, // without the merged model
		{"model=adapter train.export=bf16", deploy.Options{}, "17Gi", "16Gi"},
	} {
		if c.options.Env == nil { // keeps the downloads out of RAM
			c.options.Env = []string{"HF_HOME=/tmp/hf"}
		}
		m, err := render("model: Qwen/Qwen2.5-1.5B\ndata: {path: [rows.jsonl]}"+tunedSettings, c.options, strings.Fields(c.settings)...)
		var got []string
		for line := range strings.Lines(string(m.YAML)) {
			if _, size, ok := strings.Cut(line, "ephemeral-storage: "); ok {
				got = append(got, strings.TrimSpace(size))
			}
		}
		if fmt.Sprint(got) != fmt.Sprint([]string{c.head, c.worker}) {
			t.Errorf("%q: got %v (%v), want %s and %s", c.settings, got, err, c.head, c.worker)
		}
	}
}

func TestRenderDefaultsMaxFailures(t *testing.T) {
	testtier.Long(t)
	const config = "data: {path: [random]}"
	o := deploy.Options{Package: testPackage, VolumeClaim: "v"}
	for want, settings := range map[string][]string{
		"max_failures: 3": nil,
		"max_failures: 0": {"run.failure.max_failures=0"},
		// Release b290857 gave this job this name, under which its checkpoints are stored.
		"name: gofsdp-bb7af6cc": nil,
	} {
		if m, err := render(config, o, settings...); err != nil || !strings.Contains(string(m.YAML), want) {
			t.Errorf("no %q (%v) in:\n%s", want, err, m.YAML)
		}
	}
}

func TestRenderMLflow(t *testing.T) {
	inProject(t, nil)
	t.Setenv("MLFLOW_TRACKING_TOKEN", "client-token")
	const config, uri = "{model: tiny, data: {path: [random]}}", "MLFLOW_TRACKING_URI=https://mlflow.example.com"
	m, err := render(config, deploy.Options{MLflowSecret: "tracking", Env: []string{uri}}, "run.mlflow=true")
	if text := string(m.YAML); err != nil || strings.Count(text, "name: tracking\n") != 1 || strings.Contains(text, "client-token") {
		t.Errorf("want the Secret on the head alone, got %v:\n%s", err, text)
	}
	for want, c := range map[string]struct {
		tracked bool
		options deploy.Options
	}{
		"add --env MLFLOW_TRACKING_URI": {true, deploy.Options{}},
		"tracking is off":               {false, deploy.Options{MLflowSecret: "tracking"}},
		"MLFLOW_TRACKING_PASSWORD":      {true, deploy.Options{Env: []string{uri, "MLFLOW_TRACKING_PASSWORD=hunter22"}}},
	} {
		if _, err := render(config, c.options, fmt.Sprint("run.mlflow=", c.tracked)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestRenderChecksBaseOfAdapter(t *testing.T) {
	inProject(t, map[string]string{"tuned/adapter_config.json": `{"peft_type": "LORA", "base_model_name_or_path": "/fsx/models/base"}`})
	const config = "{model: tuned, data: {path: [random]}}"
	if _, err := render(config, deploy.Options{VolumeClaim: "v", Attended: true}); err != nil {
		t.Errorf("a base on the volume: %v", err)
	}
	const want = `tuned/adapter_config.json: base_model_name_or_path: "/fsx/models/base" is not on a volume`
	if _, err := render(config, deploy.Options{Attended: true}); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestContinuedAdapterKeepsQuantizedBase(t *testing.T) {
	inProject(t, map[string]string{
		"tuned/adapter_config.json": `{"peft_type": "LORA", "r": 16, "base_model_name_or_path": "Qwen/Qwen2.5-0.5B"}`,
		"tuned/gofsdp_base.json":    `{"quantization": "nf4"}`,
	})
	got, err := Parser(nil)([]byte("{model: tuned, data: {path: [random]}}"))
	want, wantErr := Parser(nil)([]byte("{model: Qwen/Qwen2.5-0.5B, data: {path: [random]}, train: {lora: {rank: 16, base: nf4}}}"))
	if err != nil || wantErr != nil || got.GPUMemory != want.GPUMemory || got.GPUMemory == 0 {
		t.Errorf("planned %d bytes (%v), want %d (%v)", got.GPUMemory, err, want.GPUMemory, wantErr)
	}
}

func TestRenderWarnsOfRemoteInputs(t *testing.T) {
	inProject(t, map[string]string{"rows.jsonl": ""})
	for _, account := range []string{"", "trainer"} {
		m, err := render("model: tiny\ndata: {path: [rows.jsonl], images: {root: 's3://b/scans'}}"+tunedSettings, deploy.Options{ServiceAccount: account})
		all := fmt.Sprint(m.Warnings)
		if err != nil || strings.Contains(all, "need credentials") != (account == "") ||
			!strings.Contains(all, "the size of s3://b/scans is not known") {
			t.Errorf("%q: %s, %v", account, all, err)
		}
	}
}

func TestRenderNeverDisablesRequestedToken(t *testing.T) {
	for i, o := range []deploy.Options{{NoTokenAuth: true}, {}, {TokenAuth: true}, {Env: []string{"RAY_AUTH_MODE=token"}}} {
		m, err := render("model: tiny\ndata: {path: [random]}"+tunedSettings, o)
		if err != nil || strings.Contains(string(m.YAML), "value: disabled") != (i == 0) {
			t.Errorf("%v\n%s", err, m.YAML)
		}
	}
}
