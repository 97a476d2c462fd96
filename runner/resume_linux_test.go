package runner

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// firstRun trains in a new working directory, from a model with weights and a tokenizer.
// The function that it returns resumes the run under another name, with further settings.
func firstRun(t *testing.T, settings ...string) (first Result, resume func(...string) (Result, error)) {
	dir := newInputs(t)
	t.Chdir(dir)
	base := addChatInputs(t, dir)
	must(t, os.Rename(filepath.Join(mustTrain(t, testConfig(t, "", base...)).Dir, "model"), "base"))
	writeFile(t, "held.jsonl", strings.ReplaceAll(readFile(t, "chats.jsonl"), "q", "v"))
	settings = slices.Concat(base, []string{"model=./base"}, settings)
	first = mustTrain(t, testConfig(t, "", settings...))
	return first, func(more ...string) (Result, error) {
		return Train(t.Context(), testConfig(t, "",
			slices.Concat(settings, []string{"run.checkpoint.resume_from=" + first.Dir}, more)...), Options{})
	}
}

// asEarlierRelease removes from a run's last checkpoint what earlier releases did not save.
func asEarlierRelease(t *testing.T, r Result) {
	editManifest(t, filepath.Join(r.Dir, checkpoint.Name(3)), func(m *checkpoint.Manifest) { m.Origin = nil })
}

func TestResumeComparesInputsByContent(t *testing.T) {
	testtier.Long(t)
	first, resume := firstRun(t, "data.validation=held.jsonl", "data.tokenizer=base/tokenizer.json")
	must(t, os.CopyFS("moved", os.DirFS("base")))
	must(t, os.CopyFS("other", os.DirFS(filepath.Join(first.Dir, "model"))))
	for _, name := range []string{"chats.jsonl", "held.jsonl", "chat.jinja"} {
		writeFile(t, "moved/"+name, readFile(t, name))
		writeFile(t, "other/"+name, strings.Replace(readFile(t, name), `a"`, `b"`, 1)+"\n\n")
	}
	writeFile(t, "tok/tokenizer.json", readFile(t, "base", "tokenizer.json"))
	writeFile(t, "tok/tokenizer_config.json", `{"eos_token": "<|endoftext|>", "additional_special_tokens": ["<|other|>", "<|end|>"]}`)
	for range 2 {
		for key, c := range map[string]struct{ same, other string }{
			"model":              {"moved", "other"},
			"data.path":          {"moved/chats.jsonl", "other/chats.jsonl"},
			"data.validation":    {"moved/held.jsonl", "other/held.jsonl"},
			"data.chat_template": {"moved/chat.jinja", "other/chat.jinja"},
			"data.tokenizer":     {"moved/tokenizer.json", "tok/tokenizer.json"},
		} {
			got, err := resume(key + "=" + c.same)
			if err != nil || got.Record.Figures.HeldOutLoss != first.Record.Figures.HeldOutLoss {
				t.Errorf("%s: the same files under another name: %v", key, err)
			}
			_, err = resume(key + "=" + c.other)
			wantError(t, err, exit.Usage, "^"+key+": .* list "+key+" in run.checkpoint.allow_changes")
			got, err = resume(key+"="+c.other, "train.steps=4", "run.checkpoint.allow_changes=train.steps,"+key)
			if err != nil || got.Record.Model.WeightsDigest != first.Record.Model.WeightsDigest {
				t.Errorf("%s: an allowed change: %v", key, err)
			}
		}
		asEarlierRelease(t, first)
	}
	must(t, os.Remove(filepath.Join(first.Dir, runFile))) // now only the name identifies the weights
	_, err := resume("model=base/", "data.path=./chats.jsonl")
	must(t, err)
	_, err = resume("model=moved")
	wantError(t, err, exit.Usage, `^model: "moved" differs`)
}

