package recipe

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// Setting is a value for one of our keys, in the syntax of --set.
type Setting struct {
	Key, Value string
	Origin     string // the recipe's key or default, for a comment
}

// Job is a recipe in gofsdp's terms.
type Job struct {
	Data    []string // the training paths; with several, or with settings for one, they are data.sources
	Rewards []string
	// RewardsOrigin is the recipe's key for Rewards, for a comment.
	RewardsOrigin string
	Settings      []Setting
	Files         map[string]string // to write beside the config, by path
	// RowsFrom is the temporary directory of a script's rows, which Settings expect in RowsDir. Both are empty otherwise.
	RowsFrom, RowsDir string

	recipe    *Recipe
	batch     string // how the batch is computed
	limit     lengthLimit
	schedule  func(rows int) // sets steps, and the settings that depend on it
	steps     int            // that the trainer takes
	estimated bool           // steps is
	stepShare float64        // of our step that one of those is, if they differ

	hasPartialSteps bool   // the trainer ends each epoch with a smaller step
	dropsReasoning  bool   // the recipe asks its template to remove the rows' reasoning
	warmupKey       string // the recipe's key for train.warmup
	differences     []difference
	verdict         string // of Verify, or ""
}

// difference is a way in which the job is not the recipe's.
type difference struct {
	keys []string // none if it holds for every recipe
	text string
}

// set assigns one of our keys, in place of an earlier value.
func (r *Recipe) set(key string, value any, origin string) {
	s := Setting{key, fmt.Sprint(value), origin}
	if x, ok := value.(float64); ok {
		s.Value = strconv.FormatFloat(x, 'g', 10, 64)
	} else if list, ok := value.([]string); ok {
		s.Value = toJSON(list)
	}
	if i := slices.IndexFunc(r.job.Settings, func(s Setting) bool { return s.Key == key }); i >= 0 {
		r.job.Settings[i] = s
	} else {
		r.job.Settings = append(r.job.Settings, s)
	}
}

func (r *Recipe) unset(key string) {
	r.job.Settings = slices.DeleteFunc(r.job.Settings, func(s Setting) bool { return s.Key == key })
}

// carry is set for a value that follows from the recipe's keys.
func (r *Recipe) carry(key string, value any, from ...string) { r.set(key, value, r.origin(from...)) }

// origin names those of the keys that the recipe gives, or else the default of the first.
func (r *Recipe) origin(keys ...string) string {
	if given := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !r.has(key) || r.defaulted[key] }); len(given) > 0 {
		return "from " + strings.Join(slices.Compact(given), ", ")
	}
	if r.result != nil && !r.defaulted[keys[0]] {
		return "from the script's " + keys[0]
	}
	return fmt.Sprintf("%s's default for %s", r.trainer.Name, keys[0])
}

// value returns that of one of our keys, from --set or else from the recipe. It is empty if neither has set it yet.
func (j *Job) value(key string) string {
	if v, ok := j.recipe.options.Set[key]; ok {
		return v
	}
	if i := slices.IndexFunc(j.Settings, func(s Setting) bool { return s.Key == key }); i >= 0 {
		return j.Settings[i].Value
	}
	return ""
}

// number is value for a number. The config reports one that is malformed.
func (j *Job) number(key string) float64 {
	x, _ := strconv.ParseFloat(j.value(key), 64)
	return x
}

// differs names a difference, with the key that causes it or "".
func (r *Recipe) differs(key, format string, args ...any) {
	j, line := r.job, text.Safef(format, args...)
	i := slices.IndexFunc(j.differences, func(d difference) bool { return d.text == line })
	if i < 0 {
		i, j.differences = len(j.differences), append(j.differences, difference{text: line})
	}
	if key != "" && !slices.Contains(j.differences[i].keys, key) {
		j.differences[i].keys = append(j.differences[i].keys, key)
	}
}

// Schedule completes Settings for this many training and held-out examples, pairs or prompts. packs is the number of
// training sequences, which counts if the recipe packs.
func (j *Job) Schedule(train, heldOut, packs int) error {
	rows := train
	if j.limit.packs {
		rows, j.estimated = packs, j.recipe.result == nil
	} else if share := j.number("data.holdout"); share > 0 && j.value("data.validation") == "" {
		rows = train + heldOut - roundUp(share*float64(train+heldOut)) // the trainer holds out an exact share
	}
	j.schedule(rows)
	j.FitWarmup(int(j.number("train.steps")))
	return j.recipe.refusal()
}

// NoteLeftOutRows names the rows that gofsdp's own rules leave out, such as those with a false label. rows may be nil.
func (j *Job) NoteLeftOutRows(rows *rowcount.Counts) {
	if rows == nil {
		return
	}
	var own rowcount.Counts
	for _, reason := range []rowcount.Reason{rowcount.MarkedWrong, rowcount.NoAnswer, rowcount.RepeatedHeader, rowcount.OtherSplit} {
		own.LeaveOut(reason, rows.LeftOut[reason])
	}
	if n := own.TotalLeftOut(); n > 0 {
		r := j.recipe
		r.differs("", "the run leaves out %s (%s), whereas %s has no such rule; both counts of steps are without them",
			text.Count(n, "row"), own.DescribeLeftOut(), r.trainer.Name)
	}
}

