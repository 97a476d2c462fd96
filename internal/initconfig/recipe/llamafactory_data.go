package recipe

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// This file follows LLaMA-Factory's dataset_info.json.

// The defaults of an entry's columns and tags. An entry that has the section gets none of its defaults.
var (
	defaultColumns = map[string]string{"prompt": "instruction", "query": "input", "response": "output", "messages": "conversations"}
	defaultTags    = map[string]string{
		"role_tag": "from", "content_tag": "value", "user_tag": "human", "assistant_tag": "gpt",
		"observation_tag": "observation", "function_tag": "function_call", "system_tag": "system",
	}
)

func (d *dataset) column(name string) string {
	if columns := d.info.field("columns"); columns != nil {
		return columns.fieldText(name)
	}
	return defaultColumns[name]
}

func (d *dataset) tag(name string) string {
	if tags := d.info.field("tags"); tags != nil {
		return tags.fieldText(name)
	}
	return defaultTags[name]
}

func (d *dataset) isRanking() bool { return trainerkeys.Equal(d.info.fieldText("ranking"), "true") }

// carryData reports whether the rows could be read.
func (l llamaFactory) carryData(ctx context.Context, r *Recipe, isText bool) bool {
	if !r.useDatasets(ctx, "dataset", l.findDatasets(r, "dataset"), l.findDatasets(r, "eval_dataset")) {
		return false
	}
	for _, d := range r.allDatasets() {
		if d.info == nil {
			l.guessEntry(r, d, isText)
		}
		if !r.namesColumns() {
			l.chooseLayout(r, d, isText)
		}
		d.findImages(d.column("images"), r.text("dataset_dir"), ".")
		d.findVideos(d.column("videos"), r.text("dataset_dir"), ".")
		if r.isSet("media_dir") {
			d.findImages(d.column("images"), r.text("media_dir"), ".")
			d.findVideos(d.column("videos"), r.text("media_dir"), ".")
		}
		d.rows.audio = d.filled(d.column("audios")) != ""
	}
	r.carryDatasets()
	return true
}

func (llamaFactory) findDatasets(r *Recipe, key string) (sets []*dataset) {
	names, dir := r.commaList(key), text.ExpandHome(r.text("dataset_dir"))
	path := filepath.Join(dir, "dataset_info.json")
	var info *value
	var err error
	if names != nil && dir != "ONLINE" {
		info, err = readMapping(path) // with --data, the rows are read without it
	}
	for _, name := range names {
		entry := info.field(name)
		d := &dataset{key: key}
		switch {
		case dir == "ONLINE":
			d.path, entry = hubPath(name, "", "", "train"), &value{kind: mappingValue}
		case err != nil && hfcache.Exists(path):
			d.missing = err.Error()
		case err != nil:
			d.missing = path + " does not exist in this directory"
		case entry == nil || entry.kind != mappingValue:
			d.missing, entry = fmt.Sprintf("%s has no entry %.80q", path, name), nil
		case entry.fieldText("hf_hub_url") != "":
			split := cmp.Or(entry.fieldText("split"), "train") // also for eval_dataset
			d.path = hubPath(entry.fieldText("hf_hub_url"), entry.fieldText("folder"), entry.fieldText("subset"), split)
		case entry.fieldText("file_name") != "" && entry.field("ms_hub_url") == nil && entry.field("script_url") == nil:
			file := entry.fieldText("file_name")
			if !filepath.IsAbs(file) {
				file = filepath.Join(dir, file)
			}
			if info, err := os.Stat(text.ExpandHome(file)); err == nil && info.IsDir() {
				file = filepath.Join(file, "*") // LLaMA-Factory reads all of its files, whereas gofsdp would look for splits
			}
			d = localDataset(key, file)
		case strings.HasPrefix(entry.fieldText("cloud_file_name"), "s3://"):
			d.path = entry.fieldText("cloud_file_name")
		default:
			d.missing = fmt.Sprintf("%.80q is neither a file nor on the Hugging Face Hub", name)
		}
		d.info, d.first, d.limitBy = entry, max(r.whole("max_samples"), 0), "max_samples"
		if written := entry.fieldText("num_samples"); written != "" {
			n, err := strconv.Atoi(plainScalar(written))
			if err != nil || n < 1 {
				r.fail(key, "%s: num_samples of %.80q is %.40q; write a positive whole number", path, name, written)
			}
			d.sample, d.limitBy = max(n, 0), "num_samples"
		}
		sets = append(sets, d)
	}
	return sets
}