// TestResumeComparesInputsByContent has the keys that name files, and TestLoRAResumeRejectsChanges those
// that decide the checkpoint's tensors.
func TestEveryTrainingKeyCanBeAllowedToChange(t *testing.T) {
	testtier.Long(t)
	var rows string
	for i := range 24 {
		rows += fmt.Sprintf(`{"text": "text %d of the file", "title": "title number %[1]d", "prompt": "p%[1]d", "completion": "c", "photo": null, "l": [1]}`+"\n", i)
	}
	file := filepath.Join(t.TempDir(), "rows.jsonl")
	text, pairs := []string{"data.rows=text"}, []string{"data.template.prompt={{ prompt }}", "data.template.completion={{ completion }}"}
	untested := trainingSettings(config.Config{})
	maps.DeleteFunc(untested, func(key, _ string) bool { return strings.HasPrefix(key, "train.grpo.") })   // see TestGRPOResumeComparesSettings
	maps.DeleteFunc(untested, func(key, _ string) bool { return strings.HasPrefix(key, "train.vision.") }) // see TestTowerRateMayChangeOnResume
	for _, key := range slices.Concat(contentKeys(), []string{"train.lora.rank", "train.lora.targets", "train.objective", "train.dpo.beta", "train.dpo.sft_weight"}) {
		delete(untested, key)
	}
	for _, c := range []struct{ base, changes []string }{
		{text, []string{
			"data.sequence_length=8", "data.holdout=0.5", "data.seed=1", "data.max_bytes=400", "data.text_key=title", "data.format=text",
			"data.rows=prompt_completion", "data.bad_rows=skip", "data.long_rows=drop", "data.template.text={{ title }}", "data.whole_rows=true",
			"train.steps=5", "train.batch=2", "train.precision=bf16", "train.lr=1e-3", "train.min_lr=1e-5", "train.schedule=wsd",
			"train.warmup=1", "train.decay_steps=1", "train.clip=2", "train.seed=1", "train.optimizer.beta1=0.8", "train.optimizer.beta2=0.9",
			"train.optimizer.eps=1e-6", "train.optimizer.weight_decay=0", "train.optimizer.skip_bias_correction=true",
		}},
		{append(text, "train.steps=0", "train.batch=1", "run.checkpoint.num_to_keep=0", "run.checkpoint.every=2"), []string{"train.epochs=2"}},
		{append(text, "train.warmup=0"), []string{"train.warmup_ratio=0.25"}},
		{append(text, "data.tokenizer=train", "train.weights=load", "data.vocab_size=262"), []string{"data.vocab_size=260"}},
		{append(text, "train.precision=bf16"), []string{"train.optimizer.stochastic_rounding=true", "scaling.sharding.reduce_dtype=bf16"}},
		{text, []string{"scaling.sharding.compress.weights=int8", "scaling.sharding.compress.gradients=int8"}},
		{append(text, "train.lora.rank=2"), []string{"train.lora.alpha=1", "train.lora.base=nf4", "train.lora.dropout=0.1"}},
		{pairs, []string{
			"data.loss=all", "data.template.prompt=? {{ prompt }}", "data.template.completion={{ completion }}!", "data.template.chat=true", "data.share_prefixes=true",
			"data.system=Be brief.", "data.chat_rendering=whole", "data.holdout_by=prompt", "train.examples_per_step=4", "train.max_examples_per_step=4",
			"data.images.max_tokens=16", "data.images.column=photo", "data.sheet=Rows", "data.empty_answers=skip", "data.max_sequence_length=64",
			"data.images.coordinates=pixels", "data.images.min_tokens=8", "data.tool_text=keep", "data.allow=unused_data", "train.loss_mean=examples",
			"data.holdout_hash=full", "data.limit=1000", "data.stop_tokens=[e]", "train.optimizer.skip_bias_correction=true", "data.min_kept=0.5",
			"data.instruction=Sort.", "data.videos.fps=1", "data.videos.max_frames=8", "data.videos.frame_tokens=16", "data.videos.column=photo",
		}},
		{append(pairs, "data.template.prompt={{ prompt }} {{ l }}"), []string{"data.template.each=l"}},
		{append(pairs, "data.share_prefixes=true"), []string{"data.share_prefixes=false"}},
	} {
		writeFile(t, file, rows)
		first, resume := firstRun(t, append(c.base, "data.path="+file)...)
		for i, change := range c.changes {
			key, _, _ := strings.Cut(change, "=")
			delete(untested, key)
			if strings.HasPrefix(key, "train.") && i%4 != 0 && !testtier.IsFull() { // the same code compares them all
				continue
			}
			settings := []string{change, "run.checkpoint.resume_from=" + filepath.Join(first.Dir, checkpoint.Name(2))}
			if key == "data.template.text" || key == "data.format" {
				settings = append(settings, "data.rows=auto")
				key += ",data.rows"
			}
			settings = append(settings, "run.checkpoint.allow_changes="+key)
			writeFile(t, file, rows)
			if _, err := resume(settings...); err != nil {
				t.Errorf("%s: %v", change, err)
			}
			writeFile(t, file, strings.NewReplacer("text 0", "text 00", `"p0"`, `"p00"`).Replace(rows))
			_, err := resume(settings...)
			wantError(t, err, exit.Usage, "^data.path: the dataset")
		}
	}
	// A change of the pairs repeats the reference pass, which also needs data.path in allow_changes.
	writeFile(t, file, rows)
	first, resume := firstRun(t, "data.path="+file, "train.objective=dpo", "data.sequence_length=64", "data.template.prompt={{ prompt }}",
		"data.template.chosen={{ completion }}", "data.template.rejected={{ title }}")
	for _, key := range []string{"data.template.chosen", "data.template.rejected"} {
		delete(untested, key)
		settings := []string{key + "={{ text }}", "run.checkpoint.resume_from=" + filepath.Join(first.Dir, checkpoint.Name(2))}
		_, err := resume(settings...)
		wantError(t, err, exit.Usage, key)
		if _, err := resume(append(settings, "run.checkpoint.allow_changes=data.path,"+key)...); err != nil {
			t.Errorf("%s: %v", key, err)
		}
	}
	first, resume = firstRun(t, "data.path="+file, "train.objective=dpo", "data.sequence_length=64", "data.template.prompt={{ prompt }}",
		"data.template.chosen={{ completion }}", "data.template.rejected={{ title }}", "train.dpo.loss_type=simpo")
	for key, value := range map[string]string{"train.dpo.loss_type": "orpo", "train.dpo.simpo_gamma": "0.25"} {
		delete(untested, key)
		_, err := resume(key+"="+value, "run.checkpoint.allow_changes="+key, "run.checkpoint.resume_from="+filepath.Join(first.Dir, checkpoint.Name(2)))
		must(t, err)
	}
	for _, key := range []string{"train.freeze", "train.unfreeze", "train.new_tokens"} { // they decide which tensors a checkpoint has, so they never change
		delete(untested, key)
	}
	delete(untested, "data.assistant_prefill") // only for GRPO

	delete(untested, "data.replay") // needs a chat model; see TestResumeKeepsReplayAndDrift
	if len(untested) > 0 {
		t.Errorf("no case changes %v", slices.Sorted(maps.Keys(untested)))
	}
}

