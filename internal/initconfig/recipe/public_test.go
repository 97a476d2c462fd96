package recipe_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/initconfig/recipe"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

// publicRecipe is an entry of testdata/public.yaml. The import gets only paths and GPUs.
type publicRecipe struct {
	// Path is LLaMA-Factory's YAML, or a script from which extractCommand takes the command.
	Repository, Commit, Path string
	// Directory is the one in which the recipe runs.
	Directory string
	// Files are those that it reads, as PATH, as PATH=/SOURCE in its repository, or as PATH=OWNER/NAME@COMMIT:SOURCE.
	Files []string
	// Append ends the command.
	Append string

	Model, Rows string // the stand-ins: a tiny model, and a key of standInRows
	Datasets    int    // if more than one
	Validation  bool   // it has a validation set
	GPUs        int    // if the command does not give them
	Refused     []string
}

func (p publicRecipe) String() string { return p.Repository + "/" + p.Path }

func (p publicRecipe) file() pinnedFile { return pinnedFile{p.Repository, p.Commit, p.Path} }

// publicResult is a line of testdata/public.jsonl. It has the names of a recipe's keys, and none of its text.
type publicResult struct {
	Recipe, Commit, Trainer string
	Objective               trainerkeys.Scope
	Keys                    map[trainerkeys.Outcome]string
	Refused                 []string          `json:",omitempty"`
	Batch, Steps            string            `json:",omitempty"`
	Differs                 []string          `json:",omitempty"` // the keys that the report names
	Settings                map[string]string `json:",omitempty"`
}

const publicResults = "testdata/public.jsonl"

func readPublicRecipes(t *testing.T) (list []publicRecipe) {
	file, err := os.Open("testdata/public.yaml")
	must(t, err)
	defer file.Close()
	decoder := yaml.NewDecoder(file)
	decoder.KnownFields(true)
	must(t, decoder.Decode(&list))
	return list
}

func TestPublicRecipesMatchRecords(t *testing.T) {
	list := readPublicRecipes(t)
	needGitHub(t, list[0].file())
	var lines string
	for _, p := range list {
		t.Run(p.Repository, func(t *testing.T) {
			enterFixture(t)
			must(t, os.RemoveAll("data")) // the fixture's dataset_info.json is not the recipe's
			lines += toJSON(p.importFetched(t, p.fetch(t))) + "\n"
		})
	}
	if strings.Count(lines, "\n") == len(list) { // not after a filter or a fatal error
		checkRecorded(t, publicResults, lines)
	}
}

// TestTablesMatchRecordedPublicRecipes needs no network. It fails if the tables treat a key of a public recipe
// otherwise than when that was last imported.
func TestTablesMatchRecordedPublicRecipes(t *testing.T) {
	const wantImported, wantOwners, advice = 24, 20, "run make test-recipes ARGS=-rewrite"
	content, err := os.ReadFile(publicResults)
	must(t, err)
	list, lines := readPublicRecipes(t), slices.Collect(strings.Lines(string(content)))
	if len(lines) != len(list) {
		t.Fatalf("there are %d records of %d recipes; %s", len(lines), len(list), advice)
	}
	imported, owners := 0, map[string]bool{}
	for i, p := range list {
		var want publicResult
		must(t, json.Unmarshal([]byte(lines[i]), &want))
		at := slices.IndexFunc(trainerkeys.Trainers, func(t *trainerkeys.Trainer) bool { return t.String() == want.Trainer })
		if at < 0 || want.Recipe != p.String() || want.Commit != p.Commit || !slices.Equal(want.Refused, p.Refused) {
			t.Fatalf("%s: the record is of another recipe, outcome or release; %s", p, advice)
		}
		for outcome, keys := range want.Keys {
			for key := range strings.FieldsSeq(keys) {
				if got := outcomeOf(trainerkeys.Trainers[at], want.Objective, key); got != outcome {
					t.Errorf("%s: the outcome of %s is %s, and was %s; if that is intended, %s", p, key, got, outcome, advice)
				}
			}
		}
		owners[path.Dir(p.Repository)] = true
		if want.Refused == nil {
			imported++
		}
	}
	if imported < wantImported || len(owners) < wantOwners {
		t.Errorf("%d recipes are imported, of %d owners; want at least %d and %d", imported, len(owners), wantImported, wantOwners)
	}
}

