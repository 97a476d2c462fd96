package report

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Diff is what changed between two runs.
type Diff struct {
	A        Entry          `json:"a"`
	B        Entry          `json:"b"`
	Inputs   []InputChange  `json:"inputs"`
	Unknown  []InputChange  `json:"not_compared"` // unknown in at least one run
	Results  []ResultChange `json:"results"`
	Warnings []string       `json:"warnings"`
	Scores   *Comparison    `json:"scores"`
}

// InputChange is an input's value in two runs.
type InputChange struct {
	Group string               `json:"group"`
	Name  string               `json:"name"`
	A     record.Value[string] `json:"a"`
	B     record.Value[string] `json:"b"`
}

// ResultChange is a result in two runs. A or B is nil if that run did not measure it.
type ResultChange struct {
	Name    string  `json:"name"`
	A       *Result `json:"a"`
	B       *Result `json:"b"`
	Verdict string  `json:"verdict"`
}

// Defaults are the values that a run uses for settings that its configuration leaves open.
type Defaults struct {
	Config     []byte                      // YAML with the default of every key
	MicroBatch func(batch, seqLen int) int // for a rank's batch, when train.micro_batch is 0
}

// Compare returns the changes from a to b.
func Compare(a, b *Report, defaults Defaults) *Diff {
	d := &Diff{A: a.Entry, B: b.Entry, Inputs: []InputChange{}, Unknown: []InputChange{}, Results: []ResultChange{}, Warnings: []string{}}
	d.A.Name, d.B.Name = a.location, b.location // base names are often equal
	d.Scores = CompareAll([]*Report{a, b})
	d.compareInputs(a.run, b.run, defaults)
	incomparable := d.checkWorkloads(a.run, b.run)
	for _, result := range slices.Concat(a.Results, b.Results) {
		if slices.ContainsFunc(d.Results, func(c ResultChange) bool { return c.Name == result.Name }) {
			continue
		}
		c := ResultChange{Name: result.Name, A: a.result(result.Name), B: b.result(result.Name)}
		switch {
		case d.Scores.PairedRows > 0 && a.run.Task != nil && c.Name == a.run.taskResults()[0].Name: // the headline has one verdict
			c.Verdict = "see the paired difference"
		case c.A == nil || c.B == nil || slices.Contains(incomparable, c.Name):
			c.Verdict = "not comparable"
		case c.A.Value == c.B.Value:
			c.Verdict = "identical"
		case c.A.Range == nil || c.B.Range == nil:
			c.Verdict = "spread unknown"
		case c.A.Range[0] <= c.B.Range[1] && c.B.Range[0] <= c.A.Range[1]:
			c.Verdict = "within spread"
		default:
			c.Verdict = "beyond spread"
		}
		d.Results = append(d.Results, c)
	}
	return d
}

func (r *Report) result(name string) *Result {
	for _, result := range r.Results {
		if result.Name == name {
			return &result
		}
	}
	return nil
}

func (d *Diff) compareInputs(a, b *run, defaults Defaults) {
	keys, _ := parseConfig(defaults.Config) // without them, a missing key is unknown
	inputsA, inputsB := a.inputs(), b.inputs()
	union := maps.Clone(inputsA)
	maps.Copy(union, inputsB)
	for _, key := range union.keys() {
		c := InputChange{key.group, key.name, a.lookup(inputsA, key, keys), b.lookup(inputsB, key, keys)}
		if key.name == "train.micro_batch" && c.A != c.B {
			c.A, c.B = a.resolveMicroBatch(c.A, defaults), b.resolveMicroBatch(c.B, defaults)
		}
		switch {
		case c.A.Reason() != "" || c.B.Reason() != "" || c.A == c.B && (a.lacksText(key.name, c.A) || b.lacksText(key.name, c.B)):
			d.Unknown = append(d.Unknown, c)
		case c.A != c.B:
			d.Inputs = append(d.Inputs, c)
		}
	}
}

// resolveMicroBatch replaces a train.micro_batch of 0 with the size that the run used.
func (r *run) resolveMicroBatch(value record.Value[string], defaults Defaults) record.Value[string] {
	batch, _ := strconv.Atoi(r.config["train.batch"])
	seqLen, _ := strconv.Atoi(r.config["data.sequence_length"])
	ranks := r.trainingAttempt().Ranks
	if value != record.Known("0") || ranks < 1 || batch < 1 || seqLen < 1 {
		return value
	}
	return record.Known(strconv.Itoa(defaults.MicroBatch((batch+ranks-1)/ranks, seqLen))) // a batch may be padded
}

// lookup also interprets an input's absence: an unset variable, or a configuration key
// that is newer than the run.
func (r *run) lookup(inputs inputSet, key inputKey, defaults map[string]string) record.Value[string] {
	_, hasRay := orZero(r.Deployment).Ray.Get()
	hasSettings := slices.ContainsFunc(r.trainingAttempt().Nodes, func(n record.Node) bool { return n.Software.Reason() == "" })
	switch value, hasDefault := defaults[key.name]; {
	case inputs[key] != nil:
	case key.group == "config" && hasDefault && !r.damaged(configFile):
		return record.Known(value)
	case isSourceKey(key.name) && !r.damaged(configFile), strings.HasPrefix(key.name, packagePrefix) && r.GRPO.Python != "",
		strings.HasPrefix(key.name, settingPrefix) && hasSettings, strings.HasPrefix(key.name, runtimeEnvPrefix) && hasRay:
		return record.Known(unset)
	}
	return inputs.value(key)
}

// named returns those of the names that are among the changes.
func named(changes []InputChange, names ...string) (found []string) {
	for _, c := range changes {
		if slices.Contains(names, c.Name) {
			found = append(found, c.Name)
		}
	}
	return found
}

