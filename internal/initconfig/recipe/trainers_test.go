package recipe_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/train/roles"
)

var runningTrainers = []string{"llamafactory", "swift", "trl"}

// The tiny models' tokens.
const (
	endOfTurn  = 259
	imagePad   = 268
	vocabulary = 272
)

// trainerRecord is what a real trainer was about to train; see tools/recipes/record.py.
type trainerRecord struct {
	Command  string
	Steps    int
	Rates    []float64 // of each step, as shares of the peak
	Settings map[string]any
	Examples []string // sorted digests; for pairs, of each side; for GRPO, of the first prompts
}

// python returns a command that runs a script of tools/recipes in a trainer's environment, without a network.
func python(t *testing.T, trainer, script string, args ...string) *exec.Cmd {
	testtier.Full(t)
	environments := os.Getenv("GOFSDP_TRAINERS")
	if environments == "" {
		t.Skip("set GOFSDP_TRAINERS, or run make test-recipes")
	}
	path, err := filepath.Abs("../../../tools/recipes/" + script)
	must(t, err)
	cmd := exec.CommandContext(t.Context(), filepath.Join(environments, trainer, "bin/python"), append([]string{path}, args...)...)
	cmd.Env = []string{"HF_HUB_OFFLINE=1", "HF_HUB_DISABLE_TELEMETRY=1", "WANDB_MODE=disabled", "OMP_NUM_THREADS=1", "PYTHONPATH="}
	if trainer == "trl" { // it is installed beside transformers, without dependencies
		packages, _ := filepath.Glob(filepath.Join(environments, "trl/lib/*/site-packages"))
		if slices.Contains(args, "--first-step") { // a model with a vision encoder needs Pillow and torchvision
			pixels, _ := filepath.Glob(filepath.Join(environments, "pixels/lib/*/site-packages"))
			packages = append(packages, pixels...)
		}
		cmd.Path, cmd.Env[len(cmd.Env)-1] = filepath.Join(environments, "model/bin/python"), "PYTHONPATH="+strings.Join(packages, ":")
		cmd.Args[0] = cmd.Path
	}
	return cmd
}

func run(t *testing.T, cmd *exec.Cmd) []byte {
	t.Helper()
	var log bytes.Buffer
	cmd.Env, cmd.Stderr = append(os.Environ(), cmd.Env...), &log
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v\n%s", err, log.Bytes()[max(log.Len()-4000, 0):])
	}
	return out
}

// checkRecorded compares with a file of testdata, or rewrites it.
func checkRecorded(t *testing.T, path, got string) {
	if *rewrite {
		writeFile(t, path, got)
	}
	want, err := os.ReadFile(path)
	must(t, err)
	if diff := cmp.Diff(strings.Split(string(want), "\n"), strings.Split(got, "\n")); diff != "" {
		t.Errorf("the results differ from %s (-recorded +now); if that is intended, pass -rewrite:\n%s", path, diff)
	}
}

func TestRealTrainersMatchRecords(t *testing.T) {
	for _, trainer := range runningTrainers {
		t.Run(trainer, func(t *testing.T) {
			cmd := python(t, trainer, "record.py", trainer, "recipes.json", "results.json")
			path, err := filepath.Abs("testdata/" + trainer + ".jsonl")
			must(t, err)
			enterFixture(t)
			commands := drawRecipes(trainer)
			var words [][]string
			for _, command := range commands {
				words = append(words, splitWords(command))
			}
			writeFile(t, "recipes.json", toJSON(words))
			run(t, cmd)
			checkRecorded(t, path, readResults(t, commands))
		})
	}
}