func outcomeOf(trainer *trainerkeys.Trainer, objective trainerkeys.Scope, name string) trainerkeys.Outcome {
	if key := trainer.Find(name, objective, trainerkeys.LoRA, trainerkeys.Quantized); key != nil {
		return key.Outcome
	}
	return "unknown"
}

// fetch writes the recipe's files to the current directory, and returns its command.
func (p publicRecipe) fetch(t *testing.T) []string {
	for _, entry := range p.Files {
		name, source, _ := strings.Cut(entry, "=")
		file := pinnedFile{p.Repository, p.Commit, path.Join(p.Directory, name)}
		if parts := strings.FieldsFunc(source, func(r rune) bool { return r == '@' || r == ':' }); len(parts) == 3 {
			file = pinnedFile{parts[0], parts[1], parts[2]}
		} else if source != "" {
			file.Path = strings.TrimPrefix(source, "/")
		}
		writeFile(t, name, file.fetch(t))
	}
	text := p.file().fetch(t)
	if path.Ext(p.Path) == ".yaml" {
		writeFile(t, "recipe.yaml", text)
		return []string{"llamafactory-cli", "train", "recipe.yaml"}
	}
	return append(extractCommand(text), strings.Fields(p.Append)...)
}

var (
	refusedKey   = regexp.MustCompile(`(?m)^  (?:\S+:\d+: )?([\w.]+): `)
	differingKey = regexp.MustCompile(`(?m)^  differs: ([\w.]+(?:, [\w.]+)*): `)
)

// recordedSettings are our keys that decide most of what is learned.
var recordedSettings = strings.Fields("train.lr train.schedule train.warmup train.warmup_ratio train.optimizer.weight_decay train.clip " +
	"train.lora.rank train.lora.alpha train.vision.train data.sequence_length data.holdout")

func (p publicRecipe) importFetched(t *testing.T, words []string) publicResult {
	t.Setenv("PATH", t.TempDir()) // without Python, init runs none of the fetched rewards
	r, err := recipe.Read(t.Context(), recipe.Options{Command: words, Getenv: os.Getenv})
	must(t, err)
	trainer, objective, keys := r.Given()
	result := publicResult{Recipe: p.String(), Commit: p.Commit, Trainer: trainer.String(), Objective: objective}
	result.Keys = map[trainerkeys.Outcome]string{}
	for _, key := range slices.Sorted(slices.Values(keys)) {
		outcome := outcomeOf(trainer, objective, key)
		result.Keys[outcome] = strings.TrimSpace(result.Keys[outcome] + " " + key)
	}

	o := onGPUs(p.GPUs)
	o.Model, o.Data = p.writeModel(t), p.writeRows(t)
	if p.Validation {
		o.Set = []string{"data.validation=validation.jsonl"}
	}
	got, err := importWords(t.Context(), t, words, o)
	if result.Refused = keysIn(refusedKey, fmt.Sprint(err)); !slices.Equal(result.Refused, p.Refused) || err != nil && p.Refused == nil {
		t.Fatalf("got %v\nwant refusals of %v", err, p.Refused)
	}
	if err == nil {
		line := func(name string) string { return regexp.MustCompile(name + ": (.*)").FindStringSubmatch(got.report)[1] }
		result.Batch, result.Steps, result.Differs = line("  batch"), line("  steps"), keysIn(differingKey, got.report)
		result.Settings = map[string]string{}
		for _, key := range recordedSettings {
			result.Settings[key] = got.value(key)
		}
	}
	return result
}