// The next step's loss shows which compute weights a resume loaded. One rank sends no deltas, so it
// derives them from the master weights.
func TestComputeWeightsOfWeightDeltasReshard(t *testing.T) {
	testtier.Long(t)
	first, resume := firstRun(t, "scaling.num_workers=4", "scaling.sharding.strategy=shard_optimizer", "scaling.sharding.compress.weights=int4",
		"train.lr=0.05", "train.warmup=0")
	want, _ := first.Record.Figures.Loss.Get()
	for ranks, same := range map[string]bool{"2": true, "1": false} {
		r, err := resume("scaling.num_workers="+ranks, "run.checkpoint.resume_from="+filepath.Join(first.Dir, checkpoint.Name(2)))
		must(t, err)
		got, _ := r.Record.Figures.Loss.Get()
		if off := math.Abs(got/want - 1); (off < 1e-6) != same || off > 0.05 {
			t.Errorf("%s ranks: step 3 has loss %v, and had %v on 4", ranks, got, want)
		}
	}
}

func TestResumeKeepsHubRevision(t *testing.T) {
	testtier.Medium(t)
	var server hubtest.Hub
	var down atomic.Bool
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			http.NotFound(w, r)
		} else {
			server.ServeHTTP(w, r)
		}
	}))
	defer endpoint.Close()
	t.Setenv("HF_ENDPOINT", endpoint.URL)
	t.Setenv("HF_HUB_OFFLINE", "")
	emptyCache := func() { t.Setenv("HF_HUB_CACHE", t.TempDir()) }
	emptyCache()
	local, _ := firstRun(t)
	commit, err := server.Add("org/base", "base", "")
	must(t, err)
	cfg := testConfig(t, "", append(addChatInputs(t, "."), "model=org/base")...)
	first := mustTrain(t, cfg)

	pushed := filepath.Join(local.Dir, "model")
	writeFile(t, filepath.Join(pushed, "config.json"), strings.Replace(testModel, "{", `{"rope_theta": 7,`, 1))
	_, err = server.Add("org/base", pushed, "")
	must(t, err)
	cfg.Run.Checkpoint.ResumeFrom = filepath.Join(first.Dir, checkpoint.Name(2))
	for _, c := range []struct {
		model string
		down  bool
	}{{"org/base", false}, {"org/base@main", false}, {"org/base@" + commit, false}, {"org/base", true}} {
		emptyCache()
		down.Store(c.down)
		cfg.Model, cfg.Run.StoragePath = c.model, t.TempDir()
		got := mustTrain(t, cfg)
		if m := got.Record.Model; m.Revision != commit || m.WeightsDigest != first.Record.Model.WeightsDigest || m.Weights != "loaded" {
			t.Errorf("%+v: the record has the model %+v", c, m)
		}
		if weightsOf(t, got) != weightsOf(t, first) ||
			!maps.Equal(smallFiles(t, filepath.Join(got.Dir, "model")), smallFiles(t, filepath.Join(first.Dir, "model"))) {
			t.Errorf("%+v: the export differs", c)
		}
	}
	if n := server.Downloads("model.safetensors"); n != 1 {
		t.Errorf("the weights were downloaded %d times", n)
	}
}

