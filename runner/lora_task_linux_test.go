package runner

import (
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// The adapter takes part in generation and in scoring choices, also with a sharded and
// quantized base, shared prefixes and recomputation.
func TestLoRALearnsTask(t *testing.T) {
	testtier.Long(t)
	_, lora := loraConfigs(t)
	dir := t.TempDir()
	rows := `{"prompt": "the old cats.", "completion": " a"}` + "\n" + `{"prompt": "the old dogs?", "completion": " b"}` + "\n"
	examples, choices := filepath.Join(dir, "examples.jsonl"), filepath.Join(dir, "choices.jsonl")
	writeFile(t, examples, strings.Repeat(rows, 8))
	writeFile(t, choices, strings.Repeat(strings.ReplaceAll(rows, "}", `, "choices": ["a", "b"]}`), 8))
	for metric, settings := range map[string][]string{
		"exact_match":     {"train.task.path=" + examples, "data.share_prefixes=true", "train.recompute=block", "train.lora.base=nf4", "scaling.num_workers=2", "scaling.sharding.strategy=full_shard"},
		"multiple_choice": {"train.task.path=" + choices},
	} {
		common := append(settings, "data.path="+examples, "data.holdout=0", "data.sequence_length=32", "train.batch=2", "train.lora.rank=8",
			"data.allow=leaked_rows")
		tuned := mustTrain(t, lora(append(common, "train.steps=80")...))
		task := tuned.Record.Task
		if task.Metric != metric || task.Before.Correct > task.Examples/2 || task.Score.Correct != task.Examples {
			t.Errorf("%s: %+v before training, and %+v", metric, task.Before, task)
		}
		continued := mustTrain(t, lora(append(common, "train.steps=1", "model="+filepath.Join(tuned.Dir, "adapter"))...))
		if before := continued.Record.Task.Before; !reflect.DeepEqual(*before, task.Score) {
			t.Errorf("%s: the continued adapter starts with %+v, want %+v", metric, before, task.Score)
		}
	}
}
