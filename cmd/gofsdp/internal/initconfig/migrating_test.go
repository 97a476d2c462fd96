package initconfig

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestMigrationGuideHasDefaultsOfInit(t *testing.T) {
	testtier.Long(t)
	guide, err := os.ReadFile("../../../../docs/migrating.md")
	must(t, err)
	tables := regexp.MustCompile("(?m)^\\| (.*) \\| `init` .*\n((?:\\|.*\n)+)").FindAllStringSubmatch(string(guide), -1)
	keyAndValue := regexp.MustCompile("(?m)^\\| `(.*?)`.*?\\| (.*?) \\|")
	enterTempDir(t)
	must(t, hubmodel.WriteForGPU("model", "qwen3"))
	writeFile(t, "model/chat_template.jinja", chatML)
	const pair = `{"prompt": "Lot %d?", "chosen": "Yes.", "rejected": "No."}`
	for name, job := range map[string]struct{ row, set string }{
		"Supervised": {`{"prompt": "Lot %d?", "completion": "It is lot %[1]d."}`, "train.examples_per_step=8"},
		"DPO":        {pair, "train.batch=8"},
		"SimPO":      {pair, "train.dpo.loss_type=simpo"},
		"GRPO":       {sumRow, "train.grpo.rewards=answer train.grpo.prompts_per_step=8"},
	} {
		cfg, _, err := initGRPO(t, repeatRow(job.row, 100), Options{LoRA: true, Set: strings.Fields(job.set + " train.steps=400")})
		must(t, err)
		var rows [][]string
		for _, table := range tables {
			if strings.Contains(table[1], name) {
				rows = append(rows, keyAndValue.FindAllStringSubmatch(table[2], -1)...)
			}
		}
		if rows == nil {
			t.Errorf("the guide has no defaults for %s", name)
		}
		for _, row := range rows {
			if got := describeDefault(cfg, row[1]); got != row[2] {
				t.Errorf("%s: init sets %s to %s, and the guide says %s", name, row[1], got, row[2])
			}
		}
	}
}

// describeDefault returns a key's value in the guide's words.
func describeDefault(cfg config.Config, key string) string {
	switch s := cfg.Train; {
	case key == "train.warmup" && s.Warmup == 0 && s.ExamplesPerStep > 0: // the run derives it
		return fmt.Sprint(100*stepsize.Warmup(s.Steps)/s.Steps, "%")
	case key == "train.warmup":
		return fmt.Sprint(100*s.Warmup/s.Steps, "%")
	case key == "train.lora.alpha" && s.LoRA.Alpha == 2*float64(s.LoRA.Rank):
		return "2 × rank"
	case key == "train.lora.targets" && fmt.Sprint(s.LoRA.Targets) == "[all-linear]":
		return "All linear layers"
	case key == "train.grpo.epsilon_high" && s.GRPO.EpsilonHigh == 0:
		return "As `epsilon`"
	}
	var value any = cfg.Tree()
	for name := range strings.SplitSeq(key, ".") {
		value = value.(map[string]any)[name]
	}
	return fmt.Sprint(value)
}
