package runner

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const turnTemplate = "{% for m in messages %}{{ m.role[0] }}:{{ m.content }}<|end|>{% endfor %}{% if add_generation_prompt %}a:{% endif %}"

// addChatInputs gives the model in dir a byte tokenizer that stops at id 256 and has
// <|end|> as id 257, and adds chats and a template. It returns the settings that use them.
func addChatInputs(t *testing.T, dir string) []string {
	tok, err := tokenizer.Train(func(yield func(string, error) bool) { yield("a", nil) }, tokenizer.Options{VocabSize: 257})
	must(t, err)
	encoded, err := tok.MarshalJSON()
	must(t, err)
	writeFile(t, filepath.Join(dir, "model", "tokenizer.json"), string(encoded))
	writeFile(t, filepath.Join(dir, "model", "tokenizer_config.json"), `{"eos_token": "<|endoftext|>", "additional_special_tokens": ["<|end|>"]}`)
	writeFile(t, filepath.Join(dir, "chat.jinja"), turnTemplate)
	var chats string
	for i := range 16 {
		chats += fmt.Sprintf(`{"messages": [{"role": "user", "content": "q%d"}, {"role": "assistant", "content": "a"}]}`+"\n", i)
	}
	writeFile(t, filepath.Join(dir, "chats.jsonl"), chats)
	return []string{"data.tokenizer=model", "data.path=chats.jsonl", "data.chat_template=chat.jinja", "run.checkpoint.every=2"}
}

// chatConfig changes into a new directory of inputs.
func chatConfig(t *testing.T) config.Config {
	dir := newInputs(t)
	t.Chdir(dir)
	return testConfig(t, "", addChatInputs(t, dir)...)
}

// smallFiles returns the files of a model directory other than its weights.
func smallFiles(t *testing.T, dir string) map[string]string {
	entries, err := os.ReadDir(dir)
	must(t, err)
	files := map[string]string{}
	for _, e := range entries {
		if e.Name() != safetensors.SingleFile {
			files[e.Name()] = readFile(t, dir, e.Name())
		}
	}
	return files
}

func exportCheckpoint(t *testing.T, dir string) map[string]string {
	out := filepath.Join(t.TempDir(), "model")
	must(t, checkpoint.Export(t.Context(), dir, checkpoint.States[0], out, hf.Export{}))
	return smallFiles(t, out)
}

func wantStopTokens(t *testing.T, files map[string]string, want string) {
	t.Helper()
	if got := strings.Join(strings.Fields(files["generation_config.json"]), ""); got != `{"eos_token_id":`+want+"}" {
		t.Errorf("generation_config.json is %s, want the stop tokens %s", got, want)
	}
}

// editManifest rewrites a checkpoint's manifest with a valid checksum.
func editManifest(t *testing.T, dir string, edit func(*checkpoint.Manifest)) {
	m, err := checkpoint.Load(t.Context(), dir)
	must(t, err)
	edit(m)
	encoded, err := json.Marshal(m)
	must(t, err)
	writeFile(t, filepath.Join(dir, checkpoint.ManifestFile),
		fmt.Sprintf(`{"crc32c": %d, "manifest": %s}`, crc32.Checksum(encoded, crc32.MakeTable(crc32.Castagnoli)), encoded))
}

func TestClusterExportsChatTemplateAndStopTokens(t *testing.T) {
	testtier.Medium(t)
	t.Parallel()
	for _, shared := range []bool{false, true} {
		c := newTestCluster(t, append(addChatInputs(t, t.TempDir()), "train.weights=fresh")...)
		c.shared = shared
		for _, dir := range c.dirs {
			addChatInputs(t, dir)
		}
		r, err := c.train(t)
		must(t, err)
		files := smallFiles(t, filepath.Join(r.Dir, "model"))
		if card := files["README.md"]; !strings.Contains(card, "the weights of step 3, the last") {
			t.Errorf("shared %v: the model card is %q", shared, card)
		}
		delete(files, "README.md") // the command adds a checkpoint's
		wantStopTokens(t, files, "[256,257]")
		if files["chat_template.jinja"] != turnTemplate {
			t.Errorf("shared %v: the exported template is %q", shared, files["chat_template.jinja"])
		}
		if diff := cmp.Diff(files, exportCheckpoint(t, filepath.Join(r.Dir, checkpoint.Name(2)))); diff != "" {
			t.Errorf("shared %v: the checkpoint's export differs from the run's:\n%s", shared, diff)
		}
	}
}

func TestS3ChatTemplateAndStopTokens(t *testing.T) {
	s3test.Start(t)
	cfg := chatConfig(t)
	cfg.Scaling.Workers, cfg.Run.StoragePath = 2, store.Join(s3test.Bucket, "chat")
	cfg.Data.ChatTemplate = store.Join(s3test.Bucket, "instruct")
	_, err := store.Put(t.Context(), store.Join(cfg.Data.ChatTemplate, "chat_template.jinja"), store.IfAbsent, []byte(turnTemplate))
	must(t, err)
	mustTrain(t, cfg)

	run := store.Join(cfg.Run.StoragePath, cfg.Run.Name)
	files := exportCheckpoint(t, store.Join(run, checkpoint.Name(2)))
	wantStopTokens(t, files, "[256,257]")
	for name, want := range files {
		if got, err := store.ReadFile(t.Context(), store.Join(run, "model", name)); err != nil || string(got) != want {
			t.Errorf("%s differs between the run's export and the checkpoint's (%v)", name, err)
		}
	}
	if files["chat_template.jinja"] != turnTemplate {
		t.Errorf("the exported template is %q", files["chat_template.jinja"])
	}

	cfg.Model = store.Join(run, checkpoint.Name(2))
	cfg.Train.Weights = "auto"
	cfg.Run.Name = "again"
	cfg.Scaling.Workers = 1
	_, err = Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, "gofsdp checkpoint export s3://")
}