func readResults(t *testing.T, commands []string) (lines string) {
	var results []struct {
		trainerRecord
		Error    string
		Examples []struct {
			IDs     []int32
			Trained []bool
		}
	}
	content, err := os.ReadFile("results.json")
	must(t, err)
	must(t, json.Unmarshal(content, &results))
	for i, result := range results {
		if result.Error != "" {
			t.Errorf("%s\n%s", commands[i], result.Error[max(len(result.Error)-900, 0):])
		}
		r := result.trainerRecord
		r.Command = commands[i]
		for _, x := range result.Examples {
			r.Examples = append(r.Examples, digest(x.IDs, x.Trained))
		}
		slices.Sort(r.Examples)
		lines += toJSON(r) + "\n"
	}
	return lines
}

// digest identifies an example's tokens up to its last target, and which are targets. It leaves out the one difference
// that every import names: the line break after an end token. A prompt has no trained.
func digest(ids []int32, trained []bool) string {
	var b strings.Builder
	end := 0
	for i, id := range ids {
		if id >= vocabulary {
			id = imagePad
		}
		isTarget := trained != nil && i > 0 && trained[i] && ids[i-1] != endOfTurn
		fmt.Fprint(&b, id, isTarget, " ")
		if isTarget || trained == nil {
			end = b.Len()
		}
	}
	return fmt.Sprintf("%x", sha256.Sum256([]byte(b.String()[:end])))[:8]
}

func TestImportsMatchRecordedTrainers(t *testing.T) {
	records := map[string]string{}
	for _, trainer := range runningTrainers {
		content, err := os.ReadFile("testdata/" + trainer + ".jsonl")
		must(t, err)
		records[trainer] = string(content)
	}
	enterFixture(t)
	for _, trainer := range runningTrainers {
		lines := strings.Split(records[trainer], "\n")
		for i, command := range drawRecipes(trainer) {
			t.Run(fmt.Sprint(trainer, i), func(t *testing.T) {
				if i > 0 {
					testtier.Long(t)
				}
				var want trainerRecord
				must(t, json.Unmarshal([]byte(lines[i]), &want))
				if want.Command != command {
					t.Fatal("the record is of another command; run make test-recipes ARGS=-rewrite")
				}
				t.Log(command)
				got, err := importCommand(t, command, onGPUs(1))
				must(t, err)
				compareSettings(t, got, want)
				compareSchedule(t, got, want)
				compareExamples(t, got, want)
			})
		}
	}
}

// names reports whether the import prints a difference with one of these texts.
func (i imported) names(texts ...string) bool {
	return regexp.MustCompile(`differs: .*(` + strings.Join(texts, "|") + `)`).MatchString(i.report)
}

func compareSettings(t *testing.T, got imported, want trainerRecord) {
	s := got.Train
	src, err := s.ResolveModel(got.Model)
	must(t, err)
	options := s.PlanOptions(src.Config, 1)
	full, _ := roles.Sizes(&options)
	var targets []string
	if options.Adapter != nil {
		targets = slices.Sorted(slices.Values(peft.ProjectionsOf(options.Adapter)))
	}
	trains := func(part string) bool {
		return s.Vision.Train && !slices.Contains(s.Freeze, part) || slices.Contains(s.Unfreeze, part)
	}
	derived := map[string]any{
		"full_weights": full, "targets": strings.Join(targets, " "), "rewards": len(s.GRPO.Rewards),
		"encoder": trains("visual.blocks"), "merger": trains("visual.merger"),
	}
	if s.GRPO.EpsilonHigh == 0 {
		derived["train.grpo.epsilon_high"] = s.GRPO.Epsilon
	}
	for key, theirs := range want.Settings {
		ours, ok := derived[key]
		if !ok {
			ours = got.value(key)
		}
		x, err := strconv.ParseFloat(fmt.Sprint(ours), 64)
		y, isNumber := theirs.(float64)
		switch {
		case isNumber && err == nil && math.Abs(x-y) <= 1e-8*math.Abs(y), trainerkeys.Equal(fmt.Sprint(ours), fmt.Sprint(theirs)):
		case key == "train.lora.dropout" && got.names("lora_dropout"):
		default:
			t.Errorf("%s is %v, and the trainer's %v", key, ours, theirs)
		}
	}
}

