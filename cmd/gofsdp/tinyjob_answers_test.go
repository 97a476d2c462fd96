package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/testutil/pairwise"
)

// answerKind is a reply, with expected answers for which it is right and wrong.
type answerKind struct {
	reply        string
	right, wrong []any
	marker       string // that the user has to name
	aliases      bool
}

var answerKinds = map[string]answerKind{
	"fractions": {reply: `so \boxed{0.5}`, right: []any{"1/2", "0.5"}, wrong: []any{"5", "0.05"}, marker: "boxed"},
	"codes":     {reply: "so <answer>2134</answer>", right: []any{"2134"}, wrong: []any{"02134", "21340"}, marker: "tags"},
	"versions":  {reply: `so \boxed{3.1}`, right: []any{"3.1"}, wrong: []any{"3.10", "3.9", "3.12"}, marker: "boxed"},
	"products":  {reply: `so \boxed{1/2}`, right: []any{"0.5"}, wrong: []any{"2a", "3ab"}, marker: "boxed"},
	"reasons":   {reply: "the answer is Yes, cork floats", right: []any{"yes", "Yes"}, wrong: []any{"no"}, marker: "phrase"},
	"lines":     {reply: "fig\nplum", right: []any{"fig\nplum"}, wrong: []any{"fig", "plum"}},
	"rankings":  {reply: `["b", "a"]`, right: []any{[]string{"b", "a"}}, wrong: []any{[]string{"a", "b"}}},
	"aliases":   {reply: "fig", right: []any{[]string{"ficus", "fig"}}, wrong: []any{[]string{"plum", "prune"}}, aliases: true},
	"calls": {
		reply: `<tool_call>{"name": "f", "arguments": {"a": true}}</tool_call>`,
		right: []any{json.RawMessage(`[{"name": "f", "arguments": {"a": true}}]`)},
		wrong: []any{json.RawMessage(`[{"name": "f", "arguments": {"a": false}}]`), json.RawMessage(`[{"name": "f", "arguments": {"a": null}}]`)},
	},
}

var answerTable = pairwise.Table{
	drawn("answers", strings.Join(slices.Sorted(maps.Keys(answerKinds)), " ")),
	drawn("format", "jsonl csv"),
	drawn("layout", "messages prompts", valueWhen("prompts", func(j jobChoice) bool { return !j.is("answers", "calls") })),
}

// TestDrawnAnswersScoreAlike trains a model to give one reply. The run's task, eval, the reward answer and a GRPO stage must all
// score it right for exactly the answers that it gives.
func TestDrawnAnswersScoreAlike(t *testing.T) {
	runForms(t, answerTable, 1, func(t *testing.T, form jobChoice, bases *twinBases) {
		u, kind := newFormUser(t, form, bases), answerKinds[form["answers"]]
		answers := slices.Concat(kind.right, kind.wrong)
		rows := func(first, n int, answer func(int) any) (rows []formRow) {
			for i := range n {
				row := formRow{"prompt": fmt.Sprint("what is in lot ", first+7*i, " now"), "completion": answer(i)}
				if form.is("layout", "messages") {
					row["prompt"] = []formRow{{"role": "user", "content": row["prompt"]}}
				}
				if form.is("answers", "calls") {
					row["tools"] = []formRow{{"name": "f"}}
				}
				rows = append(rows, row)
			}
			return rows
		}
		expected := func(i int) any { return answers[i%len(answers)] }
		trained := u.save("trained", rows(100, 64, func(int) any { return kind.reply }))
		task, prompts := u.save("task", rows(201, len(answers), expected)), u.save("prompts", rows(302, 8, expected))
		keys := map[string]string{"train.task.answer_marker": kind.marker, "train.task.aliases": fmt.Sprint(kind.aliases), "scaling.threads": "1"}
		flags := []string{"--json", "--threads=1", "--max-new-tokens=60", "--answer-marker=" + kind.marker, fmt.Sprint("--aliases=", kind.aliases)}
		if kind.marker == "" {
			delete(keys, "train.task.answer_marker")
			flags = slices.Delete(flags, 3, 4)
		}
		u.write("first.yaml", fmt.Sprintf(`{model: %s, data: {path: [%s], holdout: 0, system: Answer.}, run: {name: first},
  train: {steps: 150, batch: 1, lr: 0.005, drift: false, task: {path: [%s], max_new_tokens: 60}}}`, u.model, trained, task))
		u.write("second.yaml", fmt.Sprintf(`{model: runs/first/model, data: {path: [%s], validation: [%s], system: Answer.}, run: {name: second},
  train: {objective: grpo, steps: 1, lr: 1e-7, drift: false, grpo: {rewards: [answer], num_generations: 2, max_completion_length: 60}}}`,
			prompts, task))
		u.mustRun(append([]string{"train", "first.yaml"}, setFlags(keys)...)...)
		for line := range strings.Lines(u.mustRun("generate", "runs/first/model", "--input", task, "--temperature=0", "--tokens=60")) {
			if reply := gjson.Get(line, "reply").Str; reply != kind.reply {
				t.Fatalf("the model has learned the reply %q", reply)
			}
		}
		u.mustRun(append([]string{"train", "second.yaml"}, setFlags(keys)...)...)
		eval := func(mode string) string {
			return u.mustRun(append([]string{"eval", "runs/first/model", task, mode}, flags...)...)
		}
		want := float64(len(kind.right)) / float64(len(answers))
		for consumer, got := range map[string]gjson.Result{
			"the run's task": gjson.Get(u.read("runs/first/run.json"), "task.score.accuracy"),
			"eval --task":    gjson.Get(eval("--task"), "score.accuracy"),
			"eval --reward":  gjson.Get(eval("--reward=answer"), "metrics.reward"),
			"GRPO":           gjson.Get(u.read("runs/second/run.json"), "grpo.before.metrics.reward"),
		} {
			if !got.Exists() || !isNear(got.Float(), want) {
				t.Errorf("%s gives %s, want %.3f", consumer, got.Raw, want)
			}
		}
	})
}

