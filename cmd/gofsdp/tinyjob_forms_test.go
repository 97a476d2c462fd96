package main

import (
	"bytes"
	"compress/gzip"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"image/jpeg"
	"image/png"
	"io/fs"
	"maps"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/pairwise"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// formTable says in which forms the same examples are saved.
var formTable = pairwise.Table{
	drawn("kind", "completions dpo grpo"),
	drawn("made by", "init file"),
	drawn("layout", "prompts messages sharegpt alpaca queries", func(j jobChoice, value string) bool {
		return !j.grpo() || value == "prompts" || value == "messages"
	}, valueWhen("queries", func(j jobChoice) bool { return j.dpo() && j.byInit() })),
	drawn("format", "jsonl json csv spreadsheet gzip"),
	drawn("path", "file notes markers partitions splits"),
	drawn("answers", "words numbers empty", valueWhen("empty", func(j jobChoice) bool { return j.is("kind", "completions") })),
	drawn("place", "- upload s3 s3a"),
	drawn("column", "- id blank system context options", func(j jobChoice, value string) bool {
		return value != "context" && value != "options" || j.is("layout", "prompts")
	}, valueWhen("system", func(j jobChoice) bool { return !j.is("layout", "queries") })),
	drawn("copies", "- case instruction json augmented", func(j jobChoice, value string) bool {
		return value == "" || value == "case" || !j.is("column", "context", "options")
	}),
	drawn("earlier turns", "- call system", with("layout", "messages", "sharegpt"), with("copies", "")),
	drawn("images", "- column singular columns turn html parts frames ids urls",
		with("layout", "messages"), with("path", "file"), with("copies", ""),
		with("earlier turns", ""), valueWhen("columns", jobChoice.byInit), valueWhen("urls", jobChoice.onS3),
		valueWhen("html", isLocal), valueWhen("ids", isLocal)),
	drawn("image files", "- copied percent", with("images", "column", "columns", "turn", "html", "parts"),
		valueWhen("percent", func(j jobChoice) bool { return !j.grpo() })),
}

func (j jobChoice) onS3() bool { return j.is("place", "s3", "s3a") }

func isLocal(j jobChoice) bool { return !j.onS3() }

// TestDrawnFormsTrainAsCleanRows saves examples as people keep them, and as one JSONL file of chats. Both must give the same
// run, and the same prompts and losses in generate and eval. With FULL=1, the forms have every allowed pair of values.
func TestDrawnFormsTrainAsCleanRows(t *testing.T) {
	runForms(t, formTable, 3, func(t *testing.T, form jobChoice, bases *twinBases) {
		clean := maps.Clone(form)
		maps.Copy(clean, jobChoice{"layout": "clean", "format": "jsonl", "path": "file", "place": ""})
		if diff := cmp.Diff(newFormUser(t, clean, bases).use(), newFormUser(t, form, bases).use()); diff != "" {
			t.Errorf("the results differ (-clean +drawn):\n%s", diff)
		}
	})
}

// runForms checks the first forms of a table, or with FULL=1 as many as have every allowed pair of values.
func runForms(t *testing.T, table pairwise.Table, inGate int, check func(*testing.T, jobChoice, *twinBases)) {
	testtier.Long(t)
	t.Parallel()
	const samples = 20_000
	forms := table.Cover(testtier.Seed(t), samples)
	if !testtier.IsFull() {
		forms = forms[:inGate]
	}
	bases := newTwinBases(t)
	for n, form := range forms {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			t.Log(form)
			check(t, jobChoice(form), bases)
		})
	}
}

func newFormUser(t *testing.T, form jobChoice, bases *twinBases) formUser {
	family := "qwen2"
	if form.images() {
		family = "qwen3_vl"
	}
	return formUser{tinyJob: newTinyJob(t, formJob(family), bases), form: form}
}