// compareSchedule applies the imported schedule to the trainer's steps. After the warm-up, the rates must be equal.
func compareSchedule(t *testing.T, got imported, want trainerRecord) {
	var theirs, ours int
	_, line, _ := strings.Cut(got.report, "steps: ")
	_, err := fmt.Sscanf(line, "%d in the recipe, %d here", &theirs, &ours)
	must(t, err)
	if theirs != want.Steps || ours != theirs && !got.names("ends each epoch", "held out") {
		t.Errorf("the trainer takes %d steps, and init prints %d for it and %d for itself", want.Steps, theirs, ours)
	}
	s := got.Train
	warmup := autoplan.Schedule(s).WarmupSteps(want.Steps)
	for step, rate := range want.Rates {
		share := s.Rate(step, want.Steps) / s.LR
		if step < warmup && got.names("warm-up is one step ahead") {
			share -= 1 / float64(warmup)
		}
		if math.Abs(share-rate) > 1e-6 {
			t.Errorf("step %d has %g of the peak rate, and the trainer's %g", step, share, rate)
			return
		}
	}
}

func compareExamples(t *testing.T, got imported, want trainerRecord) {
	src, tok, err := got.Train.OpenTokenizer(got.Model)
	must(t, err)
	settings := got.Data
	settings.SharePrefixes = false
	if got.names("drawn at random") { // the trainer's rows must be among all of the files'
		settings.Sources = slices.Clone(settings.Sources)
		for i := range settings.Sources {
			settings.Sources[i].Limit = 0
		}
	}
	d, err := train.Work{Model: got.Model, Data: settings.ForImages(src.Dir, src.Config.Vocab), Train: got.Train}.
		OpenData(t.Context(), src.Config, tok, nil)
	must(t, err)
	defer d.Close()
	ours := slices.Concat(digestExamples(d.Train), digestExamples(d.HeldOut))
	if d.Prompts != nil {
		for _, p := range d.Prompts.Train {
			ours = append(ours, digest(p.PromptIDs, nil))
		}
	}
	missing := len(slices.DeleteFunc(slices.Clone(want.Examples), func(x string) bool { return slices.Contains(ours, x) }))
	allowed := 0
	if match := regexp.MustCompile(`(\d+) rows? of \d+ exceed`).FindStringSubmatch(got.report); match != nil {
		allowed, _ = strconv.Atoi(match[1])
	} else if got.names("earlier replies are not trained") {
		allowed = len(ours) / 2 // the fixture's chats with two turns
	}
	t.Logf("%d of the trainer's %d examples are equal", len(want.Examples)-missing, len(want.Examples))
	if missing > allowed || len(want.Examples) == 0 {
		t.Errorf("%d of the trainer's %d examples are missing\n%s", missing, len(want.Examples), got.report)
	}
	if len(ours) != len(want.Examples) && d.Prompts == nil && !got.names("held out", "exceed", "drawn at random") {
		t.Errorf("there are %d examples, and the trainer has %d", len(ours), len(want.Examples))
	}
}

// digestExamples returns a digest for each path through the packs' trees: an example, or a side of a pair.
func digestExamples(set *pack.Dataset) (digests []string) {
	for i := range set.Packs() {
		seq := set.NewPack()
		set.Read(0, i, seq)
		var ids []int32
		var trained []bool
		last := -1 // the path's newest position
		flush := func() {
			if last >= 0 && slices.Contains(append(trained, seq.Targets[last] != pack.Masked), true) {
				digests = append(digests, digest(append(ids, seq.Targets[last]), append(trained, seq.Targets[last] != pack.Masked)))
			}
		}
		var path []int
		for at := range seq.IDs {
			if depth := int(seq.Pos[at]); depth < len(path) {
				flush()
				path, ids, trained = path[:depth], ids[:depth], trained[:depth]
			}
			trained = append(trained, len(path) > 0 && seq.Targets[path[len(path)-1]] != pack.Masked)
			path, ids, last = append(path, at), append(ids, seq.IDs[at]), at
		}
		flush()
	}
	return digests
}