// guessEntry gives a file of --data, for which there is no entry, the usual one for its columns.
func (llamaFactory) guessEntry(r *Recipe, d *dataset, isText bool) {
	columns := map[string]string{}
	for name := range strings.FieldsSeq("system history tools images videos audios chosen rejected") {
		if d.rows.has(name) {
			columns[name] = name
		}
	}
	entry := map[string]any{"columns": columns, "ranking": r.is(trainerkeys.DPO)}
	switch {
	case isText:
		columns["prompt"] = "text"
	case d.rows.has("messages"):
		entry["formatting"], columns["messages"] = "sharegpt", "messages"
		entry["tags"] = map[string]string{
			"role_tag": "role", "content_tag": "content", "user_tag": "user", "assistant_tag": "assistant", "system_tag": "system",
			"observation_tag": "observation", "function_tag": "function_call",
		}
	case d.rows.has("conversations"):
		entry["formatting"], columns["messages"] = "sharegpt", "conversations"
	default:
		columns["prompt"], columns["response"] = "instruction", "output"
		if d.rows.has("input") {
			columns["query"] = "input"
		}
	}
	d.info = parseInline(toJSON(entry))
	r.differs(d.key, "dataset_info.json has no entry for %s, so its columns are read by their usual names", d.path)
}

func (l llamaFactory) chooseLayout(r *Recipe, d *dataset, isText bool) {
	if d.isRanking() != r.is(trainerkeys.DPO) {
		r.fail(d.key, `"ranking" of %s must be true for stage: dpo, and only then`, d.path)
		return
	}
	if !isText {
		l.noteShapes(r, d)
	}
	needed := []string{"response"}
	if d.isRanking() {
		needed = []string{"chosen", "rejected"}
	}
	switch formatting := d.info.fieldText("formatting"); {
	case isText:
		if l.hasColumns(r, d, "prompt") {
			d.layout = layout{rows: "text", textKey: d.column("prompt")}
		}
		if r.readsInput(d, d.column("query")) {
			d.layout = layout{text: printed(joinCells([]string{d.column("prompt"), d.column("query")}))}
		}
	case formatting == "" || formatting == "alpaca":
		if l.hasColumns(r, d, append(needed, "prompt")...) {
			l.chooseAlpaca(r, d)
		}
	case formatting == "sharegpt" || formatting == "openai":
		if l.hasColumns(r, d, append(slices.DeleteFunc(needed, func(s string) bool { return s == "response" }), "messages")...) {
			l.chooseShareGPT(r, d, formatting == "openai")
		}
	default:
		r.fail(d.key, "the formatting %.40q of %s is not alpaca, sharegpt or openai", formatting, d.path)
	}
	if tools := d.column("tools"); tools != "tools" && d.rows.columns[tools].filled > 0 {
		r.fail(d.key, "the tools of %s are in the column %.40q; rename it to tools", d.path, tools)
	}
}

func (llamaFactory) hasColumns(r *Recipe, d *dataset, roles ...string) bool {
	for _, role := range roles {
		if column := d.column(role); column == "" {
			r.fail(d.key, `the "columns" of %s in dataset_info.json lack %q`, d.path, role)
			return false
		} else if !d.rows.has(column) {
			r.fail(d.key, "%s has no column %.40q, from which LLaMA-Factory reads the %s; correct dataset_info.json, "+
				"or name the columns with --prompt-column and --answer-column", d.path, column, role)
			return false
		}
	}
	return true
}

// filled returns the column of a role if any row has a value in it, and otherwise "".
func (d *dataset) filled(column string) string {
	if d.rows.columns[column].filled == 0 && !(d.rows.partial && d.rows.has(column)) {
		return ""
	}
	return column
}

// readsInput reports whether d's layout needs Alpaca's optional column. The validation sets share one layout.
func (r *Recipe) readsInput(d *dataset, column string) bool {
	fills := func(other *dataset) bool { return other.filled(column) != "" }
	return fills(d) || slices.Contains(r.heldOut, d) && slices.ContainsFunc(r.heldOut, fills)
}

func (llamaFactory) chooseAlpaca(r *Recipe, d *dataset) {
	c := turnColumns{
		question: []string{d.column("prompt")}, answer: d.column("response"), lastOnly: r.flag("mask_history"),
		system: d.filled(d.column("system")), history: d.filled(d.column("history")), needsList: d.filled(d.column("tools")) != "",
	}
	if r.readsInput(d, d.column("query")) {
		c.question = append(c.question, d.column("query"))
	}
	if d.isRanking() {
		c.answer, c.rejected = d.column("chosen"), d.column("rejected")
	}
	d.layout = c.layout()
	r.carrySkippedRows(d, "without a response")
	if c.system != "" || c.history != "" || c.needsList || d.isRanking() {
		r.noteUnreadColumns(d, c.system, d.column("tools"))
	}
}

