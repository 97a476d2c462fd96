package recipe

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// dataset is one of a recipe's training or validation sets.
type dataset struct {
	key     string // of the recipe
	path    string // as data.path has it
	missing string // why there is no path
	sample  int    // the number of rows that are drawn, with repeats if there are fewer; 0 for all
	first   int    // only this many of the first rows are read; 0 for all
	limitBy string // the key of sample or first

	info   *value // its entry in LLaMA-Factory's dataset_info.json
	rows   rowFacts
	layout layout

	videoColumn   string
	absoluteMedia bool // layout.imageRoot holds the absolute paths of its rows
}

// layout says how the columns are read, in the keys of data.
type layout struct {
	rows, textKey, text                  string
	prompt, completion, chosen, rejected string
	imageColumn, imageRoot               string
}

func (l layout) settings() [][2]string {
	return [][2]string{
		{"rows", l.rows},
		{"text_key", l.textKey},
		{"template.text", l.text},
		{"template.prompt", l.prompt},
		{"template.completion", l.completion},
		{"template.chosen", l.chosen},
		{"template.rejected", l.rejected},
		{"images.column", l.imageColumn},
		{"images.root", l.imageRoot},
	}
}

// hubPath returns the path of a dataset on the Hugging Face Hub. Each of the others may be empty.
func hubPath(name, folder, config, split string) string {
	path, query := strings.TrimSuffix("hf://datasets/"+name+"/"+folder, "/"), url.Values{}
	if config != "" {
		query.Set("config", config)
	}
	if split != "" {
		query.Set("split", split)
	}
	return strings.TrimSuffix(path+"?"+query.Encode(), "?")
}

// localDataset returns the dataset of a file or a directory, which must exist.
func localDataset(key, path string) *dataset {
	path = text.ExpandHome(path)
	if matches, _ := filepath.Glob(path); matches == nil && !hfcache.Exists(path) && !strings.Contains(path, "://") {
		return &dataset{key: key, missing: text.ShellJoin(path) + " does not exist"}
	}
	return &dataset{key: key, path: path}
}

// useDatasets surveys the recipe's datasets, or those that --data and --set put in their place. It reports whether
// all could be read. The nth path of a flag keeps what the recipe says of its nth dataset.
func (r *Recipe) useDatasets(ctx context.Context, key string, training, heldOut []*dataset) bool {
	r.datasets = replacePaths(key, training, r.options.Data)
	if n := len(r.options.Data); n > 0 && len(training) > 0 && n != len(training) {
		r.differs(key, "--data replaces all of its %s, with any samples, by %s read like the first; "+
			"to keep them, pass --data once for each, in order", text.Count(len(training), "dataset"), text.Count(n, "file"))
	}
	r.heldOut = r.withoutTrainingSets(heldOut)
	if paths, ok := r.options.Set["data.validation"]; ok {
		list := parseInline(paths)
		if list.kind != listValue {
			list = parseInline("[" + paths + "]")
		}
		r.heldOut = nil
		if len(list.items) > 0 {
			r.heldOut = replacePaths("data.validation", heldOut, list.strings())
		}
	}
	if len(r.datasets) == 0 {
		r.fail(key, "the recipe names no training data; pass it with --data")
	}
	ok := len(r.datasets) > 0
	for i, d := range slices.Concat(r.datasets, r.heldOut) {
		remedy := "pass the file with --data"
		if len(training) > 1 {
			remedy += fmt.Sprintf(", which is needed once for each of the %d datasets, in order", len(training))
		}
		if i >= len(r.datasets) {
			remedy = "pass the file with --set data.validation=FILE, or none with --set data.validation="
		}
		if d.missing == "" {
			if err := r.survey(ctx, d); err != nil {
				d.missing = err.Error()
			}
		}
		if d.missing != "" {
			r.fail(d.key, "%s; %s", d.missing, remedy)
			ok = false
		}
	}
	return ok
}

// withoutTrainingSets leaves out the validation sets that are trained on, unless --set replaces them.
func (r *Recipe) withoutTrainingSets(heldOut []*dataset) []*dataset {
	if _, isReplaced := r.options.Set["data.validation"]; isReplaced {
		return heldOut
	}
	return slices.DeleteFunc(slices.Clone(heldOut), func(d *dataset) bool {
		isSame := func(t *dataset) bool { return d.path != "" && filepath.Clean(t.path) == filepath.Clean(d.path) }
		isTrained := slices.ContainsFunc(r.datasets, isSame)
		if isTrained {
			r.differs(d.key, "%s is trained on, so it is not used for validation; --set data.holdout=0.05 holds out rows instead", d.path)
		}
		return isTrained
	})
}

