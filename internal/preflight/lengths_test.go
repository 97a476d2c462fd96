package preflight

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

func TestAutoRanksExactBatchesByLengths(t *testing.T) {
	testtier.Long(t)
	checkCopiedLength(t, "qwen2.5-3b", `{"prompt": "%d", "completion": "%s%[2]s"}`, "batch: 32, max_examples_per_step: 32")
}

func TestAutoRanksPairsByLengths(t *testing.T) {
	testtier.Full(t)
	checkCopiedLength(t, "qwen3-8b", `{"prompt": "%d", "chosen": "a%s", "rejected": "b%[2]s"}`,
		"objective: dpo, lora: {rank: 64}, batch: 16, max_examples_per_step: 16")
}

// checkCopiedLength plans rows of about 250 tokens with a recipe's length of 4,096, and follows the advice.
func checkCopiedLength(t *testing.T, shapeName, row, training string) {
	dir := t.TempDir()
	var rows strings.Builder
	for i := range 256 {
		fmt.Fprintf(&rows, row+"\n", i, strings.Repeat("q", 90+i%70))
	}
	path := filepath.Join(dir, "rows.jsonl")
	shape, _ := model.Builtin(shapeName)
	stopOn(t, hubmodel.Write(dir, 2))
	stopOn(t, os.WriteFile(filepath.Join(dir, "config.json"), shape.JSON(), 0o666))
	stopOn(t, os.WriteFile(path, []byte(rows.String()), 0o666))
	plan := func(length string) *Report {
		// min_nodes spares the comparison with one node.
		return planOnEightGPUs(t, fmt.Appendf(nil, `{model: %q, data: {path: [%q], cache_dir: %q, sequence_length: %s, share_prefixes: true},
 train: {%s, precision: bf16}, scaling: {min_nodes: 2, sharding: {strategy: auto, reduce_dtype: bf16}}}`, dir, path, t.TempDir(), length, training))
	}
	copied := plan("4096")
	step := copied.chosen.Prediction.Step
	for _, other := range copied.predictions {
		if *other.Fits && step > 1.1*other.Step {
			t.Errorf("auto chose %.2f s per step, but %s takes %.2f", step, other.Strategy, other.Step)
		}
	}
	advice := regexp.MustCompile(`--set data.sequence_length=(\d+) .* be ([\d.]+) times`).FindStringSubmatch(copied.LengthWarning())
	if advice == nil {
		t.Fatal("no shorter length is advised")
	}
	promised, err := strconv.ParseFloat(advice[2], 64)
	stopOn(t, err)
	shorter := plan(advice[1])
	t.Logf("%.2f s per step, and %.2f at the advised length of %s", step, shorter.chosen.Prediction.Step, advice[1])
	gain := step / shorter.chosen.Prediction.Step
	if math.Abs(gain/promised-1) > 0.05 || shorter.size != copied.size || shorter.LengthWarning() != "" {
		t.Errorf("the advice gains %.2f instead of %.2f, with %+v instead of %+v", gain, promised, shorter.size, copied.size)
	}
	if before, after := copied.problem.Volume().LongestExample, shorter.problem.Volume().LongestExample; after != before {
		t.Errorf("the advised length cuts the longest example of %d tokens", before)
	}
}
