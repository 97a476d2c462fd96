package main

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidwall/gjson"
	"github.com/xuri/excelize/v2"

	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

const keyJobConfig = `
model: base
data: {path: [rows.jsonl], holdout: 0.25, min_kept: 0, sequence_length: 96}
train:
  {epochs: 1, lr: 5e-4, warmup: 0, eval_first: false, eval_every: 0, export_best: false, patience: 0, baseline: none,
   init_stop_tokens: false, export: f32}
scaling: {threads: 1, sharding: {strategy: no_shard}}
run: {checkpoint: {every: "off"}}
`

const keyJobCode = twinEnvironment + drawnAdvantages + `
import time

delays = [0.6]

def wait_once():
    if delays: time.sleep(delays.pop())

def slow(completions, **_):
    wait_once()
    return scaled(completions)

class SlowShop(Shop):
    def buy(self):
        "Buys."
        wait_once()
        self.bought = 1
        return "ok"

class Flaky(Shop):
    def get_reward(self):
        if self.bought: raise ValueError("sold out")
        return 0

def buy():
    "Buys."
    return "ok"

def scaled(completions, scale=1, **_):
    return [scale * len(str(c)) for c in completions]

def play(row, model):
    first = model.chat(model.messages)["choices"][0]["message"]
    last = model.chat([*model.messages, first, {"role": "user", "content": "so"}])["choices"][0]["message"]
    return len(first["content"] or "") + len(last["content"] or "")
`

func newKeyJob(t *testing.T, objective string, bases *twinBases) *keyJob {
	j := &keyJob{manualReader: isolatedReader(t, t.TempDir()), objective: objective}
	j.env = append(j.env, "PATH="+pathWithPython())
	model := jobChoice{"family": "qwen3_vl", "tables": "untied", "vocabulary": "spare"}.baseModel()
	base := bases.get(t, model)
	untrained := filepath.Join(base, "../../../random")
	for name, dir := range map[string]string{"base": base, "untrained": untrained, "other-base": untrained} {
		mustSucceed(t, os.CopyFS(filepath.Join(j.dir, name), os.DirFS(dir)))
	}
	j.write("run.yaml", keyJobConfig)
	j.write("code.py", keyJobCode)
	j.write("other.jinja", strings.Replace(hubmodel.ToolTemplate(), "{% for m in messages %}", "the {% for m in messages %}", 1))
	j.write("replay.txt", repeatRows(8, func() string { return fmt.Sprint("the ", j.runs.Add(1)) }))
	j.writeRows()
	j.writeImageRows()
	j.writeWorkbook()
	j.clearStopToken("untrained")
	if _, failure := j.command([]string{"train", "run.yaml"}, []string{withLoRA, "run.name=lora", "train.steps=1"}); failure != "" {
		t.Fatal(failure)
	}
	mustSucceed(t, os.CopyFS(j.dir+"/adapter", os.DirFS(j.dir+"/runs/lora/adapter")))
	return j
}

// clearStopToken zeroes the row of the LM head that ends a reply, which makes that token untrained.
func (j *keyJob) clearStopToken(model string) {
	tok, err := tokenizer.Load(filepath.Join(j.dir, model, "tokenizer.json"))
	mustSucceed(j.t, err)
	files, err := filepath.Glob(filepath.Join(j.dir, model, "*.safetensors"))
	mustSucceed(j.t, err)
	content, err := os.ReadFile(files[0])
	mustSucceed(j.t, err)
	start := 8 + int64(binary.LittleEndian.Uint64(content))
	head := gjson.GetBytes(content[8:start], `lm_head\.weight`)
	from, to := head.Get("data_offsets.0").Int(), head.Get("data_offsets.1").Int()
	rowBytes := (to - from) / head.Get("shape.0").Int()
	clear(content[start+from+rowBytes*int64(tok.Encode(nil, "<|im_end|>")[0]):][:rowBytes])
	mustSucceed(j.t, os.WriteFile(files[0], content, 0o666))
}

