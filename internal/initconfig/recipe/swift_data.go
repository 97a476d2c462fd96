package recipe

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// This file follows ms-swift's syntax for datasets, and its AutoPreprocessor.

// swiftColumns are the names that it renames to each of its own, if a dataset has exactly one of them.
var swiftColumns = map[string]string{
	"messages": "messages conversation conversations",
	"system":   "system system_prompt",
	"query":    "query prompt input instruction question problem",
	"response": "response answer output targets target answer_key answers solution text completion content",
	"images":   "images image",
	"videos":   "videos video",
	"audios":   "audios audio",
}

// carryData reports whether the rows could be read.
func (s swift) carryData(ctx context.Context, r *Recipe, lastOnly bool) bool {
	for _, key := range []string{"cached_dataset", "custom_register_path", "custom_dataset_info"} {
		if r.options.Data != nil && r.has(key) && !r.entry(key).IsHarmless(r.values[key].String()) {
			r.replace(key, "it is not read, so the rows of --data are trained without any preprocessing that it defines")
		}
	}
	if !r.useDatasets(ctx, "dataset", s.findDatasets(r, "dataset"), s.findDatasets(r, "val_dataset")) {
		return false
	}
	if !r.is(trainerkeys.GRPO) && r.isSet("external_plugins") {
		r.refuse("external_plugins", "plugins are not run, so what they change is unknown")
	}
	for _, d := range r.allDatasets() {
		names := s.renamedColumns(r, d)
		if !r.namesColumns() {
			s.chooseLayout(r, d, names, lastOnly)
		}
		s.noteShapes(r, d, lastOnly)
		d.findImages(names.find("images"), cmp.Or(r.getenv("ROOT_IMAGE_DIR"), "."))
		d.findVideos(names.find("videos"), cmp.Or(r.getenv("ROOT_IMAGE_DIR"), "."))
		d.rows.audio = d.filled(names.find("audios")) != ""
		if d.filled(names["objects"]) != "" {
			r.refuse(d.key, "<bbox> and <ref-object> are not filled in from the column objects; write the coordinates in the text")
		}
	}
	r.carryDatasets()
	return true
}

// findDatasets reads [HUB::]NAME[:SUBSET][#ROWS].
func (s swift) findDatasets(r *Recipe, key string) (sets []*dataset) {
	for _, name := range r.list(key) {
		usesHub, sample := s.usesHub(r), 0
		if hub, rest, ok := strings.Cut(name, "::"); ok && !hfcache.Exists(name) {
			usesHub, name = strings.EqualFold(hub, "hf"), rest
		}
		if at := strings.LastIndex(name, "#"); at >= 0 && !hfcache.Exists(name) {
			n, err := strconv.Atoi(name[at+1:])
			if err != nil || n < 1 {
				r.fail(key, "expected a number of rows after the # of %.80q", name)
			}
			name, sample = name[:at], max(n, 0)
		}
		d := localDataset(key, name)
		id, subset, _ := strings.Cut(name, ":")
		switch isFile := strings.Contains(".json .jsonl .csv .parquet .txt ", "."+id[strings.LastIndex(id, ".")+1:]+" "); {
		case d.missing == "" || isFile || !hfcache.IsHubName(id):
		case !usesHub:
			d.missing = fmt.Sprintf("%.80s is no file here, and without use_hf it is on ModelScope, which gofsdp does not read", name)
		case strings.Contains(subset, "/") || subset == "all":
			d.missing = fmt.Sprintf("%.80s names several subsets", name)
		default:
			d.path, d.missing = hubPath(id, "", subset, "train"), ""
		}
		if !hfcache.Exists(name) && hfcache.IsHubName(id) && !dataFileName.MatchString(id) {
			r.differs(key, "the rows of %s are read as they are, whereas ms-swift rewrites those of datasets that it has registered", id)
		}
		d.sample, d.limitBy = sample, key
		sets = append(sets, d)
	}
	return sets
}

// columnNames are a file's columns by the names that they have after --columns.
type columnNames map[string]string

func (swift) renamedColumns(r *Recipe, d *dataset) columnNames {
	names, renames := columnNames{}, r.mapping("columns")
	for _, column := range slices.Sorted(maps.Keys(d.rows.columns)) {
		name := renames.fieldText(column)
		if name != "" && r.is(trainerkeys.GRPO) && swiftColumns[name] == "" && name != column {
			r.refuse("columns", "rewards get the file's own column names; rename %.40q to %.40q in the file", column, name)
		}
		if name = cmp.Or(name, column); name != column || names[name] == "" {
			names[name] = column
		}
	}
	return names
}

// find returns the file's column that has a role, or "".
func (n columnNames) find(role string) string {
	var found []string
	for name, column := range n {
		if slices.Contains(strings.Fields(swiftColumns[role]), strings.ToLower(name)) {
			found = append(found, column)
		}
	}
	if len(found) == 1 {
		return found[0]
	}
	return n[role]
}

func (swift) chooseLayout(r *Recipe, d *dataset, names columnNames, lastOnly bool) {
	rejected := ""
	if r.is(trainerkeys.DPO) {
		if rejected = cmp.Or(names["rejected_response"], names["rejected_messages"]); rejected == "" {
			r.fail(d.key, "%s has no column rejected_response or rejected_messages; rename one with the recipe's --columns", d.path)
			return
		}
	}
	if column := names.find("messages"); column != "" {
		d.layout = swiftChatLayout(r, d, column, rejected, lastOnly)
		return
	}
	c := turnColumns{
		question: []string{names.find("query")}, answer: names.find("response"), rejected: rejected, lastOnly: lastOnly,
		system: d.filled(names.find("system")), history: d.filled(names["history"]), needsList: d.filled("tools") != "",
	}
	if names["instruction"] != "" && names["input"] != "" {
		c.question, c.answer = []string{names["instruction"], names["input"]}, cmp.Or(names["output"], c.answer)
		if !r.readsInput(d, names["input"]) {
			c.question = c.question[:1]
		}
	}
	if r.is(trainerkeys.GRPO) {
		c.answer = "" // rewards get all columns
	} else if c.answer == "" {
		c.question[0] = ""
	}
	if c.question[0] == "" {
		r.fail(d.key, "ms-swift finds neither messages nor one query and one response among the columns of %s (%.200s); "+
			"name them with --prompt-column and --answer-column", d.path, strings.Join(slices.Sorted(maps.Keys(names)), ", "))
		return
	}
	d.layout = c.layout()
	if d.rows.columns[c.answer].lists > 0 {
		d.layout.completion = printed(cell(c.answer) + "[0]")
	}
}

func swiftChatLayout(r *Recipe, d *dataset, column, rejected string, lastOnly bool) layout {
	switch isUsual := nativeChats(column) != ""; {
	case r.is(trainerkeys.GRPO) && isUsual && !d.rows.has("prompt"):
		return layout{}
	case r.is(trainerkeys.GRPO):
		return layout{prompt: printed(cell(column) + " | chat")}
	case r.is(trainerkeys.DPO):
		l := chatLayout("", cell(column), true)
		l = layout{prompt: l.prompt, chosen: l.completion, rejected: printed(cell(rejected))}
		if d.rows.columns[rejected].lists > 0 {
			l.rejected = printed(cell(rejected) + "[-1:] | chat")
		}
		return l
	case isUsual && !(lastOnly && d.rows.turns):
		return layout{rows: nativeChats(column)}
	}
	return chatLayout("", cell(column), lastOnly && d.rows.turns)
}
