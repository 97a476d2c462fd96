package main

import (
	"bytes"
	"compress/gzip"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/testutil/pairwise"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// formTable says in which forms the same examples are saved.
var formTable = pairwise.Table{
	drawn("kind", "completions dpo grpo"),
	drawn("made by", "init file"),
	drawn("layout", "prompts messages sharegpt alpaca", func(j jobChoice, value string) bool {
		return !j.grpo() || value == "prompts" || value == "messages"
	}),
	drawn("format", "jsonl json csv spreadsheet gzip"),
	drawn("path", "file notes markers partitions splits"),
	drawn("answers", "words numbers"),
	drawn("column", "- id system context", valueWhen("context", func(j jobChoice) bool { return j.is("layout", "prompts") })),
	drawn("copies", "- case instruction", valueWhen("instruction", func(j jobChoice) bool { return !j.is("column", "context") })),
	drawn("images", "- column turn html parts", with("layout", "messages"), with("path", "file"), with("copies", "")),
}

// TestDrawnFormsTrainAsCleanRows saves examples as people keep them, and as one JSONL file of chats. Both must give the same
// run, and the same prompts and losses in generate and eval. With FULL=1, the forms have every allowed pair of values.
func TestDrawnFormsTrainAsCleanRows(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const samples, gateForms = 20_000, 3
	forms := formTable.Cover(testtier.Seed(t), samples)
	if !testtier.IsFull() {
		forms = forms[:gateForms]
	}
	bases := newTwinBases(t)
	for n, choice := range forms {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			t.Log(choice)
			use := func(form jobChoice) formResult {
				job := jobChoice{"family": "qwen2", "tables": "tied", "vocabulary": "spare", "start": "local", "kind": "chats"}
				if form.images() {
					job["family"] = "qwen3_vl"
				}
				return formUser{newTinyJob(t, job, bases), form}.use()
			}
			clean := maps.Clone(jobChoice(choice))
			maps.Copy(clean, jobChoice{"layout": "clean", "format": "jsonl", "path": "file"})
			if diff := cmp.Diff(use(clean), use(jobChoice(choice))); diff != "" {
				t.Errorf("the results differ (-clean +drawn):\n%s", diff)
			}
		})
	}
}

// formUser has examples in one form.
type formUser struct {
	*tinyJob
	form jobChoice
}

// formResult is what does not depend on the form.
type formResult struct {
	Trained            int64
	Losses             []float64
	HeldOut, Generated []string // prompts with their answers
	Evaluated          float64
}

type formRow = map[string]any

func (u formUser) use() (result formResult) {
	const trainedRows, newRows = 24, 3
	path := u.saveDataset(u.rows(0, trainedRows))
	fresh := u.save("new", u.rows(trainedRows, trainedRows+newRows))
	u.configure(path)
	keys := map[string]string{
		"run.name": "job", "scaling.threads": "1", "data.holdout": "0.4", "train.steps": "2", "train.lr": "1e-5", "train.export": "f32",
		"train.export_best": "false", "train.sample.held_out": "100", "train.sample.tokens": "1", "train.task.held_out": "false",
	}
	if u.form.grpo() {
		keys["train.grpo.max_completion_length"], keys["train.grpo.num_generations"] = "3", "2"
	}
	u.t.Log(u.mustPrint(append([]string{"train", "run.yaml"}, setFlags(keys)...)...))
	_, run := u.loadRun("job")
	result.Trained = int64(run.Data.Rows.Trained)
	result.Losses, _ = progressOf(u.t, u.dir+"/runs/job")
	copies := map[string]int{}
	for _, s := range run.HeldOutSamples {
		result.HeldOut = append(result.HeldOut, s.Prompt+s.Expected)
		copies[rowNumber.FindString(s.Prompt)]++
	}
	if u.form.has("copies") && slices.Contains(slices.Collect(maps.Values(copies)), 1) {
		u.t.Errorf("a row is scored although its copy is trained: %q", result.HeldOut)
	}
	for line := range strings.Lines(u.mustRun("generate", "runs/job/model", "--input", fresh, "--temperature=0", "--tokens=2", "--threads=1")) {
		result.Generated = append(result.Generated, gjson.Get(line, "prompt").Str+gjson.Get(line, "reply").Str)
	}
	if !u.form.grpo() {
		result.Evaluated = gjson.Get(u.mustRun("eval", "runs/job/model", fresh, "--json", "--threads=1"), "bits_per_byte").Float()
	}
	return result
}

