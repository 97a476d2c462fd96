package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/csv"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

var keyObjectives = []string{"sft", "dpo", "grpo"}

// keysInGate are tried without FULL=1. Each was once accepted and ignored, or stands for a kind of effect.
var keysInGate = []string{"train.seed", "train.task.prompt", "train.task.answer", "train.recompute", "train.dpo.beta", "data.loss"}

func exemptKeys() map[string]bool {
	exempt := map[string]bool{}
	for _, keys := range keysWithoutEffect {
		for key := range strings.FieldsSeq(keys) {
			exempt[key] = true
		}
	}
	return exempt
}

func TestEveryKeyHasATrialOrAReason(t *testing.T) {
	exempt, keys := exemptKeys(), config.Bind(new(config.Config)).Keys()
	for _, key := range keys {
		if _, tried := keyTrials[key]; tried == exempt[key] {
			t.Errorf("%s must be either in keyTrials, with a value that changes a run, or in keysWithoutEffect", key)
		}
	}
	for key := range keyTrials {
		exempt[key] = true
	}
	for listed := range exempt {
		if key, _, _ := strings.Cut(listed, "@"); !slices.Contains(keys, key) {
			t.Errorf("%s is listed, but is no key", listed)
		}
	}
}

// TestEveryKeyHasAnEffect shows that, in each objective, another value of a key changes the plan, the rows or the
// result, or is refused with the key's name. It reads nothing in which a run copies its settings.
func TestEveryKeyHasAnEffect(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	bases, exempt := newTwinBases(t), exemptKeys()
	var jobs []*keyJob
	for _, objective := range keyObjectives {
		j := newKeyJob(t, objective, bases)
		if first, second := j.observe(nil, false), j.train(nil); first.failure != "" || first != second {
			t.Fatalf("%s must give one result, or every key would seem to change it:\n%v\n%v", objective, first, second)
		}
		jobs = append(jobs, j)
	}
	for _, key := range config.Bind(new(config.Config)).Keys() {
		trial, tried := keyTrials[key]
		if !tried || !testtier.IsFull() && !slices.Contains(keysInGate, key) {
			continue
		}
		t.Run(key, func(t *testing.T) {
			t.Parallel()
			refusals := 0
			for _, j := range jobs {
				effect, err := j.try(key, trial)
				if strings.HasPrefix(effect, "refused") {
					refusals++
				}
				switch isExempt := exempt[key+"@"+j.objective]; {
				case err != nil:
					t.Errorf("%s: %v", j.objective, err)
				case effect == "" && !isExempt:
					t.Errorf("%s accepts and ignores %s=%s; refuse it, or give it the settings that it needs in keyTrials", j.objective, key, trial.value)
				case effect != "" && isExempt:
					t.Errorf("%s: %s, so remove it from keysWithoutEffect", j.objective, effect)
				default:
					t.Logf("%s: %s", j.objective, cmp.Or(effect, "exempt"))
				}
			}
			if refusals == len(jobs) {
				t.Errorf("every objective refuses %s=%s, so the trial shows nothing", key, trial.value)
			}
		})
	}
}

// keyJob is a tiny job of one objective. It is safe for concurrent use.
type keyJob struct {
	manualReader
	objective string
	runs      atomic.Int32
	outcomes  sync.Map // of func() keyOutcome, by the arguments of observe
}

// keyOutcome has what a command has produced, or else its error.
type keyOutcome struct{ digest, failure string }

// try returns what the trial's value does, or "" if it does nothing.
func (j *keyJob) try(key string, trial keyTrial) (effect string, _ error) {
	with := j.expand(strings.Fields(trial.with))
	if refusal := j.check(with); refusal != "" {
		return j.tryAlone(key, trial, refusal)
	}
	change := j.expand([]string{key + "=" + trial.value})
	if refusal := j.check(slices.Concat(with, change)); strings.Contains(refusal, key) {
		return "refused: " + refusal, nil
	}
	before, after := j.observe(with, trial.inPlan), j.observe(slices.Concat(with, change), trial.inPlan)
	switch {
	case before.failure != "" && after.failure == "":
		return "accepts rows that were refused", nil
	case before.failure != "" && with != nil: // the objective cannot read the trial's rows
		return j.tryAlone(key, trial, before.failure)
	case after.failure != "" && !strings.Contains(after.failure, cmp.Or(trial.failure, key[strings.LastIndex(key, ".")+1:])):
		return "", fmt.Errorf("the run fails without naming the key: %s", after.failure)
	case after.failure != "":
		return "stops the run: " + after.failure, nil
	case before != after:
		return "changes the outcome", nil
	}
	return "", nil
}

// tryAlone is try for an objective that refuses the trial's settings.
func (j *keyJob) tryAlone(key string, trial keyTrial, refusal string) (effect string, err error) {
	trial.with = ""
	if effect, err = j.try(key, trial); effect == "" && err == nil && !exemptKeys()[key+"@"+j.objective] {
		err = fmt.Errorf("the key alone is accepted and ignored, and the trial's settings fail: %s", refusal)
	}
	return effect, err
}