func replacePaths(key string, own []*dataset, paths []string) (sets []*dataset) {
	if paths == nil {
		return own
	}
	for i, path := range paths {
		d := dataset{key: key}
		if len(own) == len(paths) {
			d = *own[i]
		} else if len(own) > 0 {
			d.info, d.first, d.limitBy = own[0].info, own[0].first, own[0].limitBy
		}
		d.path, d.missing = path, ""
		sets = append(sets, &d)
	}
	return sets
}

func (r *Recipe) allDatasets() []*dataset { return slices.Concat(r.datasets, r.heldOut) }

// carryDatasets writes the paths and layouts. data.validation is read with the keys of data, which sources may override.
func (r *Recipe) carryDatasets() {
	shareImageFolder(r.heldOut)
	var paths []string
	for _, d := range r.heldOut {
		paths = append(paths, d.path)
		r.checkValidationLayout(d)
		if d.sample > 0 || d.first > 0 && (d.first < d.rows.count || d.rows.partial) {
			r.differs(d.limitBy, "all validation rows are used")
		}
	}
	if paths != nil {
		r.carry("data.validation", paths, r.heldOut[0].key)
	}
	common := slices.Concat(r.heldOut, r.datasets)[0]
	r.carryLayout("data.", common)
	for _, d := range r.datasets {
		r.carrySource(d, d.layout != common.layout)
		if column := common.layout.imageColumn; d.layout.imageColumn == "" && d.filled(column) != "" {
			r.differs(d.key, "the column %s of %s is read as images, as in the other datasets", column, d.path)
		}
	}
	r.carryVideoColumn()
	if r.rows().images && !r.model.HasVision {
		r.fail(common.key, "the rows have images, but %s reads only text", r.model.Name)
	}
}

// shareImageFolder gives the datasets whose images have absolute paths the one folder that holds them all.
func shareImageFolder(sets []*dataset) {
	sets = slices.DeleteFunc(slices.Clone(sets), func(d *dataset) bool { return !d.absoluteMedia })
	folder := ""
	for _, d := range sets {
		folder = enclosingFolder(cmp.Or(folder, d.layout.imageRoot), d.layout.imageRoot+"/")
	}
	for _, d := range sets {
		d.layout.imageRoot = folder
	}
}

// checkValidationLayout refuses a validation set that is read otherwise than the first.
func (r *Recipe) checkValidationLayout(d *dataset) {
	first := r.heldOut[0]
	for i, s := range d.layout.settings() {
		if s != first.layout.settings()[i] {
			r.refuse(d.key, "%s and %s need different values of data.%s, and data.validation reads all files in one way; "+
				"join them in one file, or keep one with --set data.validation=%s", first.path, d.path, s[0], text.ShellJoin(first.path))
			return
		}
	}
}

func (r *Recipe) carryLayout(prefix string, d *dataset) {
	for _, s := range d.layout.settings() {
		isImages := strings.HasPrefix(s[0], "images.")
		if s[1] != "" && (isImages || !r.namesColumns()) {
			r.set(prefix+s[0], s[1], "as "+r.trainer.Name+" reads the rows of "+d.key)
		}
	}
}

// namesColumns reports whether init's flags say how the rows are read.
func (r *Recipe) namesColumns() bool {
	for key := range r.options.Set {
		if key == "data.rows" || strings.HasPrefix(key, "data.template.") && key != "data.template.chat" {
			return true
		}
	}
	return r.options.NamesColumns
}