// configure writes run.yaml. A column that only init's flags can add to the prompts must first stop the job.
func (u formUser) configure(path string) {
	args := []string{"init", "run.yaml", "--force", "--model", u.model, "--data", path}
	objective := map[string]string{"completions": "", "dpo": "objective: dpo", "grpo": "objective: grpo, grpo: {rewards: [answer]}"}
	if u.form.grpo() {
		args = append(args, "--reward=answer")
	}
	u.write("run.yaml", fmt.Sprintf("{model: %s, data: {path: [%q]}, train: {%s}}", u.model, path, objective[u.form["kind"]]))
	check := []string{"plan", "run.yaml"}
	if u.form.is("made by", "init") {
		check = args
	}
	_, printed, err := u.output(check)
	column := u.form["column"]
	if err == nil {
		return
	} else if !u.form.is("layout", "prompts") || !u.form.is("column", "system", "context") || !strings.Contains(printed, `"`+column+`"`) {
		u.t.Fatalf("gofsdp %q: %v\n%s", check, err, printed)
	}
	args = append(args, "--prompt-column", column, "--prompt-column", "prompt")
	if u.form.dpo() {
		args = append(args, "--answer-column=chosen", "--rejected-column=rejected")
	}
	u.mustRun(args...)
}

// rows returns the examples from first to end, each followed by its copy if the form has those.
func (u formUser) rows(first, end int) (rows []formRow) {
	for n := first; n < end; n++ {
		question := fmt.Sprintf("how many has lot %d of %d", 100+n, 7*n)
		questions := map[string][]string{
			"":            {question},
			"case":        {question, "H" + question[1:] + "?"},
			"instruction": {"Be brief: " + question, "Think it over: " + question},
		}
		for _, prompt := range questions[u.form["copies"]] {
			rows = append(rows, u.row(n, prompt))
		}
	}
	return rows
}

func (u formUser) row(n int, prompt string) formRow {
	var answer any = n % 5
	if u.form.is("answers", "words") {
		answer = fmt.Sprintf("It has %d, \"or so\".", n%5)
	}
	row := formRow{}
	var messages []formRow
	isClean := u.form.is("layout", "clean")
	switch extra := fmt.Sprintf("Ann sold %c to Bob on day %c, in the rain, and went home.", 'a'+n, 'z'-n%26); {
	case u.form.is("column", "id") && !isClean:
		row["id"] = fmt.Sprint("row-", n)
	case u.form.is("column", "system") && isClean:
		messages = append(messages, formRow{"role": "system", "content": "You count lots."})
	case u.form.is("column", "system"):
		row["system"] = "You count lots."
	case u.form.is("column", "context") && isClean:
		prompt = extra + "\n\n" + prompt
	case u.form.is("column", "context"):
		row["context"] = extra
	}
	messages = append(messages, u.question(n, prompt, row))
	turns := []formRow{{"from": "human", "value": prompt}}
	answerColumn := "completion"
	switch {
	case u.form.dpo():
		row["rejected"], answerColumn, answer = "No idea.", "chosen", fmt.Sprint(answer)
	case u.form.grpo():
		answerColumn = "answer"
	case u.form.is("layout", "alpaca"):
		answerColumn = "output"
	case !u.form.is("layout", "prompts"):
		answerColumn = ""
		messages = append(messages, formRow{"role": "assistant", "content": fmt.Sprint(answer)})
		turns = append(turns, formRow{"from": "gpt", "value": fmt.Sprint(answer)})
	}
	if answerColumn != "" {
		row[answerColumn] = answer
	}
	switch u.form["layout"] {
	case "prompts":
		row["prompt"] = prompt
	case "alpaca":
		row["instruction"], row["input"] = prompt, ""
	case "sharegpt":
		row["conversations"] = turns
	default:
		row["messages"] = messages
	}
	return row
}