func formJob(family string) jobChoice {
	return jobChoice{"family": family, "tables": "tied", "vocabulary": "spare", "start": "local", "kind": "chats"}
}

// formUser has examples in one form.
type formUser struct {
	*tinyJob
	form       jobChoice
	isTestFile bool // the rows are for generate and eval
}

// formResult is what does not depend on the form.
type formResult struct {
	Trained            int64
	Losses             []float64
	HeldOut, Generated []string // prompts with their answers
	Evaluated          float64
	HeldOutLoss        float64 // after the data's folder has gained a file
}

type formRow = map[string]any

func (u formUser) use() (result formResult) {
	const newRows = 3
	trainedRows := 24
	hasNearCopies := u.form.is("copies", "augmented") || u.form.is("image files", "copied")
	if hasNearCopies { // the search needs 50 trained rows
		trainedRows = 56
	}
	path := u.saveDataset(u.rows(0, trainedRows))
	if u.form.onS3() {
		path = strings.Replace(u.serveAsBucket(), "s3", u.form["place"], 1) + path
	}
	u.configure(path)
	if u.form.is("place", "upload") {
		u.keepOnlyUploads()
	}
	u.isTestFile = true
	fresh := u.save("new", u.rows(trainedRows, trainedRows+newRows))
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
	if (u.form.has("copies") || hasNearCopies) && slices.Contains(slices.Collect(maps.Values(copies)), 1) {
		u.t.Errorf("a row is scored although its copy is trained: %q", result.HeldOut)
	}
	for line := range strings.Lines(u.mustRun("generate", "runs/job/model", "--input", fresh, "--temperature=0", "--tokens=2", "--threads=1")) {
		result.Generated = append(result.Generated, gjson.Get(line, "prompt").Str+gjson.Get(line, "reply").Str)
	}
	if !u.form.grpo() {
		result.Evaluated = gjson.Get(u.mustRun("eval", "runs/job/model", fresh, "--json", "--threads=1"), "bits_per_byte").Float()
	}
	if !u.form.grpo() && len(result.HeldOut) > 0 {
		u.save("set/added", u.rows(80, 90))
		result.HeldOutLoss = gjson.Get(u.mustRun("eval", "runs/job", "--held-out", "--json", "--threads=1"), "bits_per_byte").Float()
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
	var images []string
	empty := map[bool]string{true: "train", false: "skip"}[u.form.is("answers", "empty")]
	args = append(args, "--set=data.empty_answers="+empty)
	set := func(key, value string) {
		args, images = append(args, "--set=data.images."+key+"="+value), append(images, key+": "+value)
	}
	if u.form.is("image files", "percent") && !u.form.is("layout", "clean") {
		set("coordinates", "percent")
	}
	if u.form.images() && u.form.onS3() {
		set("root", "s3://bucket/")
		if u.form.is("images", "urls") {
			set("strip_prefix", "s3://bucket/")
		}
	} else if u.form.is("images", "singular") {
		set("column", "images")
	}
	u.write("run.yaml", fmt.Sprintf("{model: %s, data: {path: [%q], empty_answers: %s, images: {%s}}, train: {%s}}",
		u.model, path, empty, strings.Join(images, ", "), objective[u.form["kind"]]))
	check := []string{"plan", "run.yaml"}
	if u.form.is("made by", "init") {
		check = args
	}
	_, printed, err := u.output(check)
	column := u.form["column"]
	if err == nil {
		return
	} else if !u.form.is("layout", "prompts") || !u.form.is("column", "system", "context", "options") || !strings.Contains(printed, `"`+column+`"`) {
		u.t.Fatalf("gofsdp %q: %v\n%s", check, err, printed)
	}
	parts := []string{"--prompt-column=" + column, "--prompt-column=prompt"}
	if column == "options" {
		slices.Reverse(parts)
	}
	args = append(args, parts...)
	if u.form.dpo() {
		args = append(args, "--answer-column=chosen", "--rejected-column=rejected")
	}
	u.mustRun(args...)
}

// serveAsBucket returns the URI under which a stand-in for S3 has the user's directory.
func (r *tinyJob) serveAsBucket() string {
	buckets := r.t.TempDir()
	mustSucceed(r.t, os.Symlink(r.dir, buckets+"/bucket"))
	server := httptest.NewServer(s3test.Dir(buckets))
	r.t.Cleanup(server.Close)
	for name, value := range s3test.Environment(server.URL) {
		r.env = append(r.env, name+"="+value)
	}
	return "s3://bucket/"
}

// keepOnlyUploads removes the files that a cluster would not get for run.yaml.
func (r *tinyJob) keepOnlyUploads() {
	listing := r.mustRun("deploy", "package", "run.yaml", "--dry-run") + "  run.yaml\n"
	mustSucceed(r.t, fs.WalkDir(os.DirFS(r.dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.Contains(listing, "  "+name+"\n") {
			return err
		}
		return os.Remove(filepath.Join(r.dir, name))
	}))
}

// rows returns the examples from first to end, each followed by its copy if the form has those.
func (u formUser) rows(first, end int) (rows []formRow) {
	for n := first; n < end; n++ {
		question := fmt.Sprintf("how many has lot %d of %d", 100+n, 7*n)
		owners := fmt.Sprintf(" for a%d b%[1]d c%[1]d", n)
		questions := map[string][]string{
			"":            {question},
			"case":        {question, "H" + question[1:] + "?"},
			"instruction": {"Be brief: " + question, "Think it over: " + question},
			"json":        {question + ` "é" lots`, `{"text": "` + question + ` \"\u00e9\" lots"}`},
			"augmented":   {question + owners, strings.Replace(question, "many has", "has much", 1) + owners},
		}
		for _, prompt := range questions[u.form["copies"]] {
			rows = append(rows, u.row(n, prompt))
		}
		if u.form.is("image files", "copied") {
			rows = append(rows, u.row(copiedImages+n, question))
		}
	}
	return rows
}

// copiedImages is added to a row's number for the same image in another file. It keeps the row's answer.
const copiedImages = 26 * 5 * 3

func (u formUser) imageOf(n int) string {
	if n < copiedImages {
		return u.image(n)
	}
	m, err := png.Decode(strings.NewReader(u.read(u.image(n - copiedImages))))
	mustSucceed(u.t, err)
	var content bytes.Buffer
	mustSucceed(u.t, jpeg.Encode(&content, m, &jpeg.Options{Quality: 95}))
	name := fmt.Sprint(n, ".jpg")
	u.write(name, content.String())
	return name
}

// earlierTurns returns what precedes the question, as messages and in ShareGPT's form.
func (u formUser) earlierTurns(n int) (messages, turns []formRow) {
	add := func(role, from, text string) {
		messages = append(messages, formRow{"role": role, "content": text})
		turns = append(turns, formRow{"from": from, "value": text})
	}
	if !u.form.has("earlier turns") {
		return nil, nil
	}
	add("user", "human", fmt.Sprint("open lot ", 100+n, " now"))
	if u.form.is("earlier turns", "call") {
		const arguments = `{"wet": true, "day": null, "lot": 7}`
		const call = `{"name": "open", "arguments": ` + arguments + "}"
		add("assistant", "function_call", call)
		function := json.RawMessage(fmt.Sprintf(`{"name": "open", "arguments": %q}`, arguments))
		if u.form.is("layout", "clean") {
			function = json.RawMessage(call)
		}
		messages[1] = formRow{"role": "assistant", "content": "", "tool_calls": []formRow{{"type": "function", "function": function}}}
		add("tool", "observation", "opened")
	}
	add("assistant", "gpt", "Done.")
	if u.form.is("earlier turns", "system") {
		add("system", "system", "Count now.")
	}
	return messages, turns
}

func (u formUser) row(n int, prompt string) formRow {
	var answer any = n % 5
	if u.form.is("answers", "words") {
		answer = fmt.Sprintf("It has %d, \"or so\".", n%5)
	}
	if u.form.is("answers", "empty") {
		answer = []string{"", "few", "some"}[n%3]
	}
	row := formRow{}
	var messages []formRow
	isClean := u.form.is("layout", "clean")
	if u.form.is("image files", "percent") {
		answer = fmt.Sprintf(`{"point_2d": [%s, 0]}`, map[bool]string{true: "125", false: "12.5"}[isClean])
	}
	if u.form.is("column", "options") {
		answer = "ABC"[n%3 : n%3+1]
	}
	switch extra := fmt.Sprintf("Ann sold %c to Bob on day %c, in the rain, and went home.", 'a'+n%26, 'z'-n%26); {
	case u.form.is("column", "id") && !isClean:
		row["id"] = fmt.Sprint("row-", n)
	case u.form.is("column", "blank") && !isClean:
		row["system"], row["context"] = "", ""
	case u.form.is("column", "options") && isClean:
		prompt += "\n\nA. few\nB. some\nC. all"
	case u.form.is("column", "options"):
		row["options"] = formRow{"A": "few", "B": "some", "C": "all"}
	case u.form.is("column", "system") && isClean:
		messages = append(messages, formRow{"role": "system", "content": "You count lots."})
	case u.form.is("column", "system"):
		row["system"] = "You count lots."
	case u.form.is("column", "context") && isClean:
		prompt = extra + "\n\n" + prompt
	case u.form.is("column", "context"):
		row["context"] = extra
	}
	earlier, turns := u.earlierTurns(n)
	messages = append(append(messages, earlier...), u.question(n, prompt, row))
	turns = append(turns, formRow{"from": "human", "value": prompt})
	answerColumn := "completion"
	switch {
	case u.form.dpo():
		row["rejected"], answerColumn, answer = "No idea.", "chosen", fmt.Sprint(answer)
		if u.form.is("column", "options") {
			row["rejected"] = "BCA"[n%3 : n%3+1]
		}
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
	case "queries":
		row["context"] = prompt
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
	switch image := u.imageOf(n); {
	case u.form.is("images", "frames"):
		var frames []string
		for i, second := range []string{"0.25", "0.5", "1", "10"} {
			frames = append(frames, fmt.Sprintf("clip%d/%s.png", n, second))
			u.write(frames[i], u.read(u.image(n+i)))
		}
		row["videos"], message["content"] = []string{filepath.Dir(frames[0])}, "<video>"+prompt
		if u.form.is("layout", "clean") {
			row["videos"] = [][]string{frames}
		}
	case u.form.is("images", "columns") && u.form.is("layout", "clean"):
		row["images"], message["content"] = []string{image, u.image(200 + n%copiedImages)}, "<image><image>"+prompt
	case u.form.is("images", "columns"):
		row["image_1"], row["image_2"], message["content"] = image, u.image(200+n%copiedImages), "<image><image>"+prompt
	case u.form.is("layout", "clean"), u.form.is("images", "column"):
		row["images"], message["content"] = []string{image}, "<image>"+prompt
	case u.form.is("images", "ids"):
		u.write(fmt.Sprint("images/id", image), u.read(image))
		row["images"], message["content"] = []string{fmt.Sprint("id", n)}, "<image>"+prompt
	case u.form.is("images", "singular") && u.isTestFile:
		row["image"], message["content"] = image, "<image>"+prompt
	case u.form.is("images", "singular"):
		row["images"], message["content"] = []string{image}, "<image>"+prompt
	case u.form.is("images", "urls") && !u.isTestFile:
		row["images"], message["content"] = []string{"s3://bucket/" + image}, "<image>"+prompt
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
		u.save("set/test", u.rows(70, 74))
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