func (j *keyJob) writeWorkbook() {
	book, header := excelize.NewFile(), []string{"prompt", j.answerColumn()}
	if j.objective == "dpo" {
		header = append(header, "rejected")
	}
	for k, sheet := range []string{"Sheet1", "Other"} {
		_, err := book.NewSheet(sheet)
		mustSucceed(j.t, err)
		mustSucceed(j.t, book.SetSheetRow(sheet, "A1", &header))
		for n := range 16 {
			row := []string{keyPrompt(50*k + n), fmt.Sprint(1 + n%2), "the"}[:len(header)]
			mustSucceed(j.t, book.SetSheetRow(sheet, fmt.Sprint("A", n+2), &row))
		}
	}
	mustSucceed(j.t, book.SaveAs(j.dir+"/book.xlsx"))
}

type keyRow = map[string]any

func keyPrompt(n int) string { return fmt.Sprint(n, strings.Repeat(" the", 1+n%4)) }

func keyMessage(role, content string) keyRow { return keyRow{"role": role, "content": content} }

// exchange returns a row of the job's objective, with more columns. prompt is a text or a list of messages.
func (j *keyJob) exchange(n int, prompt any, more keyRow) keyRow {
	answer := fmt.Sprint(1 + n%2)
	if j.objective != "grpo" {
		answer += strings.Repeat(" so", n%3)
	}
	row := keyRow{"prompt": prompt, "completion": answer}
	messages, isChat := prompt.([]keyRow)
	if j.objective == "dpo" {
		row = keyRow{"prompt": prompt, "chosen": answer, "rejected": "the"}
	} else if isChat && j.objective == "sft" {
		row = keyRow{"messages": append(messages, keyMessage("assistant", answer))}
	}
	maps.Copy(row, more)
	return row
}

func (j *keyJob) chat(n int, question string, more keyRow) keyRow {
	return j.exchange(n, []keyRow{keyMessage("user", question)}, more)
}

// answerColumn holds the answers of rows whose prompts are texts.
func (j *keyJob) answerColumn() string {
	if j.objective == "dpo" {
		return "chosen"
	}
	return "completion"
}

func (j *keyJob) writeJSONL(name string, row func(n int) keyRow) {
	const rows = 16
	var file strings.Builder
	for n := range rows {
		mustSucceed(j.t, json.NewEncoder(&file).Encode(row(n)))
	}
	j.write(name, file.String())
}