func TestClusterRejectsDifferentChatTemplates(t *testing.T) {
	testtier.Medium(t)
	t.Parallel()
	c := newTestCluster(t, append(addChatInputs(t, t.TempDir()), "train.weights=fresh")...)
	for _, dir := range c.dirs {
		addChatInputs(t, dir)
	}
	writeFile(t, filepath.Join(c.dirs[1], "chat.jinja"), "!"+turnTemplate)
	_, err := c.train(t)
	wantError(t, err, exit.Usage, "data.chat_template: the template differs between")
}

func TestResumeRejectsChangedChatTemplate(t *testing.T) {
	testtier.Medium(t)
	cfg := chatConfig(t)
	interruptAt(t, cfg, 1)
	writeFile(t, "chat.jinja", "!"+turnTemplate)
	_, err := Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, "^data.chat_template: the template has changed.*allow_changes")
	cfg.Run.Checkpoint.AllowChanges = "data.chat_template"
	if got := readFile(t, mustTrain(t, cfg).Dir, "model", "chat_template.jinja"); got != "!"+turnTemplate {
		t.Errorf("the exported template is %q", got)
	}
}

func TestMissingCheckpointKeyComparesAsItsOldValue(t *testing.T) {
	cfg := testConfig(t, "")
	saved := trainingSettings(cfg)
	maps.DeleteFunc(saved, func(key, _ string) bool { return key == "data.chat_template" || key == "data.system" })
	must(t, compareSettings(&cfg, saved, "old"))
	cfg.Data.ChatTemplate, cfg.Data.System = "chat.jinja", "Hi"
	wantError(t, exit.User(compareSettings(&cfg, saved, "old")), exit.Usage, `^data.chat_template: "chat.jinja" differs from "" .*data.system: "Hi" differs from ""`)
}

func TestResumeNamesCorrectedReading(t *testing.T) {
	testtier.Medium(t)
	cfg := chatConfig(t)
	cfg.Data.Path, cfg.Data.ChatTemplate = []string{"ended.jsonl"}, ""
	var rows string
	for i := range 16 {
		rows += fmt.Sprintf(`{"text": "document number %d of this file<|endoftext|>"}`+"\n", i)
	}
	writeFile(t, "ended.jsonl", rows)
	dir := filepath.Join(interruptAt(t, cfg, 1).Dir, checkpoint.Name(1))
	editManifest(t, dir, func(m *checkpoint.Manifest) { m.DataFingerprint = "changed" })
	_, err := Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, "^data.path: the dataset.* has changed")

	editManifest(t, dir, func(m *checkpoint.Manifest) { m.Corrections = nil })
	_, err = Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, `^data.path: .* without a correction .*end token.*run.checkpoint.allow_changes`)
	cfg.Run.Checkpoint.AllowChanges = "data.path"
	mustTrain(t, cfg)
}

func TestOldCheckpointExportStopsAtTemplateEnd(t *testing.T) {
	// Plain text leaves <|end|> out of the stop tokens, as earlier releases did for chats.
	cfg := chatConfig(t)
	cfg.Data.Path = []string{"src"}
	dir := filepath.Join(mustTrain(t, cfg).Dir, checkpoint.Name(2))
	wantStopTokens(t, exportCheckpoint(t, dir), "[256]")
	editManifest(t, dir, func(m *checkpoint.Manifest) { m.HasStopTokens = false })
	wantStopTokens(t, exportCheckpoint(t, dir), "[256,257]")
}

func TestEarlierCheckpointResumesWithWholeChats(t *testing.T) {
	testtier.Long(t)
	const warning = "continues with data.chat_rendering: whole"
	for template, differs := range map[string]bool{turnTemplate: false, strings.Replace(turnTemplate, "%}a:", "%}a:<think>", 1): true} {
		cfg := chatConfig(t)
		writeFile(t, "chat.jinja", template)
		cfg.Data.ChatRendering = "whole"
		first := mustTrain(t, cfg)
		resume := func(name, from, allowed string) (Result, string, error) {
			cfg.Data.ChatRendering = "per_reply"
			cfg.Run.Name = name
			cfg.Run.Checkpoint.ResumeFrom = from
			cfg.Run.Checkpoint.AllowChanges = allowed
			var log strings.Builder
			r, err := Train(t.Context(), cfg, Options{Stdout: &log})
			return r, log.String(), err
		}
		earlier := filepath.Join(first.Dir, checkpoint.Name(2))
		_, _, err := resume("changed", earlier, "")
		wantError(t, err, exit.Usage, `^data.chat_rendering: "per_reply" differs from "whole"`)

		editManifest(t, earlier, func(m *checkpoint.Manifest) { delete(m.Settings, chatRenderingKey) })
		from := earlier
		for _, name := range []string{"resumed", "resumed-again"} {
			r, log, err := resume(name, from, "")
			must(t, err)
			from = r.Dir
			if r.Record.Figures.HeldOutLoss != first.Record.Figures.HeldOutLoss || strings.Contains(log, warning) != differs {
				t.Errorf("%s: held-out loss %v, want %v; log:\n%s", name, r.Record.Figures.HeldOutLoss, first.Record.Figures.HeldOutLoss, log)
			}
		}
		r, log, err := resume("allowed", earlier, chatRenderingKey)
		must(t, err)
		if (r.Record.Data.Fingerprint != first.Record.Data.Fingerprint) != differs || strings.Contains(log, warning) {
			t.Errorf("an allowed change gives %+v; log:\n%s", r.Record.Data, log)
		}
	}
}
