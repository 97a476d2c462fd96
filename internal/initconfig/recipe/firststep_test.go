package recipe_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
)

// firstStep is a real trainer's first step, which has all rows, so that their order does not matter.
type firstStep struct {
	Command    string
	Loss, Norm float64
	Error      string `json:",omitempty"`
}

func firstStepRecipes(trainer string) (commands []string) {
	command := map[string]string{
		"llamafactory": "llamafactory-cli train --do_train --finetuning_type full --dataset uneven --model_name_or_path ",
		"swift": "swift sft --tuner_type full --torch_dtype float32 --bf16 false --fp16 false --check_model false " +
			"--dataset data/uneven/train.jsonl --model ",
		"trl": "trl sft --bf16 false --assistant_only_loss --dataset_name data/uneven --model_name_or_path ",
	}[trainer]
	models := map[string][]string{
		"llamafactory": {"Qwen2.5-tiny --template qwen3_nothink", "Qwen3-VL-tiny --template qwen3_vl_nothink"},
		"swift":        {"Qwen2.5-tiny --model_type qwen2 --template qwen2_5", "Qwen3-VL-tiny --model_type qwen3_vl"},
		"trl":          {"Qwen2.5-tiny", "Qwen3-VL-tiny"},
	}[trainer]
	for _, model := range models {
		commands = append(commands, fmt.Sprintf("%s%s --per_device_train_batch_size 1 --gradient_accumulation_steps %d --max_steps 2 "+
			"--logging_steps 1 --output_dir out --report_to none --use_cpu true --dataloader_num_workers 0", command, model, fixtureRows))
	}
	return commands
}

// writeUnevenRows writes many short replies and a few long ones.
func writeUnevenRows(t *testing.T) {
	writeRows(t, "data/uneven/train.jsonl", func(i int) object {
		reply := "No"
		if i%5 == 0 {
			reply = fmt.Sprint("It is ", i, strings.Repeat(", and then some", 4))
		}
		return object{"messages": []object{{"role": "user", "content": fmt.Sprint("Add ", i)}, {"role": "assistant", "content": reply}}}
	})
	writeFile(t, "data/dataset_info.json", strings.NewReplacer(`"chats"`, `"uneven"`, "chats/", "uneven/").Replace(datasetInfo))
}

func TestRealTrainersMatchFirstSteps(t *testing.T) {
	for _, trainer := range runningTrainers {
		t.Run(trainer, func(t *testing.T) {
			cmd := python(t, trainer, "record.py", trainer, "recipes.json", "results.json", "--first-step")
			path, err := filepath.Abs("testdata/" + trainer + "-steps.json")
			must(t, err)
			enterFixture(t)
			writeUnevenRows(t)
			commands := firstStepRecipes(trainer)
			writeFile(t, "recipes.json", toJSON([][]string{splitWords(commands[0]), splitWords(commands[1])}))
			run(t, cmd)
			steps := readFirstSteps(t, "results.json")
			for i := range steps {
				steps[i].Command = commands[i]
				if steps[i].Error != "" {
					t.Fatalf("%s\n%s", commands[i], steps[i].Error)
				}
			}
			if *rewrite {
				text, _ := json.MarshalIndent(steps, "", "  ")
				writeFile(t, path, string(text)+"\n")
			}
			for i, want := range readFirstSteps(t, path) {
				want.compare(t, steps[i])
			}
		})
	}
}

func readFirstSteps(t *testing.T, path string) (steps []firstStep) {
	content, err := os.ReadFile(path)
	must(t, err)
	must(t, json.Unmarshal(content, &steps))
	return steps
}

func (want firstStep) compare(t *testing.T, got firstStep) {
	t.Helper()
	t.Logf("loss %.5f and norm %.5f; recorded: %.5f and %.5f", got.Loss, got.Norm, want.Loss, want.Norm)
	if got.Command != want.Command || !(math.Abs(got.Loss/want.Loss-1) < 1e-3 && math.Abs(got.Norm/want.Norm-1) < 1e-3) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

var errFirstStep = errors.New("the first step is done")

// stepRecorder ends a run when it is full.
type stepRecorder []firstStep

// Step implements train.Reporter.
func (s *stepRecorder) Step(r record.StepReport) error {
	*s = append(*s, firstStep{Loss: r.Loss, Norm: r.Norm})
	if len(*s) < cap(*s) {
		return nil
	}
	return errFirstStep
}

// Evaluated implements train.Reporter.
func (*stepRecorder) Evaluated(int, train.Evaluation) error { return nil }

// trainFirstStep also returns the run's number of steps.
func trainFirstStep(t *testing.T, cfg imported) (_ firstStep, steps int) {
	t.Helper()
	got, steps := trainSteps(t, cfg, 1)
	return got[0], steps
}

// trainSteps is trainFirstStep for the first n steps.
func trainSteps(t *testing.T, cfg imported, n int) (_ []firstStep, steps int) {
	t.Helper()
	got := make(stepRecorder, 0, n)
	cfg.Train.Precision = "f32"
	dev, err := cpu.New(cpu.Options{Threads: 1})
	must(t, err)
	defer dev.Close()
	work := train.Work{Model: cfg.Model, Data: cfg.Data, Train: cfg.Train}
	r, err := train.Check(t.Context(), work, train.RankEnv{}, dev.Info(), t.Logf)
	must(t, err)
	defer r.Close()
	must(t, r.Start(train.RankEnv{}, dev))
	if _, err := r.Train(t.Context(), &got); !errors.Is(err, errFirstStep) {
		t.Fatal(err)
	}
	return got, r.Steps()
}

func TestImportsMatchRecordedFirstSteps(t *testing.T) {
	testtier.Long(t)
	records := map[string][]firstStep{}
	for _, trainer := range runningTrainers {
		records[trainer] = readFirstSteps(t, "testdata/"+trainer+"-steps.json")
	}
	enterFixture(t)
	writeUnevenRows(t)
	for _, trainer := range runningTrainers {
		for i, command := range firstStepRecipes(trainer) {
			t.Run(fmt.Sprint(trainer, i), func(t *testing.T) {
				cfg, err := importCommand(t, command, onGPUs(1))
				must(t, err)
				got, _ := trainFirstStep(t, cfg)
				got.Command = command
				records[trainer][i].compare(t, got)
			})
		}
	}
}