// expand replaces the words of keyTrials that depend on the objective.
func (j *keyJob) expand(assignments []string) (expanded []string) {
	words := map[string]string{"ANSWERS": "data.template.completion={{a}}", "LARGE_BATCH": "train.batch=8", "NO_THINKING": "", "NO_GUESSING": ""}
	words["BEST_IS_EARLY"] = "run.checkpoint.checkpoint_score_order=max" // the loss falls
	other := "dpo"
	switch j.objective {
	case "sft":
		words["NO_GUESSING"] = withText // short answers that the model cannot predict stop no run
	case "dpo":
		words["ANSWERS"], other = "data.template.chosen={{a}} data.template.rejected={{b}}", "sft"
	case "grpo":
		words["LARGE_BATCH"] = "train.grpo.prompts_per_step=4"
		words["BEST_IS_EARLY"] = withDecay + " train.export_best=true" // the reward falls
		words["NO_THINKING"] = "train.grpo.enable_thinking=false"
	}
	for _, a := range assignments {
		if replacement, isWord := words[a]; isWord {
			expanded = append(expanded, strings.Fields(replacement)...)
		} else {
			expanded = append(expanded, strings.Replace(a, "OTHER_OBJECTIVE", other, 1))
		}
	}
	return expanded
}

// arguments returns the assignments of a run with these changes. The word NO_BATCH leaves the batch to the run.
func (j *keyJob) arguments(changes []string) []string {
	size := []string{"train.batch=1"}
	if j.objective == "grpo" {
		size = strings.Fields("train.grpo.rewards=[answer] train.grpo.prompts_per_step=4 train.grpo.num_generations=4 " +
			"train.grpo.max_completion_length=28 train.grpo.updates_per_rollout=1")
	} else if slices.Contains(changes, "NO_BATCH") {
		size = nil
	}
	all := slices.Concat([]string{"train.objective=" + j.objective}, size, changes)
	return slices.DeleteFunc(all, func(a string) bool { return a == "NO_BATCH" })
}

// check returns the errors of the configuration alone.
func (j *keyJob) check(changes []string) string {
	b := config.Bind(new(config.Config))
	b.Load("run.yaml", []byte(keyJobConfig))
	for _, assignment := range j.arguments(changes) {
		b.Set(assignment)
	}
	if err := b.Check(); err != nil {
		return err.Error()
	}
	return ""
}

func (j *keyJob) observe(changes []string, inPlan bool) keyOutcome {
	outcome, _ := j.outcomes.LoadOrStore(fmt.Sprint(changes, inPlan), sync.OnceValue(func() keyOutcome {
		if inPlan {
			return j.plan(changes)
		}
		return j.train(changes)
	}))
	return outcome.(func() keyOutcome)()
}

func (j *keyJob) command(args, changes []string) (stdout, failure string) {
	for _, assignment := range j.arguments(changes) {
		args = append(args, "--set="+assignment)
	}
	stdout, all, err := j.output(args)
	if err != nil {
		return "", cmp.Or(all[max(strings.LastIndex(all, "gofsdp: "), 0):], err.Error())
	}
	return stdout, ""
}

var planTables = regexp.MustCompile(`(?ms)^ +bytes +memory .*`)

// plan observes the buffers and the operations, which follow the summary of the settings.
func (j *keyJob) plan(changes []string) keyOutcome {
	out, failure := j.command([]string{"plan", "run.yaml", "--ops"}, changes)
	operations := planTables.FindString(out)
	if operations == "" {
		return keyOutcome{failure: cmp.Or(failure, "no operations in:\n"+out)}
	}
	return keyOutcome{digest: fmt.Sprintf("%x", sha256.Sum256([]byte(operations)))}
}

// keyResults are the fields of run.json that hold results.
const keyResults = `[data.rows,data.truncated_rows,figures.steps,figures.baseline_bits_per_byte,exported_step,task.score,task.before,` +
	`samples,held_out_samples.#.prompt,drift.@keys,drafts.@keys]`

// train observes the names of a run's files, its weights, its stop tokens, its curves, its rows and its scores.
func (j *keyJob) train(changes []string) keyOutcome {
	name := fmt.Sprint("run-", j.runs.Add(1))
	changes = append(slices.Clone(changes), "run.name="+name)
	const ruined = "the exported weights are probably damaged" // a random model's run may end so, with all its results
	if _, failure := j.command([]string{"train", "run.yaml"}, changes); failure != "" && !strings.Contains(failure, ruined) {
		return keyOutcome{failure: failure}
	}
	var seen strings.Builder
	dir := filepath.Join(j.dir, "runs", name)
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.HasPrefix(path, "events.") {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, path))
		fmt.Fprintln(&seen, path)
		switch {
		case path == "run.json":
			fmt.Fprintln(&seen, gjson.GetBytes(content, keyResults+"|@ugly"))
		case path == "progress.csv":
			fmt.Fprintln(&seen, curves(content))
		case strings.HasSuffix(path, "model.safetensors"), strings.HasSuffix(path, "generation_config.json"), strings.HasPrefix(path, "task_"):
			fmt.Fprintf(&seen, "%x\n", sha256.Sum256(content))
		}
		return err
	})
	if err != nil {
		return keyOutcome{failure: err.Error()}
	}
	return keyOutcome{digest: seen.String()}
}

// curves returns the losses and rewards in progress.csv, without its times.
func curves(progress []byte) (values []string) {
	rows, _ := csv.NewReader(strings.NewReader(string(progress))).ReadAll() // an unreadable file has no values
	for _, row := range rows {
		for i, value := range row {
			if slices.Contains([]string{"step", "loss", "reward", "eval_loss", "eval_reward"}, rows[0][i]) {
				values = append(values, value)
			}
		}
	}
	return values
}
