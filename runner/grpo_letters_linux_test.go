package runner

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestRunStopsIfARewardGetsAnIndexForALetter(t *testing.T) {
	testtier.Long(t)
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	dir, rows := t.TempDir(), ""
	for i := range 12 {
		rows += fmt.Sprintf(`{"question": "q%d", "choices": ["x", "y"], "answer": 1, "key": "B"}`+"\n", i)
	}
	writeFile(t, filepath.Join(dir, "rows.jsonl"), rows)
	for name, code := range map[string]string{
		"verl":   "def f(solution_str, ground_truth, data_source, extra_info): return float(solution_str == ground_truth)",
		"trl":    `def f(completions, answer, key, **_): return [float(c[0]["content"] == a) for c, a in zip(completions, answer)]`,
		"length": "def f(completion_ids, **_): return [len(ids) for ids in completion_ids]",
	} {
		writeFile(t, filepath.Join(dir, name+".py"), code)
	}
	configure := grpoConfigs(t, "data.path="+filepath.Join(dir, "rows.jsonl"), "train.steps=1", "data.sequence_length=64",
		"data.template.chat=true", "data.template.prompt={{ question }} {{ choices | lettered }}",
		"data.template.completion={{ answer | letter(choices, 0) }}")
	use := func(name string) string { return "train.grpo.rewards=" + filepath.Join(dir, name+".py:f") }
	for _, name := range []string{"verl", "trl"} {
		_, _, err := trainWithOutput(t, configure(use(name)))
		wantError(t, err, exit.Usage, `the expected reply is "B", but the Python code gets 1 from "answer"`)
	}
	mustTrain(t, configure(use("length")))
	mustTrain(t, configure(use("verl"), "data.allow=template_mismatch"))
	mustTrain(t, configure(use("trl"), "data.template.completion={{ answer }}"))
	mustTrain(t, configure(use("trl"), "data.template.completion=<a>{{ key | letter(choices, 'label') }}</a>"))
}