func TestResumeWithoutTheModelDirectory(t *testing.T) {
	testtier.Medium(t)
	first, resume := firstRun(t)
	must(t, os.RemoveAll("base"))
	got, err := resume("run.checkpoint.resume_from="+filepath.Join(first.Dir, checkpoint.Name(2)), "scaling.num_workers=2")
	must(t, err)
	if got.Record.Model != first.Record.Model {
		t.Errorf("the record has the model %+v, want %+v", got.Record.Model, first.Record.Model)
	}
}

func TestResumeWithoutAModelThatHadNoPadToken(t *testing.T) {
	t.Chdir(newInputs(t))
	settings := append(addChatInputs(t, "."), "model=./model")
	first := mustTrain(t, testConfig(t, "", settings...))
	must(t, os.RemoveAll("model"))
	settings = append(settings, "run.checkpoint.resume_from="+filepath.Join(first.Dir, checkpoint.Name(2)))
	resumed := mustTrain(t, testConfig(t, "", settings...))
	if readFile(t, resumed.Dir, "model", "model.safetensors") != readFile(t, first.Dir, "model", "model.safetensors") {
		t.Error("the resumed run has other weights")
	}
	const name = "model/tokenizer_config.json"
	if got, want := readFile(t, resumed.Dir, name), readFile(t, first.Dir, name); got != want {
		t.Errorf("the resumed run exports\n%s\nwant\n%s", got, want)
	}
}

func TestRestartPrefersOwnNewerCheckpoint(t *testing.T) {
	testtier.Medium(t)
	cfg := testConfig(t, newInputs(t), "train.steps=4", "run.checkpoint.num_to_keep=1")
	cfg.Run.Checkpoint.ResumeFrom = filepath.Join(interruptAt(t, cfg, 1).Dir, checkpoint.Name(1))
	t.Setenv(provenance.ManifestVariable, "sha256:1") // KubeRay resubmits the same manifest
	interruptAt(t, cfg, 2)
	if a := mustTrain(t, cfg).Record.Attempts; a[2].ResumedStep != 2 {
		t.Errorf("attempts: %+v", a)
	}
}

func TestSavedStepsAreScoredOnTheSameSequences(t *testing.T) {
	testtier.Medium(t)
	inputs := newInputs(t)
	scores := func(cfg config.Config) (all []float64) {
		for _, step := range []int{1, 2, 3} {
			m, err := checkpoint.Load(t.Context(), filepath.Join(cfg.Run.StoragePath, "test", checkpoint.Name(step)))
			must(t, err)
			all = append(all, m.Metrics["eval_loss"])
		}
		return all
	}
	settings := []string{"train.schedule=constant", "train.eval_packs=2", "run.checkpoint.num_to_keep=0"}
	want := testConfig(t, inputs, append(settings, "train.steps=4", "train.eval_every=1", "run.checkpoint.every=1")...)
	mustTrain(t, want)
	got := testConfig(t, inputs, append(settings, "run.checkpoint.every=1ns", "run.checkpoint.checkpoint_score_attribute=eval_loss")...)
	interruptAt(t, got, 1) // a stop, a timed save, and the last step
	mustTrain(t, got)
	if !slices.Equal(scores(got), scores(want)) {
		t.Errorf("scores %v, want %v", scores(got), scores(want))
	}
}

func TestScoreWithoutHeldOutDataWarnsBeforeTraining(t *testing.T) {
	var out bytes.Buffer
	cfg := testConfig(t, newInputs(t), "data.holdout=0", "run.checkpoint.checkpoint_score_attribute=eval_loss")
	_, err := Train(t.Context(), cfg, Options{Stdout: &out})
	must(t, err)
	wantMatch(t, out.String(), "warning: run.checkpoint.checkpoint_score_attribute: .*step 1/3")
}

func TestRunsThatDoNotSaveTheLastStep(t *testing.T) {
	inputs := newInputs(t)
	for _, setting := range []string{"run.checkpoint.every=off", "data.path=random"} {
		if saved, err := checkpoint.List(t.Context(), mustTrain(t, testConfig(t, inputs, setting)).Dir); len(saved) > 0 || err != nil {
			t.Errorf("%s: saved %v, %v", setting, saved, err)
		}
	}
}