// CheckSharedPrompts names GRPO's training prompts that the validation rows have too, which the run leaves out.
// If they are many, Schedule refuses the recipe's validation files. rows may be nil.
func (j *Job) CheckSharedPrompts(rows *rowcount.Counts) {
	const key, maxShare = "data.validation", 0.05
	if rows == nil || rows.LeftOut[rowcount.Leaked] == 0 {
		return
	}
	r, shared := j.recipe, rows.LeftOut[rowcount.Leaked]
	problem := fmt.Sprintf("%d of %s are validation prompts too, which the run leaves out and %s trains",
		shared, text.Count(shared+rows.Trained, "training prompt"), r.trainer.Name)
	r.differs("", "%s; both counts of steps are without them", problem)
	_, isChosen := r.options.Set[key]
	if !isChosen && j.value(key) != "" && float64(shared) > maxShare*float64(shared+rows.Trained) {
		r.fail(key, "%s; remove them from one of the sets, or to train all add before the --: --set %s=", problem, key)
	}
}

// FitWarmup shortens a warm-up that is longer than the steps that gofsdp takes, which are 0 if unknown.
// It lowers the peak rates in proportion, so each step keeps its rate.
func (j *Job) FitWarmup(steps int) {
	r, warmup := j.recipe, int(j.number("train.warmup"))
	if _, isReplaced := r.options.Set["train.warmup"]; isReplaced || steps == 0 || warmup <= steps {
		return
	}
	r.set("train.warmup", steps, fmt.Sprintf("the whole run, which is shorter than the %d steps of %s", warmup, j.warmupKey))
	for _, key := range []string{"train.lr", "train.vision.lr", "train.min_lr"} {
		if rate := j.number(key); rate > 0 {
			r.set(key, rate*float64(steps)/float64(warmup), fmt.Sprintf("the recipe's %g × %d / %d steps of warm-up", rate, steps, warmup))
		}
	}
	r.differs(j.warmupKey, "the run of %d steps ends within the warm-up of %d, as in %s, so train.lr is the rate of the last step",
		steps, warmup, r.trainer.Name)
}

// Header returns the comment lines that start the config.
func (j *Job) Header() string {
	header := fmt.Sprintf("# Imported from a recipe for %s.\n", j.recipe.trainer)
	if ignored := j.ignored(); ignored != "" {
		header += "# Left out with --ignore: " + ignored + "\n"
	}
	for _, d := range j.differences {
		header += "# Differs: " + d.String() + "\n"
	}
	return header
}

func (j *Job) ignored() string {
	return text.Safef("%s", strings.Join(slices.Sorted(maps.Keys(j.recipe.accepted)), ", "))
}

func (d difference) String() string {
	if d.keys == nil {
		return d.text
	}
	return text.Safef("%s: ", strings.Join(d.keys, ", ")) + d.text
}

// Report compares the job with the recipe. steps is the number that gofsdp takes.
func (j *Job) Report(steps int) string {
	r := j.recipe
	var b strings.Builder
	if r.result != nil {
		fmt.Fprintf(&b, "recipe: the script's %s, on %s\n", r.result.Job.Trainer, r.result.Libraries())
	} else {
		fmt.Fprintf(&b, "recipe: read as %s, whose defaults fill in the keys that it leaves out\n", r.trainer)
	}
	about := ""
	if j.estimated {
		about = "about "
	}
	fmt.Fprintf(&b, "  batch: %s\n  steps: %s%d in the recipe, %d here\n", j.batch, about, j.steps, steps)
	if j.verdict != "" {
		b.WriteString(text.Safef("  %s", redact.Text(j.verdict)) + "\n")
	}
	for _, d := range j.differences {
		fmt.Fprintf(&b, "  differs: %s\n", d)
	}
	if ignored := j.ignored(); ignored != "" {
		fmt.Fprintf(&b, "  ignored: %s\n", ignored)
	}
	if unused := r.unusedKeys(); unused != nil {
		b.WriteString(text.Safef("  no effect: %s", strings.Join(unused, ", ")) + "\n")
	}
	if j.RowsDir != "" {
		fmt.Fprintf(&b, "  also wrote: %s\n", text.ShellJoin(j.RowsDir))
	}
	for _, path := range slices.Sorted(maps.Keys(j.Files)) {
		fmt.Fprintf(&b, "  also wrote: %s\n", text.ShellJoin(path))
	}
	return b.String()
}

// unusedKeys returns the given keys that are neither carried, named nor ignored.
func (r *Recipe) unusedKeys() (keys []string) {
	for _, name := range r.order {
		isNamed := slices.ContainsFunc(r.job.differences, func(d difference) bool { return slices.Contains(d.keys, name) })
		key := r.entry(name)
		isCarried := r.used[name] && key != nil && (key.Outcome == trainerkeys.Copied || key.Outcome == trainerkeys.Carried)
		if !isCarried && !isNamed && !r.accepted[name] && !r.defaulted[name] {
			keys = append(keys, name)
		}
	}
	return keys
}

// toJSON leaves <, > and & as they are. The result is also YAML, and for a string a Jinja literal.
func toJSON(v any) string {
	var b strings.Builder
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		panic(err) // all values are strings, finite numbers, and lists and maps of those
	}
	return strings.TrimSpace(b.String())
}