func (llamaFactory) chooseShareGPT(r *Recipe, d *dataset, isOpenAI bool) {
	column, system := d.column("messages"), d.filled(d.column("system"))
	r.noteUnreadColumns(d, system, d.column("tools"))
	if isOpenAI {
		r.differs(d.key, `the system prompts do not get the words "detailed thinking off", which LLaMA-Factory adds for formatting: openai`)
	}
	isUsual := slices.Contains([]string{"from value human gpt", "role content user assistant"},
		strings.Join([]string{d.tag("role_tag"), d.tag("content_tag"), d.tag("user_tag"), d.tag("assistant_tag")}, " "))
	isUsual = isUsual && (system == "" || system == "system") && d.rows.skipped == 0 && (!d.rows.fields || isOpenAI)
	prelude, messages := "", cell(column)
	if !isUsual {
		prelude, messages = shareGPTPrelude(d, system), "turns"
	}
	r.carrySkippedRows(d, "whose roles do not alternate")
	lastOnly := r.flag("mask_history") && d.rows.turns
	switch content := "[" + toJSON(d.tag("content_tag")) + "]"; {
	case d.isRanking():
		d.layout = layout{
			prompt: prelude + printed(messages+" | chat"),
			chosen: printed(cell(d.column("chosen")) + content), rejected: printed(cell(d.column("rejected")) + content),
		}
	case isUsual && !lastOnly && nativeChats(column) != "":
		d.layout = layout{rows: nativeChats(column)}
	default:
		d.layout = chatLayout(prelude, messages, lastOnly)
	}
}

// shareGPTPrelude sets the variable turns to a row's messages. Like LLaMA-Factory, it rejects roles that do not alternate.
func shareGPTPrelude(d *dataset, system string) string {
	roles := [2]map[string]string{{d.tag("user_tag"): "user"}, {d.tag("assistant_tag"): "assistant"}}
	if d.rows.tools {
		roles[0][d.tag("observation_tag")], roles[1][d.tag("function_tag")] = "observation", "function_call"
	}
	role, content := "["+toJSON(d.tag("role_tag"))+"]", "["+toJSON(d.tag("content_tag"))+"]"
	parity := 0
	if d.isRanking() {
		parity = 1
	}
	return startTurns(system) + "{% set rest = " + cell(d.column("messages")) + " %}" +
		"{% if rest[0]" + role + " == " + toJSON(d.tag("system_tag")) + " %}" +
		"{% set turns = [" + message("system", "rest[0]"+content) + "] %}{% set rest = rest[1:] %}{% endif %}" +
		"{% for turn in rest %}{% set role = " + toJSON(roles) + "[loop.index0 % 2].get(turn" + role + ") %}" +
		"{% if not role or rest | length % 2 != " + strconv.Itoa(parity) + " %}{{ raise_exception('the roles do not alternate') }}{% endif %}" +
		"{% set _ = turns.append({'role': role, 'content': turn" + content + "}) %}{% endfor %}"
}

// carrySkippedRows leaves out the rows of skipsRow, which d's layout makes bad.
func (r *Recipe) carrySkippedRows(d *dataset, trait string) {
	if d.rows.skipped > 0 {
		r.set("data.bad_rows", "skip", fmt.Sprintf("%s %s, which LLaMA-Factory skips too", text.Count(d.rows.skipped, "row"), trait))
		r.differs(d.key, "data.bad_rows is skip, so any row of any dataset that cannot be read is left out too; the run logs their number")
	}
}

// skipsRow returns the test for the rows that LLaMA-Factory leaves out.
func (r *Recipe) skipsRow(d *dataset) func(row gjson.Result) bool {
	formatting := cmp.Or(d.info.fieldText("formatting"), "alpaca")
	if d.info != nil && formatting == "alpaca" && !d.isRanking() {
		response := gjson.Escape(d.column("response"))
		return func(row gjson.Result) bool { return row.Get(response).Type == gjson.Null }
	} else if formatting != "sharegpt" {
		return func(gjson.Result) bool { return false }
	}
	column, role := gjson.Escape(d.column("messages")), gjson.Escape(d.tag("role_tag"))
	accepted := [2][]string{{d.tag("user_tag"), d.tag("observation_tag")}, {d.tag("assistant_tag"), d.tag("function_tag")}}
	system, endsWithUser := d.tag("system_tag"), d.isRanking()
	return func(row gjson.Result) bool {
		messages := row.Get(column).Array()
		if len(messages) > 0 && system != "" && messages[0].Get(role).Str == system {
			messages = messages[1:]
		}
		for i, m := range messages {
			if tag := m.Get(role).Str; tag == "" || !slices.Contains(accepted[i%2], tag) {
				return true
			}
		}
		return len(messages) == 0 || (len(messages)%2 == 1) != endsWithUser
	}
}
