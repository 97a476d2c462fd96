package initconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/initconfig/recipe"
	"github.com/gofsdp/gofsdp/internal/initconfig/script"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/train"
)

// This file applies another trainer's recipe. Its settings are fixed like those of --set, which win over them.

// RecipeOptions are a trainer's command, and the flags that describe it.
type RecipeOptions struct {
	Command []string
	GPUs    int
	Ignore  []string
	Force   bool      // the files beside the config may be overwritten
	Output  io.Writer // receives that of a script
}

// imported is the state of an import.
type imported struct {
	*recipe.Job
	recipe    *recipe.Recipe  // nil until it is read
	flags     Options         // as the user gave them
	words     []string        // the command without credentials
	userKeys  map[string]bool // those of --set
	replaced  map[string][]byte
	wroteRows bool
	oldRows   string // where the rows of an earlier import wait, or ""
}

// importRecipe translates the command of the options. It completes the options, and returns the model.
func (db draftBuilder) importRecipe(ctx context.Context, log func(string, ...any)) (*defaults.Model, error) {
	o := &db.options
	if o.LoRA || o.TrainVision {
		return nil, errors.New("--lora and --train-vision: the recipe decides what is trained; change it there, or with --set")
	} else if o.Recipe.GPUs < 0 {
		return nil, fmt.Errorf("--recipe-gpus: expected a positive number, found %d", o.Recipe.GPUs)
	}
	if namesFile(o.Recipe.Command, o.File) {
		return nil, fmt.Errorf("%s is part of the recipe, and would be overwritten; name another file for the config", o.File)
	}
	given := recipe.Options{
		Command: o.Recipe.Command, Getenv: os.Getenv, GPUs: o.Recipe.GPUs, Ignore: o.Recipe.Ignore, Stem: "gofsdp",
		Model: o.Model, Set: map[string]string{}, Format: o.Format, ChatTemplate: o.ChatTemplate,
		NamesColumns: o.Columns.ShapesText(), Rewards: o.Rewards, NamesRewards: o.Rewards != nil || o.Environment != "" || o.Episode != "",
	}
	if o.File != "-" && o.File != "" {
		given.Stem = strings.TrimSuffix(o.File, filepath.Ext(o.File))
	}
	for _, arg := range o.Data {
		given.Data = append(given.Data, DataPath(arg))
	}
	db.imported = &imported{flags: *o, userKeys: map[string]bool{}, replaced: map[string][]byte{}}
	for _, assignment := range o.Set {
		key, value, _ := strings.Cut(assignment, "=")
		given.Set[strings.TrimSpace(key)], db.imported.userKeys[strings.TrimSpace(key)] = value, true
	}
	given.CacheDir = given.Set["data.cache_dir"]
	given.NamesRewards = given.NamesRewards || db.imported.userKeys["train.grpo.rewards"]
	given.NamesTools = o.Tools != nil || o.Environment != "" || o.Episode != "" || db.imported.userKeys["train.grpo.tools"]
	given.Log, given.Output = log, o.Recipe.Output
	r, err := recipe.Read(ctx, given)
	if err != nil {
		return nil, err
	}
	db.imported.recipe = r
	name, base := r.ModelName()
	if name == "" {
		return nil, r.Refusals(errors.New("the recipe names no model; pass it with --model"))
	}
	base = cmp.Or(given.Set["train.lora.base_model"], base)
	m, err := openModel(ctx, name, train.Settings{LoRA: train.LoRA{BaseModel: base}}, given.CacheDir, log)
	if err == nil && m.Tokenizer == nil {
		err = fmt.Errorf("model: %s has no tokenizer", name)
	}
	if err != nil {
		return nil, r.Refusals(fmt.Errorf("%w\nif the recipe's model is elsewhere, name it with --model before the --", err))
	}
	trained := recipe.Model{Source: m.Source, Tokenizer: m.Tokenizer, HasVision: imagefeed.Supports(m.Source), IsAdapter: m.IsAdapter}
	job, err := r.Translate(ctx, trained)
	if err != nil {
		return nil, err
	}
	if base != "" {
		job.Settings = append(job.Settings, recipe.Setting{Key: "train.lora.base_model", Value: base, Origin: "the recipe's model"})
	}
	db.imported.Job, db.imported.words = job, r.Words()
	o.Model, o.Data, o.Rewards = name, job.Data, slices.Concat(o.Rewards, job.Rewards)
	return m, db.imported.writeFiles(o.Recipe.Force)
}

// namesFile reports whether a word of a command, or its value after an equals sign, is the file at path.
func namesFile(words []string, path string) bool {
	info, err := os.Stat(path)
	return err == nil && slices.ContainsFunc(words, func(word string) bool {
		other, err := os.Stat(word[strings.Index(word, "=")+1:])
		return err == nil && os.SameFile(info, other)
	})
}

