package runner

import (
	"bytes"
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
)

// trainShortConfig trains testdata/short-v0.12.0, whose configuration has only a model and 45 chats.
func trainShortConfig(t *testing.T, settings ...string) (_ Result, output string, _ error) {
	t.Chdir(filepath.Join("testdata", "short-v0.12.0"))
	var cfg config.Config
	b := config.Bind(&cfg)
	b.LoadFile("run.yaml")
	for _, setting := range append(settings, "run.storage_path="+t.TempDir(), "data.cache_dir="+t.TempDir()) {
		b.Set(setting)
	}
	var out bytes.Buffer
	r, err := Train(t.Context(), cfg, Options{Binding: b, Stdout: &out, Stderr: &out})
	return r, out.String(), err
}

// The release's binary wrote the checkpoint, with defaults that have all changed since.
func TestShortConfigOfV0120Resumes(t *testing.T) {
	const steps, want = 5, 6.098352104829751 // of the release's uninterrupted run
	r, output, err := trainShortConfig(t, "run.checkpoint.resume_from="+checkpoint.Name(2))
	must(t, err)
	loss, _ := r.Record.Figures.Loss.Get()
	if got, _ := r.Record.Figures.Steps.Get(); got != steps || math.Abs(loss-want) > 1e-6 || r.Record.Attempts[0].ResumedStep != 2 {
		t.Errorf("got the loss %v at step %v, want %v at step %d:\n%s", loss, got, want, steps, output)
	}
}

func TestShortConfigTrainsEveryRow(t *testing.T) {
	r, output, err := trainShortConfig(t, "train.epochs=1", "data.long_rows=drop")
	must(t, err)
	if rows := r.Record.Data.Rows; rows.Read != 45 || rows.Trained+rows.HeldOut != 43 {
		t.Errorf("got the rows %+v, want all trained or held out, but a blank answer and a row beyond the model's context", rows)
	}
	if !strings.Contains(output, "derived ") || r.Record.Derived["train.lr"] == "" {
		t.Errorf("got the derived values %v, want a rate, and the values in:\n%s", r.Record.Derived, output)
	}
}

func TestShortConfigRefusesRowBeyondContext(t *testing.T) {
	_, _, err := trainShortConfig(t)
	if err == nil || !strings.Contains(err.Error(), "data.long_rows") || !strings.Contains(err.Error(), "714 tokens, and contains \"") {
		t.Errorf("got %v, want an error that names data.long_rows and quotes the example", err)
	}
}

func TestResumeWithOmittedKeys(t *testing.T) {
	task := filepath.Join(t.TempDir(), "task.jsonl")
	must(t, os.WriteFile(task, []byte(`{"prompt": "Count from 0.", "completion": "0"}`), 0o600))
	first, output, err := trainShortConfig(t, "train.steps=2", "data.long_rows=drop", `train.freeze=["*.mlp.*"]`,
		"data.allow=bad_prompts,unused_data", "data.system=[Be brief]")
	if err != nil {
		t.Fatalf("%v in:\n%s", err, output)
	}
	for _, c := range []struct{ name, allowed, setting, wantError string }{
		{"more steps", "train.steps", "train.steps=3", ""},
		{"other checks", "data.allow", "data.allow=unused_data", ""},
		{"epochs in place of steps", "train.epochs train.steps", "train.epochs=1", ""},
		{"epochs beside saved steps", "train.epochs", "train.epochs=9", "train.epochs: has no effect, because train.steps is 2"},
		{"task with a training row", "", "train.task.path=" + task, "now leave out 1 row of the training data, but left out 0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Chdir("../..")
			_, output, err := trainShortConfig(t, "run.checkpoint.resume_from="+first.Dir, "run.checkpoint.allow_changes="+c.allowed, c.setting)
			if (err == nil) != (c.wantError == "") || err != nil && !strings.Contains(err.Error(), c.wantError) {
				t.Errorf("got the error %v, want %q, after:\n%s", err, c.wantError, output)
			}
		})
	}
}

func TestScheduleOmitsPaddingOfLastStep(t *testing.T) {
	_, output, err := trainShortConfig(t, "train.epochs=1", "train.batch=32", "data.long_rows=drop", "data.share_prefixes=false")
	must(t, err)
	if !strings.Contains(output, "2 steps of 32 examples, 1 epoch,") {
		t.Errorf("want a schedule of 2 steps and 1 epoch in:\n%s", output)
	}
}

// A key without an old value would stop every stored run from resuming, or change it when its default does.
func TestStoredSettingsCoverEverySavedKey(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("testdata", "format1", checkpoint.Name(2), "manifest.json"))
	must(t, err)
	var first struct {
		Manifest struct{ Settings map[string]string }
	}
	must(t, json.Unmarshal(text, &first))
	var cfg config.Config
	config.Bind(&cfg)
	stored := derive.Stored(first.Manifest.Settings)
	for key := range trainingSettings(cfg) {
		if _, ok := stored[key]; !ok {
			t.Errorf("the first checkpoints lack %s; add the value that their runs had to derive.lacking", key)
		}
	}
}
