package trained

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

func TestInheritedMediaLimitsYieldToGivenOnes(t *testing.T) {
	var m Model
	m.Media = Media{ImageTokens: 64, ImageMinTokens: 16, Videos: pixels.VideoLimits{FPS: 0.5, MaxFrames: 8, FrameTokens: 32}}
	for given, want := range map[string]map[string]string{
		"data.videos.fps=2":         {ImageLimitKey: "64", minTokensKey: "16"},
		"data.images.max_tokens=4":  {minTokensKey: "4", "data.videos.fps": "0.5"},
		"data.images.min_tokens=99": {ImageLimitKey: "99", "data.videos.fps": "0.5"},
	} {
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Set("data.path=[rows.jsonl]")
		b.Set(given)
		want["data.videos.max_frames"], want["data.videos.frame_tokens"] = "8", "32"
		stage, err := m.Inherit(t.Context(), cfg, OpenKeys(cfg, cfg.Given(b.Sources())))
		if err != nil || !maps.Equal(stage.Values, want) {
			t.Errorf("with %s: got %v and error %v, want %v", given, stage.Values, err, want)
		}
	}
}

func TestLaterStageReadsItsTaskWithEarlierTemplates(t *testing.T) {
	t.Chdir(t.TempDir())
	m := Model{Run: new(config.Config)}
	m.Run.Data.Template.Prompt, m.Run.Data.Template.Completion = "{{ text }}", "{{ intent }}"
	for row, want := range map[string]string{`{"text": "Hi", "intent": "greet"}`: "{{ intent }}", `{"question": "Hi", "answer": "greet"}`: ""} {
		if err := os.WriteFile("test.jsonl", []byte(row+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Set("data.path=[pairs.jsonl]")
		b.Set("train.task.path=[test.jsonl]")
		stage, err := m.Inherit(t.Context(), cfg, []string{taskPromptKey, taskAnswerKey})
		if err != nil || stage.Values[taskAnswerKey] != want {
			t.Errorf("%s: got %v and error %v, want the answer %q", row, stage.Values, err, want)
		}
	}
}

func TestTextLeadsMediaFollowsTheRequest(t *testing.T) {
	const image, text = `{"type": "image_url", "image_url": {"url": "x"}}`, `{"type": "text", "text": "Sort:\n\nrust"}`
	for content, want := range map[string]bool{"[" + image + "," + text + "]": false, "[" + text + "," + image + "]": true, `"Sort:\n\nrust"`: false} {
		request := `{"messages": [{"role": "system", "content": "Be brief."}, {"role": "user", "content": ` + content + `}]}`
		if got := textLeadsMedia(request, "Sort:\n\n"); got != want {
			t.Errorf("%s: got %t", content, got)
		}
	}
}

func TestRunWithoutHoldoutHashKeepsItsSplit(t *testing.T) {
	for settings, want := range map[string]string{"seed: 1": "full", "holdout_hash: input": "input"} {
		dir := t.TempDir() + "/"
		for name, content := range map[string]string{"config.yaml": "data: {path: [rows.jsonl], " + settings + "}", "run.json": "{}"} {
			if err := os.WriteFile(dir+name, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		var m Model
		m.readRunIn(t.Context(), dir, "model", 1)
		if m.Run == nil {
			t.Fatal(m.ConfigErr)
		}
		if got := m.Run.Data.HoldoutHash; got != want {
			t.Errorf("%s: the run has %q, want %q", settings, got, want)
		}
	}
}

func TestLaterStageReadsRowsWithEarlierTemplates(t *testing.T) {
	t.Chdir(t.TempDir())
	write := func(name, content string) {
		if err := cmp.Or(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"sft/run.json", "dpo/run.json", "sft/model/config.json"} {
		write(name, "{}")
	}
	write("sft/config.yaml", `data: {path: [a.jsonl], template: {prompt: "{{ text }}", completion: "{{ intent }}"}}`)
	const pairs = `{prompt: "{{ text }}", chosen: "{{ good }}", rejected: "{{ bad }}"}`
	for _, c := range []struct{ template, row, completion string }{
		{"{}", `{"text": "Hi", "intent": "greet"}`, "{{ intent }}"},
		{pairs, `{"text": "Hi", "intent": "greet"}`, "{{ intent }}"},
		{pairs, `{"text": "Hi", "intent": "greet", "good": "Yes?", "bad": "No."}`, ""},
		{"{}", `{"text": "Hi", "intent": "greet", "prompt": "Hi", "chosen": "Yes?", "rejected": "No."}`, ""},
	} {
		write("dpo/config.yaml", "model: sft/model\ntrain: {objective: dpo}\ndata: {path: [b.jsonl], template: "+c.template+"}")
		write("test.jsonl", c.row+"\n")
		for _, forLoss := range []bool{true, false} {
			var cfg config.Config
			config.Bind(&cfg).Set("data.path=[test.jsonl]")
			in := Input{Args: cfg.Data.Path, Rows: &cfg.Data, ForLoss: forLoss, Log: t.Logf}
			in.Trained.readRunIn(t.Context(), "dpo/", "model", 1)
			if err := cmp.Or(in.Trained.ConfigErr, in.Follow(t.Context())); err != nil || cfg.Data.Template.Completion != c.completion {
				t.Errorf("%s after %s: got %+v and error %v", c.row, c.template, cfg.Data.Template, err)
			}
		}
	}
}

func TestModelOfAnotherRunDoesNotTakeItsDirectorysSettings(t *testing.T) {
	dir := t.TempDir() + "/"
	run := []byte(`{"data": {"fingerprint": "abcdef"}}`)
	for name, content := range map[string][]byte{"config.yaml": []byte("data: {path: [rows.jsonl]}"), "run.json": run} {
		if err := os.WriteFile(dir+name, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for digest, want := range map[string]bool{"abc": true, "": true, "123": false} {
		m := Model{Record: Record{DataDigest: digest}}
		m.readRunIn(t.Context(), dir, "model", 1)
		if (m.Run != nil) != want {
			t.Errorf("with the digest %q, the run is %v", digest, m.Run)
		}
	}
}