// carrySource adds a training set, and for a sample that exceeds it, a second source for the incomplete copy.
func (r *Recipe) carrySource(d *dataset, hasOwnLayout bool) {
	add := func(key string, n int) {
		prefix := fmt.Sprintf("data.sources.%d.", len(r.job.Data))
		r.job.Data = append(r.job.Data, d.path)
		if key != "" {
			r.set(prefix+key, n, "from "+d.limitBy)
		}
		if hasOwnLayout {
			if l := d.layout; l.rows+l.text+l.prompt+l.completion == "" && !r.namesColumns() {
				r.set(prefix+"rows", "auto", "in place of the other sources' columns")
			}
			r.carryLayout(prefix, d)
		}
	}
	count := max(d.rows.count, 1)
	switch wanted := d.size(); {
	case d.rows.partial && wanted > 0:
		add("limit", wanted)
		r.differs(d.limitBy, "%s is too large to count here; at most %d of its rows are drawn at random, and none twice", d.path, wanted)
	case d.rows.partial || wanted == count:
		add("", 0)
	case wanted < count:
		add("limit", wanted)
		if d.sample == 0 {
			r.differs(d.limitBy, "%d of the %d rows of %s are drawn at random, instead of the first ones", wanted, count, d.path)
		}
	default:
		if wanted >= 2*count {
			add("repeat", wanted/count)
		} else {
			add("", 0)
		}
		if wanted%count > 0 {
			add("limit", wanted%count)
		}
	}
}

// size returns the number of rows that the recipe takes, or 0 if that is unknown.
func (d *dataset) size() int {
	n := cmp.Or(d.sample, d.rows.count)
	if d.rows.partial {
		n = cmp.Or(d.sample, d.first)
	}
	return min(n, cmp.Or(d.first, n))
}

// carryHoldout takes a share, or above 1 a number of rows.
func (r *Recipe) carryHoldout(key string) {
	share := r.number(key)
	if share <= 0 || len(r.heldOut) > 0 {
		return
	}
	if share > 1 {
		rows := 0
		for _, d := range r.datasets {
			if d.size() == 0 || d.rows.partial && d.size() > d.rows.count { // it may have fewer rows than the recipe's limit
				if _, isReplaced := r.options.Set["data.holdout"]; !isReplaced {
					r.fail(key, "%s is too large to count here; give a share instead, %g divided by the rows that are read, "+
						"as in --set data.holdout=0.001", d.path, share)
				}
				return
			}
			rows += d.size()
		}
		share /= float64(max(rows, 1))
	}
	if share >= 1 {
		r.fail(key, "it leaves no rows to train on")
		return
	}
	r.carry("data.holdout", share, key)
	r.differs(key, "a hash of each row decides whether it is held out, so the held-out rows are others, and their number is approximate")
}

// findImages sets the column of a dataset's images, and the first of the folders at which their paths start.
func (d *dataset) findImages(column string, roots ...string) {
	facts := d.rows.columns[column]
	if d.rows.images = facts.filled > 0; !d.rows.images {
		return
	}
	d.layout.imageColumn = column
	d.findRoot(facts, roots)
}

// findRoot sets the folder that holds a column's absolute paths, or the first of the roots that has its example.
func (d *dataset) findRoot(facts columnFacts, roots []string) {
	if filepath.IsAbs(facts.folder) && hfcache.Exists(facts.example) {
		if d.absoluteMedia {
			facts.folder = enclosingFolder(facts.folder, d.layout.imageRoot+"/")
		}
		d.layout.imageRoot, d.absoluteMedia = facts.folder, true
		return
	}
	for _, root := range roots {
		if info, err := os.Stat(filepath.Join(root, facts.example)); err == nil && !info.IsDir() {
			d.layout.imageRoot = filepath.Clean(root)
			return
		}
	}
}

// noteUnreadColumns names the columns that gofsdp reads beside a list of messages, although the trainer does not.
func (r *Recipe) noteUnreadColumns(d *dataset, read ...string) {
	for _, name := range []string{"system", "system_prompt", "tools", "chat_template_kwargs"} {
		if n := d.rows.columns[name].filled; n > 0 && !slices.Contains(read, name) {
			r.differs(d.key, "the column %s is used in %s, whereas %s does not read it", name, text.Count(n, "row"), r.trainer.Name)
		}
	}
}

func (r *Recipe) carryChats() {
	r.set("data.template.chat", true, "all rows are chats, as in "+r.trainer.Name)
}

// renderWhole is for the model's own template, which may print earlier replies otherwise than the last.
func (r *Recipe) renderWhole() {
	if !r.is(trainerkeys.GRPO) {
		r.set("data.chat_rendering", "whole", "each chat is rendered once, as in "+r.trainer.Name)
	}
}