func keysIn(pattern *regexp.Regexp, text string) (keys []string) {
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		keys = append(keys, strings.Split(match[1], ", ")...)
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// writeModel gives a model of the fixture the positions and the patch size of a real one. init does not read its weights.
func (p publicRecipe) writeModel(t *testing.T) string {
	dir := p.Model + "-tiny"
	realSizes := strings.NewReplacer(`embeddings": 512`, `embeddings": 131072`, `"patch_size": 2`, `"patch_size": 16`,
		`"shortest_edge": 16`, `"shortest_edge": 65536`, `"longest_edge": 262144`, `"longest_edge": 16777216`)
	files, err := filepath.Glob(dir + "/*config.json")
	must(t, err)
	for _, file := range files {
		content, err := os.ReadFile(file)
		must(t, err)
		writeFile(t, file, realSizes.Replace(string(content)))
	}
	return dir
}

// standInRows have the layouts of the recipes' datasets, with a question in place of %s.
var standInRows = map[string]string{
	"alpaca":        `"instruction": "%s", "input": "", "output": "Ok"`,
	"chats":         `"messages": [{"role": "user", "content": "%s"}, {"role": "assistant", "content": "Ok"}]`,
	"swift pairs":   `"messages": [{"role": "user", "content": "%s"}, {"role": "assistant", "content": "Ok"}], "rejected_response": "No"`,
	"swift prompts": `"messages": [{"role": "user", "content": "%s"}], "solution": "1"`,
	"verl prompts":  `"prompt": [{"role": "user", "content": "%s"}], "data_source": "openai/gsm8k", "reward_model": {"ground_truth": "1"}`,
	"problems":      `"problem": "%s", "answer": "1"`,
	"sharegpt pairs": `"conversations": [{"from": "human", "value": "%s"}], ` +
		`"chosen": {"from": "gpt", "value": "Ok"}, "rejected": {"from": "gpt", "value": "No"}`,
	"message pairs": `"prompt": [{"role": "user", "content": "%s"}], ` +
		`"chosen": [{"role": "assistant", "content": "Ok"}], "rejected": [{"role": "assistant", "content": "No"}]`,
}

// writeRows returns the training files, each with enough rows for a rollout of 1,024 prompts.
func (p publicRecipe) writeRows(t *testing.T) (files []string) {
	layout := standInRows[p.Rows]
	if strings.HasSuffix(p.Model, "-VL") {
		writeFile(t, "0.png", string(hubmodel.PNG(32, 32, 0)))
		layout = `"images": ["0.png"], ` + strings.Replace(layout, "%s", "<image>%s", 1)
	}
	write := func(file string, rows int) {
		var b strings.Builder
		for i := range rows {
			fmt.Fprintf(&b, "{"+layout+"}\n", fmt.Sprint(file[:2], i))
		}
		writeFile(t, file, b.String())
	}
	write("validation.jsonl", 8)
	for i := range cmp.Or(p.Datasets, 1) {
		files = append(files, fmt.Sprintf("d%d.jsonl", i))
		write(files[i], 1100)
	}
	return files
}

var (
	commentLine  = regexp.MustCompile(`(?m)^\s*#.*\n`)
	trainerLine  = regexp.MustCompile(`swift (sft|rlhf)|verl\.trainer\.main|python trl/scripts`)
	commandEnd   = regexp.MustCompile(` (2>&1|\| |> |#).*`)
	assignment   = regexp.MustCompile(`^\s*(export )?(\w+)=(.*)`)
	variable     = regexp.MustCompile(`\$\{(\w+)(?::-([^}]*))?\}|\$(\w+|@)`)
	quotient     = regexp.MustCompile(`\$\(expr (\d+) / (\d+)\)`)
	quotedText   = regexp.MustCompile(`'[^']*'|"[^"]*"`)
	wordOfScript = regexp.MustCompile(`('[^']*'|"[^"]*"|[^\s'"\\])+`)
)

// extractCommand returns the first command of a trainer in a script, after the exported variables. It expands plain
// variables, and runs nothing.
func extractCommand(script string) (exported []string) {
	values := map[string]string{"HOME": "/home/user"}
	split := func(line string) (words []string) {
		line = variable.ReplaceAllStringFunc(commandEnd.ReplaceAllString(line, ""), func(text string) string {
			match := variable.FindStringSubmatch(text)
			return cmp.Or(values[match[1]+match[3]], match[2])
		})
		line = quotient.ReplaceAllStringFunc(line, func(text string) string {
			var a, b int
			_, _ = fmt.Sscanf(text, "$(expr %d / %d)", &a, &b) // the pattern has matched
			return strconv.Itoa(a / b)
		})
		for _, word := range wordOfScript.FindAllString(line, -1) {
			words = append(words, quotedText.ReplaceAllStringFunc(word, func(text string) string { return text[1 : len(text)-1] }))
		}
		return words
	}
	for line := range strings.Lines(strings.ReplaceAll(commentLine.ReplaceAllString(script, ""), "\\\n", " ")) {
		if trainerLine.MatchString(line) {
			return append(exported, split(line)...)
		}
		if match := assignment.FindStringSubmatch(line); match != nil {
			values[match[2]] = strings.Join(split(match[3]), " ")
			if match[1] != "" {
				exported = append(exported, match[2]+"="+values[match[2]])
			}
		}
	}
	return nil
}