// checkWorkloads adds warnings and returns the names of the results that they affect.
func (d *Diff) checkWorkloads(a, b *run) (incomparable []string) {
	warn := func(message string, results ...string) {
		d.Warnings, incomparable = append(d.Warnings, message), append(incomparable, results...)
	}
	for _, r := range d.Scores.Runs {
		if r.Warning != "" {
			warn(r.Name + ": " + r.Warning)
		}
	}
	warnSpeed := func(reason string) { warn("Speed is not comparable: "+reason+".", "tokens/s", "MFU", "examples/s") }
	workload := []string{"family", "parameters", "data.sequence_length", "train.batch", "train.precision"}
	if a.isGRPO() || b.isGRPO() {
		workload = append(workload, "train.objective", "train.grpo.prompts_per_step", "train.grpo.num_generations", "train.grpo.max_completion_length")
	}
	switch changed := named(d.Inputs, append(workload, "architecture digest")...); {
	case changed != nil:
		warnSpeed("the workloads differ in " + strings.Join(changed, ", "))
	case a.simulated() || b.simulated():
		warnSpeed("a run used simulated GPUs")
	case min(len(a.steadyThroughput()), len(b.steadyThroughput())) < minTimedSteps:
		warnSpeed(fmt.Sprintf("a run timed fewer than %d steps after warm-up", minTimedSteps))
	case a.config == nil || b.config == nil || named(d.Unknown, workload...) != nil:
		warnSpeed("a run's workload is unknown")
	}
	if a.isGRPO() && b.isGRPO() && named(d.Inputs, "fingerprint", "reward fingerprint") != nil {
		warn(rewardsDiffer)
		for _, result := range a.grpoResults() {
			incomparable = append(incomparable, result.Name)
		}
	} else if named(d.Inputs, "fingerprint", "tokenizer digest") != nil {
		warn(lossesDiffer, "training loss", "held-out loss")
	}
	if named(d.Inputs, "task fingerprint") != nil {
		if d.Scores.PairedRows == 0 {
			warn(tasksDiffer)
		}
		d.Warnings = append(d.Warnings, d.Scores.limits...)
		for _, result := range a.taskResults() {
			incomparable = append(incomparable, result.Name)
		}
	}
	return incomparable
}

func (d *Diff) print(p *printer) {
	p.table([]string{"", "Run", "Outcome", "Steps", "Note"}, [][]string{
		{"A", d.A.Name, d.A.outcome(), fmt.Sprint(d.A.Steps), d.A.Note},
		{"B", d.B.Name, d.B.outcome(), fmt.Sprint(d.B.Steps), d.B.Note},
	})
	if d.A.Score != nil || d.B.Score != nil {
		d.Scores.printScores(p)
	}
	var rows [][]string
	for _, c := range d.Inputs {
		a, b := abbreviate(orZero(c.A)), abbreviate(orZero(c.B))
		if a == b {
			a, b = orZero(c.A), orZero(c.B)
		}
		rows = append(rows, []string{c.Group, c.Name, a + " → " + b}) // one long value must not pad all rows
	}
	p.table([]string{"Group", "Changed input", "A → B"}, rows)
	if rows == nil {
		p.heading("No recorded input changed")
	}
	rows = nil
	for _, c := range d.Results {
		rows = append(rows, []string{c.Name, resultCell(c.A), resultCell(c.B), c.change()})
	}
	p.table([]string{"Result", "A", "B", "Change"}, rows)
	if len(d.Warnings)+len(d.A.Problems)+len(d.B.Problems) > 0 {
		p.heading("Limits of this comparison")
	}
	for _, warning := range d.Warnings {
		p.item("Warning", warning)
	}
	for _, e := range []Entry{d.A, d.B} {
		for _, problem := range e.Problems {
			p.item("Damaged", e.Name+"/"+problem.File+": "+problem.Error)
		}
	}
	if len(d.Unknown) > 0 {
		p.heading("Not compared, because unknown or redacted in A or B")
	}
	unknown := map[string][]string{}
	for _, c := range d.Unknown {
		unknown[c.Group] = append(unknown[c.Group], c.Name)
	}
	for _, group := range groups {
		p.item(group, truncate(strings.Join(unknown[group], ", "), 300))
	}
}

var digest = lazyregexp.New(`\b([0-9a-f]{12})[0-9a-f]{28,}\b`)

func abbreviate(value string) string { return cmp.Or(digest.ReplaceAllString(value, "$1"), `""`) }

func resultCell(r *Result) string {
	if r == nil {
		return "not measured"
	}
	return strings.TrimSpace(r.Text() + " " + r.Spread())
}

func (c ResultChange) change() string {
	switch {
	case !strings.Contains(c.Verdict, "spread"):
		return c.Verdict
	case c.A.Unit == "fraction":
		return fmt.Sprintf("%+.1f points, %s", 100*(c.B.Value-c.A.Value), c.Verdict)
	case c.A.Unit == "reward": // it may be 0 or negative
		return fmt.Sprintf("%+.4f, %s", c.B.Value-c.A.Value, c.Verdict)
	case c.A.Value == 0:
		return c.Verdict
	}
	relative := 100 * (c.B.Value/c.A.Value - 1)
	if math.Abs(relative) < 0.05 {
		return "under 0.1%, " + c.Verdict
	}
	return fmt.Sprintf("%+.1f%%, %s", relative, c.Verdict)
}

// lacksText reports whether a credential may have been removed from an input. A prompt may have the mark of its own.
func (r *run) lacksText(key string, value record.Value[string]) bool {
	isWhole := r.Redacted != nil && redact.IsPromptKey(key) && !slices.Contains(r.Redacted, key)
	return !isWhole && strings.Contains(orZero(value), redact.Mark)
}