// keyLists are the arguments of tools/recipes/keys.py, with the environment of each.
var keyLists = map[string]string{
	"llamafactory": "llamafactory", "swift": "swift", "trl": "trl", "verl": "verl", "easyr1": "verl", "verlsft": "verl", "mlx": "mlx",
}

func TestRealTrainersHaveRecordedKeys(t *testing.T) {
	for trainer, environment := range keyLists {
		t.Run(trainer, func(t *testing.T) {
			cmd := python(t, environment, "keys.py", trainer)
			if trainer == "easyr1" {
				cmd.Args = append(cmd.Args, fetchEasyR1(t))
			}
			out := bytes.TrimSpace(run(t, cmd))
			var commands map[string]map[string]json.RawMessage
			must(t, json.Unmarshal(out[bytes.LastIndexByte(out, '\n')+1:], &commands))
			var lines []string
			for command, defaults := range commands {
				for key, value := range defaults {
					lines = append(lines, command+"\t"+key+"\t"+strings.NewReplacer(`"`, "", " ", "").Replace(string(value))+"\n")
				}
			}
			slices.Sort(lines)
			checkRecorded(t, "testdata/"+trainer+"-keys.tsv", strings.Join(lines, ""))
		})
	}
}

func TestTablesMatchRecordedKeys(t *testing.T) {
	for name, trainer := range map[string]*trainerkeys.Trainer{
		"llamafactory": trainerkeys.LLaMAFactory, "swift": trainerkeys.Swift, "trl": trainerkeys.TRL,
		"verl": trainerkeys.Verl, "easyr1": trainerkeys.EasyR1, "verlsft": trainerkeys.VerlSFT, "mlx": trainerkeys.MLX,
	} {
		content, err := os.ReadFile("testdata/" + name + "-keys.tsv")
		must(t, err)
		exists := map[string]bool{}
		for line := range strings.Lines(string(content)) {
			fields := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
			exists[fields[1]] = true
			for _, scope := range scopesOf(fields[0]) {
				checkDefault(t, trainer, scope, fields[1], fields[2])
			}
		}
		for _, key := range trainer.Keys() {
			if !exists[key.Name] && !key.Optional && !strings.HasSuffix(key.Name, "*") {
				t.Errorf("%s has no key %s", trainer, key.Name)
			}
		}
	}
}

func scopesOf(command string) []trainerkeys.Scope {
	switch _, action, _ := strings.Cut(command, " "); {
	case command == "llamafactory":
		return []trainerkeys.Scope{trainerkeys.SFT, trainerkeys.DPO}
	case action == "rlhf":
		return []trainerkeys.Scope{trainerkeys.DPO, trainerkeys.GRPO}
	case action != "":
		return []trainerkeys.Scope{trainerkeys.Scope(action)}
	}
	return []trainerkeys.Scope{trainerkeys.GRPO}
}

func checkDefault(t *testing.T, trainer *trainerkeys.Trainer, scope trainerkeys.Scope, name, theirs string) {
	key := trainer.Find(trainer.Current(name), scope, trainerkeys.LoRA, trainerkeys.Quantized)
	switch {
	case key == nil:
		t.Errorf("the table of %s lacks %s=%s", trainer, name, theirs)
	case key.Outcome == trainerkeys.Unused || strings.HasPrefix(theirs, "${") || key.Name != name && theirs == trainerkeys.Null:
	case !trainerkeys.Equal(key.Default, theirs):
		t.Errorf("%s, %s: the default of %s is %s, and the table has %s", trainer, scope, name, theirs, key.Default)
	}
}