func isNear(a, b float64) bool { return max(a-b, b-a) < 1e-4 }

var rewardTable = pairwise.Table{
	drawn("layout", "prompt question messages"),
	drawn("format", "jsonl spreadsheet"),
	drawn("think tag", "true false"),
	drawn("place", "- upload"),
	drawn("ranks", "1 2"),
	drawn("sign", "1 -1"),
	drawn("skips", "False True"),
	drawn("bonus", "- pattern module"),
}

// drawnReward scores a reply by its length, its row's weight and a bonus from another file.
const drawnReward = `import pathlib

HERE = pathlib.Path(__file__).parent
%s


def score(completions, weight, limit, context, **columns):
    assert all(float(x) > 1e308 for x in limit), limit
    texts = [%s for c in completions]
    return [None if %s and w == 2 else %s * (len(text.encode()) + w + BONUS) for text, w in zip(texts, weight)]
`

// TestDrawnRewardsScoreAlike compares the held-out reward of a GRPO run and that of eval with the function's value for generate's replies.
func TestDrawnRewardsScoreAlike(t *testing.T) {
	runForms(t, rewardTable, 1, func(t *testing.T, form jobChoice, bases *twinBases) {
		const bonus, heldOut = 10, 6
		u := newFormUser(t, form, bases)
		rows := func(first, n int) (rows []formRow) {
			for i := range n {
				row, prompt := formRow{"weight": i % heldOut, "limit": "Infinity"}, fmt.Sprint("what is in lot ", first+i)
				row["context"] = fmt.Sprint("The keeper of lighthouse ", i, " rowed to the mainland every spring to buy oil.")
				if form.is("layout", "messages") {
					row["prompt"] = []formRow{{"role": "user", "content": prompt}}
				} else {
					row[form["layout"]] = prompt
				}
				rows = append(rows, row)
			}
			return rows
		}
		definition, files := fmt.Sprint("BONUS = ", bonus), ""
		u.write("code/constants.py", definition)
		u.write("code/words/a.txt", strings.Repeat("a", bonus))
		if form.is("bonus", "module") {
			definition = "from constants import BONUS"
		} else if form.is("bonus", "pattern") {
			definition, files = `BONUS = sum(len(f.read_text()) for f in HERE.glob("words/*.txt"))`, "code/words"
		}
		text := map[bool]string{true: `c[-1]["content"]`, false: "c"}[form.is("layout", "messages")]
		u.write("code/reward.py", fmt.Sprintf(drawnReward, definition, text, form["skips"], form["sign"]))
		valid := u.save("valid", rows(200, heldOut))
		u.write(valid, strings.ReplaceAll(u.read(valid), `"Infinity"`, "Infinity")) // as Python writes it
		u.write("run.yaml", fmt.Sprintf(`{model: %s, data: {path: [%s], validation: [%s]}, run: {name: job}, scaling: {threads: 1},
  train: {objective: grpo, steps: 1, drift: false,
    grpo: {rewards: ["code/reward.py:score"], reward_files: [%s], restore_think_tag: %s, num_generations: 2, max_completion_length: 12}}}`,
			u.model, u.save("rows", rows(100, 12)), valid, files, form["think tag"]))
		if form.is("place", "upload") {
			u.keepOnlyUploads()
		}
		u.mustRun("train", "run.yaml", "--ranks", form["ranks"])
		evaluated := u.mustRun("eval", u.model, valid, "--reward=code/reward.py:score", "--json", "--threads=1", "--max-new-tokens=12",
			"--set=train.grpo.restore_think_tag="+form["think tag"])

		var sum, scored float64
		replies := u.mustRun("generate", u.model, "--input", valid, "--temperature=0", "--tokens=12", "--set=data.allow=unused_data")
		u.mustRun("generate", "runs/job/model", "--input", valid, "--tokens=1") // which knows that the reward reads the context
		for weight, line := range slices.Collect(strings.Lines(replies)) {
			reply := map[string]string{"true": "<think>\n"}[form["think tag"]] + gjson.Get(line, "reply").Str
			if weight != 2 || form.is("skips", "False") {
				sum += gjson.Parse(form["sign"]).Float() * float64(len(reply)+weight+bonus)
				scored++
			}
		}
		for consumer, got := range map[string]gjson.Result{
			"GRPO": gjson.Get(u.read("runs/job/run.json"), "grpo.before.metrics.reward"), "eval": gjson.Get(evaluated, "metrics.reward"),
		} {
			if !isNear(got.Float(), sum/scored) {
				t.Errorf("%s gives %s, want %.4f for\n%s", consumer, got.Raw, sum/scored, replies)
			}
		}
	})
}