func (j *keyJob) writeRows() {
	const call = `<tool_call>{"arguments":{},   "name":"buy"}</tool_call>`
	tools := keyRow{"tools": []keyRow{{"type": "function", "function": keyRow{"name": "buy"}}}}
	logged := keyMessage("assistant", call) // has the call twice
	logged["tool_calls"] = []keyRow{{"type": "function", "function": keyRow{"name": "buy", "arguments": keyRow{}}}}
	history := func(reply, result, more keyRow) func(int) keyRow {
		return func(n int) keyRow {
			return j.exchange(n, []keyRow{keyMessage("user", keyPrompt(n)), reply, result}, more)
		}
	}
	from := func(first int) func(int) keyRow {
		return func(n int) keyRow { return j.chat(n, keyPrompt(first+n), nil) }
	}
	for name, row := range map[string]func(int) keyRow{
		"rows.jsonl": from(0), "other.jsonl": from(100), "folder/a.jsonl": from(0), "folder/b.jsonl": from(100),
		"overlap.jsonl": func(n int) keyRow { return j.chat(15+n, keyPrompt(15+n), nil) },
		"transcripts.jsonl": func(n int) keyRow {
			const transcript = "Human: %s\n\nAssistant: %d"
			return keyRow{"text": fmt.Sprintf(transcript, keyPrompt(n), 1), "title": fmt.Sprintf(transcript, keyPrompt(n+50), 2)}
		},
		"plain.jsonl":   func(n int) keyRow { return j.exchange(n, keyPrompt(n), nil) },
		"repeats.jsonl": func(n int) keyRow { return j.chat(n, keyPrompt(n/2), nil) },
		"long.jsonl":    func(n int) keyRow { return j.chat(n, keyPrompt(n)+strings.Repeat(" the", 100*(n/15)), nil) },
		"text.jsonl": func(n int) keyRow {
			return keyRow{"text": strings.Repeat(keyPrompt(n), 3), "title": strings.Repeat(keyPrompt(n+7), 3)}
		},
		"turns.jsonl": history(keyRow{"role": "assistant", "content": "2", "reasoning_content": "so"}, keyMessage("user", "so"), nil),
		"calls.jsonl": history(logged, keyMessage("tool", "ok"), tools),
		"prefill.jsonl": func(n int) keyRow {
			return keyRow{"prompt": []keyRow{keyMessage("user", keyPrompt(n)), keyMessage("assistant", "so")}, "answer": "1"}
		},
		"empty.jsonl": func(n int) keyRow {
			if n%8 == 3 {
				return j.exchange(n, keyPrompt(n), keyRow{j.answerColumn(): ""})
			}
			return j.exchange(n, keyPrompt(n), nil)
		},
		"layouts.jsonl": func(n int) keyRow {
			return j.chat(n, keyPrompt(n), keyRow{"instruction": keyPrompt(n + 50), "output": "2"})
		},
		"columns.jsonl": func(n int) keyRow {
			return keyRow{"q": keyPrompt(n), "z": keyPrompt(n + 50), "a": fmt.Sprint(1 + n%2), "b": fmt.Sprint(2 - n%2), "items": []string{"so", "the"}}
		},
		"task.jsonl": func(n int) keyRow {
			return keyRow{"messages": []keyRow{keyMessage("user", keyPrompt(200+n)), keyMessage("assistant", []string{`["1", "2"]`, "so so so the 2 so"}[n%2])}}
		},
	} {
		j.writeJSONL(name, row)
	}
	rows, err := os.ReadFile(j.dir + "/rows.jsonl")
	mustSucceed(j.t, err)
	j.write("bad.jsonl", string(rows)+strings.Repeat("{\n", 6))
}

func (j *keyJob) writeImageRows() {
	const images = 20
	image := func(n int) string { return fmt.Sprint(n%images, ".png") }
	for n := range images {
		j.write(image(n), string(hubmodel.PNG(12, 8, uint64(n))))
		j.write("mirror/"+image(n), string(hubmodel.PNG(12, 8, uint64(images+n))))
	}
	mustSucceed(j.t, os.Mkdir(j.dir+"/linked", 0o777))
	for n := range images {
		mustSucceed(j.t, os.Symlink("../"+image(n), j.dir+"/linked/"+image(n)))
	}
	frames := func(n int) [][]string { return [][]string{{image(n), image(n + 1), image(n + 2)}} }
	for name, row := range map[string]func(int) keyRow{
		"images.jsonl": func(n int) keyRow { return j.chat(n, "<image>"+keyPrompt(n), keyRow{"images": []string{image(n)}}) },
		"prefixed.jsonl": func(n int) keyRow {
			return j.chat(n, "<image>"+keyPrompt(n), keyRow{"images": []string{"mirror/" + image(n)}})
		},
		"videos.jsonl": func(n int) keyRow { return j.chat(n, "<video>"+keyPrompt(n), keyRow{"videos": frames(n)}) },
		"pictures.jsonl": func(n int) keyRow {
			return j.chat(n, keyPrompt(n), keyRow{"photos": image(n), "pictures": image(n + 1), "clips": frames(n), "films": frames(n + 1)})
		},
		"points.jsonl": func(n int) keyRow {
			return j.exchange(n, "<image>"+keyPrompt(n), keyRow{"images": []string{image(n)}, j.answerColumn(): `{"point_2d": [3, 5]}`})
		},
	} {
		j.writeJSONL(name, row)
	}
}
