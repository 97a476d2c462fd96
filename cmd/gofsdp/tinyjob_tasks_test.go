package main

import (
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/testutil/pairwise"
)

var taskTable = pairwise.Table{
	drawn("tasks", "stages sources"),
	drawn("columns", "same other"),
	drawn("wording", "template instruction system", valueWhen("instruction", func(j jobChoice) bool { return j.is("tasks", "stages") })),
	drawn("format", "jsonl csv"),
	drawn("last stage", "- dpo", with("tasks", "stages")),
}

// TestDrawnTasksKeepTheirPrompts trains two tasks, in stages or as sources. A test file of each must get its own task's prompt and answer.
func TestDrawnTasksKeepTheirPrompts(t *testing.T) {
	runForms(t, taskTable, 1, func(t *testing.T, form jobChoice, bases *twinBases) {
		u := newFormUser(t, form, bases)
		tasks := []string{"intent", "mood"}
		var datasets, tests []string
		for i, task := range tasks {
			column := map[string]string{"same": "label", "other": task}[form["columns"]]
			rows := func(first, n int) (rows []formRow) {
				for j := range n {
					rows = append(rows, formRow{"text": fmt.Sprint("lot ", 1000*i+first+j, " came late"), column: fmt.Sprint(task, j%2)})
				}
				return rows
			}
			wording, prompt := "", "{{ text }}"
			if form.is("wording", "template") {
				prompt = "Name the " + task + ": " + prompt
			} else {
				wording = fmt.Sprintf(", %s: Name the %s.", form["wording"], task)
			}
			datasets = append(datasets, fmt.Sprintf(`path: [%s], template: {prompt: %q, completion: "{{ %s }}", chat: true}%s`,
				u.save(task, rows(100, 12)), prompt, column, wording))
			tests = append(tests, u.save(task+"-test", rows(200, 4)))
		}
		if form.is("tasks", "sources") {
			datasets = []string{"sources: [{" + strings.Join(datasets, "}, {") + "}]"}
		}
		model := u.model
		train := func(name, data, objective string) {
			u.write("run.yaml", fmt.Sprintf("{model: %s, data: {holdout: 0, %s}, run: {name: %s}, train: {steps: 1, drift: false, %s}}",
				model, data, name, objective))
			u.mustRun("train", "run.yaml", "--set=scaling.threads=1")
			model = "runs/" + name + "/model"
		}
		for i, dataset := range datasets {
			train(tasks[i], dataset, "")
		}
		if form.has("last stage") {
			pairs := []formRow{{"prompt": "lot 7 is wet", "chosen": "mood0", "rejected": "mood1"}, {"prompt": "lot 8", "chosen": "a", "rejected": "b"}}
			train("pairs", "path: ["+u.save("pairs", pairs)+"]", "objective: dpo")
		}
		for i, task := range tasks {
			flags := []string{"--threads=1"}
			if form.is("tasks", "sources") && form.is("columns", "same") { // the commands ask for the prompt
				key, value := "data.system", "Name the "+task+"."
				if form.is("wording", "template") {
					key, value = "data.template.prompt", "Name the "+task+": {{ text }}"
				}
				if _, printed, err := u.output([]string{"eval", model, tests[i], "--task"}); err == nil || !strings.Contains(printed, "--set "+key) {
					t.Errorf("eval does not ask for %s:\n%s", key, printed)
				}
				flags = append(flags, "--set="+key+"="+value)
			} else if form.is("columns", "same") && i == 0 { // they print the flags
				_, printed, _ := u.output([]string{"eval", model, tests[i], "--task"})
				_, advice, _ := strings.Cut(printed, "for the earlier task, pass ")
				advice, _, _ = strings.Cut(advice, "\n")
				words, err := exec.Command("sh", "-c", `printf '%s\0' `+advice).Output()
				mustSucceed(t, err)
				flags = append(flags, strings.Split(strings.TrimSuffix(string(words), "\x00"), "\x00")...)
			}
			u.mustRun(append([]string{"eval", model, tests[i], "--task", "--max-new-tokens=1", "--replies=" + task + ".out"}, flags...)...)
			first, _, _ := strings.Cut(u.read(task+".out"), "\n")
			generated, _, _ := strings.Cut(u.mustRun(append([]string{"generate", model, "--input", tests[i], "--tokens=1"}, flags...)...), "\n")
			for _, row := range []string{first, generated} {
				if prompt := gjson.Get(row, "prompt").Str; strings.Count(prompt, "Name the") != 1 || !strings.Contains(prompt, "Name the "+task) {
					t.Errorf("a row of the task %s has the prompt %q", task, prompt)
				}
			}
			if expected := gjson.Get(first, "expected").Str; expected != task+"0" {
				t.Errorf("a row of the task %s expects %q", task, expected)
			}
		}
	})
}

var copyTable = pairwise.Table{
	drawn("rows", "augmented images templates"),
	drawn("format", "jsonl csv"),
	drawn("method", "full lora"),
	drawn("scored as", "task validation"),
}

// TestDrawnCopiesAreNotScored gives eval and a second stage 20 new rows, and 12 that resemble the first stage's.
// Those are copies, unless all rows fill a few templates.
func TestDrawnCopiesAreNotScored(t *testing.T) {
	runForms(t, copyTable, 1, func(t *testing.T, drawn jobChoice, bases *twinBases) {
		form := jobChoice{"layout": "clean", "copies": "augmented"}
		if drawn.is("rows", "images") {
			form = jobChoice{"layout": "clean", "images": "column", "image files": "copied"}
		}
		maps.Copy(form, drawn)
		u := newFormUser(t, form, bases)
		var originals, copies []formRow
		for pair := range slices.Chunk(u.rows(0, 100), 2) {
			originals, copies = append(originals, pair[0]), append(copies, pair[1])
		}
		isCopied := !form.is("rows", "templates")
		if !isCopied {
			filled := func(n, item int) formRow {
				return u.row(n%5, fmt.Sprintf("a%d b%[1]d c%[1]d d%[1]d about item %d", n%5, item))
			}
			for n := range originals {
				originals[n], copies[n] = filled(n, n/5), filled(n, (n/5+12)%20+n/80*20)
			}
		}
		test := u.save("scored", slices.Concat(copies[:12], copies[80:]))
		u.write("first.yaml", fmt.Sprintf(`{model: %s, data: {path: [%s], holdout: 0}, run: {name: first},
  train: {steps: 1, drift: false, lora: {rank: %d}}}`, u.model, u.save("first", originals[:60]), map[string]int{"lora": 4}[form["method"]]))
		u.write("second.yaml", fmt.Sprintf(`{model: runs/first/model, data: {path: [%s], holdout: 0}, run: {name: second},
  train: {steps: 1, drift: false}}`, u.save("second", originals[76:80])))
		u.mustRun("train", "first.yaml")
		stage := []string{"train", "second.yaml", "--set=data.validation=" + test}
		if form.is("scored as", "task") {
			stage = []string{"train", "second.yaml", "--set=train.task.path=" + test, "--set=train.task.max_new_tokens=2"}
		}
		for _, command := range [][]string{stage, {"eval", "runs/first/model", test, "--task", "--max-new-tokens=2"}} {
			printed := u.mustPrint(command...)
			if strings.Contains(printed, "not scoring") != isCopied || isCopied && !strings.Contains(printed, "not scoring 12 of 32") {
				t.Errorf("%s scores other rows:\n%s", command[0], printed)
			}
		}
	})
}