// writeFiles writes the recipe's template and rewards, which init reads like the user's own.
func (i *imported) writeFiles(force bool) error {
	for path, content := range i.Files {
		old, err := os.ReadFile(path)
		if err == nil && string(old) != content && !force {
			return fmt.Errorf("%s exists already; name another config, or add --force", path)
		}
		if err := record.WriteFileAtomic(path, []byte(content), 0o644); err != nil {
			return err
		}
		i.replaced[path] = old
	}
	if i.RowsDir == "" {
		return nil
	}
	return i.writeRows(force)
}

// writeRows copies a script's rows beside the config. It replaces only a directory that an import wrote.
func (i *imported) writeRows(force bool) error {
	dir := i.RowsDir
	if hfcache.Exists(dir) {
		entries, err := os.ReadDir(dir)
		foreign := slices.IndexFunc(entries, func(e os.DirEntry) bool {
			return !slices.Contains([]string{script.TrainFile, script.ValidationFile, script.ImageFolder}, e.Name())
		})
		if err != nil {
			return fmt.Errorf("%w; name another config", err)
		} else if foreign >= 0 {
			return fmt.Errorf("%s has %s, and init did not write it; move that, or name another config", dir, entries[foreign].Name())
		} else if !force {
			return fmt.Errorf("%s exists already; name another config, or add --force", dir)
		}
		old := fmt.Sprint(dir, ".old-", os.Getpid())
		if err := os.Rename(dir, old); err != nil {
			return err
		}
		i.oldRows = old
	}
	i.wroteRows = true
	return os.CopyFS(dir, os.DirFS(i.RowsFrom))
}

// finishFiles undoes writeFiles if init has failed, and otherwise removes what that replaced. Its own errors matter less.
func (i *imported) finishFiles(failed bool) {
	if i.recipe != nil {
		i.recipe.Close()
	}
	if !failed {
		_ = os.RemoveAll(i.oldRows)
		return
	}
	if i.wroteRows {
		_ = os.RemoveAll(i.RowsDir)
	}
	if i.oldRows != "" {
		_ = os.Rename(i.oldRows, i.RowsDir)
	}
	for path, old := range i.replaced {
		if old == nil {
			_ = os.Remove(path)
		} else {
			_ = record.WriteFileAtomic(path, old, 0o644)
		}
	}
}

// hasSources reports whether the recipe needs data.sources.
func (i *imported) hasSources() bool {
	isOfSource := func(s recipe.Setting) bool { return strings.HasPrefix(s.Key, "data.sources.") }
	return len(i.Data) > 1 || slices.ContainsFunc(i.Settings, isOfSource)
}

// applyRecipe assigns the settings that the recipe has so far.
func (dr *draft) applyRecipe() {
	for _, s := range dr.imported.Settings {
		isImageColumn := s.Key == "data.images.column" && dr.options.Columns.Image != ""
		if !dr.imported.userKeys[s.Key] && !isImageColumn {
			dr.binding.SetBy("the recipe", s.Key+"="+s.Value)
			dr.fixed[s.Key] = true
			dr.explain(s.Key, "%s", s.Origin)
		}
	}
}

// fitRecipe takes the sequence length from the recipe, for rows that were read without one.
func (ms *measurer) fitRecipe(d *data.Data, sampled bool) {
	if ms.imported != nil {
		ms.imported.FitExamples(d, sampled)
		ms.applyRecipe()
	}
}

// scheduleRecipe takes the steps from the recipe, once the rows are counted.
func (vc valueChooser) scheduleRecipe(train, heldOut, packs int) error {
	if vc.imported == nil {
		return nil
	}
	vc.imported.NoteLeftOutRows(vc.Data.Rows())
	if vc.cfg.Train.Generates() {
		vc.imported.CheckSharedPrompts(vc.Data.Rows())
	}
	if err := vc.imported.Schedule(train, heldOut, packs); err != nil {
		return exit.User(err)
	}
	vc.applyRecipe()
	vc.applyWarmupRatio()
	return nil
}

// pinRecipe writes the keys that the run would otherwise derive, so that the job stays the recipe's.
func (vc valueChooser) pinRecipe() {
	if vc.imported == nil {
		return
	}
	for _, key := range derive.FindOpen(vc.cfg, vc.binding.Sources()).Defaults {
		vc.explain(key, "keeps the recipe's job")
	}
}

// verifyRecipe compares the finished configuration with what the recipe's trainer did.
func (vc valueChooser) verifyRecipe(ctx context.Context) error {
	if vc.imported == nil {
		return nil
	}
	return exit.User(vc.imported.Verify(ctx, train.Work{Model: vc.cfg.Model, Data: vc.cfg.Data, Train: vc.cfg.Train}))
}

// fitRecipeWarmup fits the recipe's warm-up to the steps that its epochs give.
func (vc valueChooser) fitRecipeWarmup() {
	if vc.imported != nil && !vc.Volume.Sampled && vc.cfg.Train.Warmup > vc.Steps {
		vc.imported.FitWarmup(vc.Steps)
		vc.applyRecipe()
	}
}