// question returns the user's message. It adds a column of images to row, if the form has one.
func (u formUser) question(n int, prompt string, row formRow) formRow {
	message := formRow{"role": "user", "content": prompt}
	if !u.form.images() {
		return message
	}
	switch image := u.image(n); {
	case u.form.is("layout", "clean"), u.form.is("images", "column"):
		row["images"], message["content"] = []string{image}, "<image>"+prompt
	case u.form.is("images", "turn"):
		message["images"] = []string{image}
	case u.form.is("images", "html"):
		message["content"] = fmt.Sprintf("<img src=%q>%s", image, prompt)
	default:
		message["content"] = []formRow{{"type": "image", "image": image}, {"type": "text", "text": prompt}}
	}
	return message
}

// saveDataset returns the path from which exactly these rows must be trained, in their order.
func (u formUser) saveDataset(rows []formRow) string {
	first, second := rows[:len(rows)/2], rows[len(rows)/2:]
	switch u.form["path"] {
	case "notes":
		u.save("set/lots", rows)
		u.write("set/README.md", strings.Repeat("These are lots.\n\n", 50))
		u.write("set/make.py", strings.Repeat("print('lot')\n", 50))
	case "markers":
		u.save("set/part-0", first)
		u.save("set/part-1", second)
		u.write("set/_SUCCESS", "")
		return "set/*"
	case "partitions":
		u.save("set/year=2025/part", first)
		u.save("set/year=2026/part", second)
	case "splits":
		u.save("set/train", rows)
		u.save("set/test", u.rows(40, 44))
	default:
		return u.save("lots", rows)
	}
	return "set"
}

// save writes a file in the form's format, and returns its name.
func (u formUser) save(stem string, rows []formRow) string {
	var content bytes.Buffer
	name := stem + ".jsonl"
	switch u.form["format"] {
	case "json":
		name = stem + ".json"
		indented, err := json.MarshalIndent(rows, "", "  ")
		mustSucceed(u.t, err)
		content.Write(indented)
	case "csv", "spreadsheet":
		name = stem + ".csv"
		u.writeCSV(&content, rows)
	case "gzip":
		name += ".gz"
		packed := gzip.NewWriter(&content)
		_, err := packed.Write(u.jsonLines(rows))
		mustSucceed(u.t, err)
		mustSucceed(u.t, packed.Close())
	default:
		content.Write(u.jsonLines(rows))
	}
	u.write(name, content.String())
	return name
}

func (u formUser) jsonLines(rows []formRow) []byte {
	var lines bytes.Buffer
	for _, row := range rows {
		mustSucceed(u.t, json.NewEncoder(&lines).Encode(row))
	}
	return lines.Bytes()
}

// writeCSV writes lists and numbers as JSON. A spreadsheet's file has a byte order mark, semicolons and CRLF.
func (u formUser) writeCSV(content *bytes.Buffer, rows []formRow) {
	w := csv.NewWriter(content)
	if u.form.is("format", "spreadsheet") {
		content.WriteString("\uFEFF")
		w.Comma, w.UseCRLF = ';', true
	}
	lines := [][]string{slices.Sorted(maps.Keys(rows[0]))}
	for _, row := range rows {
		var cells []string
		for _, column := range lines[0] {
			cell, err := json.Marshal(row[column])
			mustSucceed(u.t, err)
			cells = append(cells, gjson.ParseBytes(cell).String())
		}
		lines = append(lines, cells)
	}
	mustSucceed(u.t, w.WriteAll(lines))
}
