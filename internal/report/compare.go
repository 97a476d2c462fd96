package report

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"html/template"
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// minPairedRows is the number of rows that runs must share for a paired comparison.
const minPairedRows = 5

// Comparison ranks any number of runs by their headline scores.
type Comparison struct {
	Runs []ComparedRun `json:"runs"`           // in the given order
	Best string        `json:"best,omitempty"` // empty if the scores are not comparable
	// PairedRows is the number of task rows that all runs have scored, or 0 if that is too few to pair.
	PairedRows int      `json:"paired_rows"`
	Warnings   []string `json:"warnings"`

	reports []*Report
	limits  []string // the first Warnings, which are about the ranking
}

// ComparedRun has the settings that differ among the runs.
type ComparedRun struct {
	Entry
	Paired  *Paired `json:"paired,omitempty"`              // nil for the best run
	Failure string  `json:"most_common_failure,omitempty"` // see record.Grade
}

// Paired compares a run's rows with the same rows of the best run.
type Paired struct {
	Difference float64    `json:"difference"` // the mean of the rows' own scores, minus that of the best run
	Interval   [2]float64 `json:"interval"`   // 95%
	Better     int        `json:"better"`     // rows
	Worse      int        `json:"worse"`
}

// CompareAll compares two or more runs.
func CompareAll(reports []*Report) *Comparison {
	var list Listing
	for _, r := range reports {
		e := r.run.listEntry()
		e.Name, e.Settings = r.location, maps.Clone(r.run.config) // base names are often equal
		list = append(list, e)
	}
	list.dropCommonSettings()
	c := &Comparison{Warnings: []string{}, reports: reports}
	for i, e := range list {
		c.Runs = append(c.Runs, ComparedRun{Entry: e})
		if f := reports[i].Failures; f != nil && len(f.Kinds) > 0 && f.Kinds[0].After > 0 {
			c.Runs[i].Failure = f.Kinds[0].Kind
		}
	}
	c.rank()
	c.limits = slices.Clone(c.Warnings)
	warnings := list.warnings()
	if c.PairedRows > 0 { // those rows can be compared
		warnings = slices.DeleteFunc(warnings, func(w string) bool { return strings.HasPrefix(w, tasksDiffer) })
	}
	c.Warnings = append(c.Warnings, warnings...)
	return c
}

// rank finds the best run that has a score, and pairs the others with it.
func (c *Comparison) rank() {
	var scored []int
	for i, r := range c.Runs {
		if r.Score != nil && r.Warning == "" { // damaged weights and leaked scores never win
			scored = append(scored, i)
		}
	}
	if len(scored) < 2 {
		return
	}
	first, best, sameRows := c.Runs[scored[0]], scored[0], true
	var tasks [][]TaskRow
	const taskKey = "train.task.path"
	taskFile := c.reports[scored[0]].run.config[taskKey]
	sameFile := cmp.Or(taskFile, "[]") != "[]"
	for _, i := range scored {
		r := c.Runs[i]
		if r.Score.Metric != first.Score.Metric {
			c.Warnings = append(c.Warnings, fmt.Sprintf("The runs have different scores: %s and %s.", first.Score.Metric, r.Score.Metric))
			return
		}
		if c.reports[i].run.scorerVersion() != c.reports[scored[0]].run.scorerVersion() {
			c.Warnings = append(c.Warnings, "The scorer was corrected between these runs, so none is named the best. "+
				"To compare them, score each again with gofsdp eval --task.")
			return
		}
		sameRows = sameRows && r.scoreFingerprint() == first.scoreFingerprint()
		if r.Score.Beats(c.Runs[best].Score) {
			best = i
		}
		run := c.reports[i].run
		tasks = append(tasks, run.taskRows)
		sameFile = sameFile && run.config[taskKey] == taskFile && run.Data.TaskRows == c.reports[scored[0]].run.Data.TaskRows
	}
	shared := sharedScores(tasks, sameFile)
	if n := len(shared[0]); n >= minPairedRows {
		c.PairedRows = n
		k := slices.Index(scored, best)
		if !sameRows { // the headlines cover different rows
			for other := range shared {
				if total(shared[other]) > total(shared[k]) {
					k = other
				}
			}
			c.Warnings = append(c.Warnings, fmt.Sprintf("The runs' prompts or rows differ. The ranking uses the %s that all have scored, "+
				"and each score all of its run's rows.", text.Count(n, "row")))
		}
		best = scored[k]
		for other, i := range scored {
			if other != k {
				c.Runs[i].Paired = pair(first.Score.Metric, shared[k], shared[other])
			}
		}
	} else if !sameRows {
		c.Warnings = append(c.Warnings, "The runs have scored other rows, so none is named the best. "+
			"To compare them, give all runs one file as train.task.path.")
		return
	}
	c.Best = c.Runs[best].Name
	if s := c.Runs[best].Score; s.Baseline != nil && s.Value <= *s.Baseline {
		c.Warnings = append(c.Warnings, "Even the best run does not beat the baseline.")
	}
}

// scorerVersion is that of the headline score.
func (r *run) scorerVersion() int {
	if r.Task != nil {
		return r.Task.ScorerVersion
	}
	return r.GRPO.ScorerVersion
}

// scoreFingerprint is equal for runs whose headline scores cover the same rows.
func (e Entry) scoreFingerprint() string {
	return cmp.Or(e.TaskFingerprint, e.RewardFingerprint, e.DataFingerprint)
}

// sharedScores returns each task's scores of the rows that all have, in one order. A row that a task repeats counts once.
// sameFile says that all tasks are from one file, whose rows they may have formatted differently.
func sharedScores(tasks [][]TaskRow, sameFile bool) [][]float64 {
	key := func(r TaskRow) [2]string { return [2]string{cmp.Or(r.Question, r.Prompt), r.Expected} }
	if isAmbiguous(tasks[0], key) { // as if only their images differ
		key = func(r TaskRow) [2]string { return [2]string{r.Where + cmp.Or(r.Question, r.Prompt), r.Expected} }
	}
	shared := scoresByKey(tasks, key)
	if len(shared[0]) < minPairedRows && (sameFile || placesAgree(tasks)) { // as if the instruction or the format of the answers differs
		return scoresByKey(tasks, func(r TaskRow) [2]string { return [2]string{r.Where} })
	}
	return shared
}

// placesAgree reports whether a file and line has the same expected answer in all tasks.
func placesAgree(tasks [][]TaskRow) bool {
	expected := map[string]string{}
	for _, row := range slices.Concat(tasks...) {
		if other, ok := expected[row.Where]; ok && other != row.Expected {
			return false
		}
		expected[row.Where] = row.Expected
	}
	return true
}

// scoresByKey is sharedScores for rows that key identifies.
func scoresByKey(tasks [][]TaskRow, key func(TaskRow) [2]string) [][]float64 {
	byRow := map[[2]string][]float64{}
	for i, rows := range tasks {
		for _, row := range rows {
			if k := key(row); len(byRow[k]) == i {
				byRow[k] = append(byRow[k], row.Score)
			}
		}
	}
	shared := make([][]float64, len(tasks))
	for _, row := range tasks[0] {
		if scores := byRow[key(row)]; len(scores) == len(tasks) {
			for i, s := range scores {
				shared[i] = append(shared[i], s)
			}
		}
		delete(byRow, key(row))
	}
	return shared
}

// isAmbiguous reports whether rows with one key have different replies, so that the key misses a part of their input.
func isAmbiguous(rows []TaskRow, key func(TaskRow) [2]string) bool {
	seen := map[[2]string]TaskRow{}
	for _, row := range rows {
		if other, ok := seen[key(row)]; ok && (other.Reply != row.Reply || other.Prompt != row.Prompt) {
			return true
		}
		seen[key(row)] = row
	}
	return false
}

func total(values []float64) (sum float64) {
	for _, v := range values {
		sum += v
	}
	return sum
}

func pair(metric string, best, own []float64) *Paired {
	p, differences := &Paired{}, make([]float64, len(own))
	wasRight, isRight := make([]bool, len(own)), make([]bool, len(own))
	for i := range own {
		differences[i], wasRight[i], isRight[i] = own[i]-best[i], best[i] == 1, own[i] == 1
		if own[i] > best[i] {
			p.Better++
		} else if own[i] < best[i] {
			p.Worse++
		}
	}
	p.Difference, p.Interval = stats.MeanInterval(differences)
	if metric == score.Accuracy { // it keeps a width when few rows differ
		p.Interval = score.PairedChange(wasRight, isRight).Interval
	}
	return p
}

// againstBest describes the paired difference of run r.
func (c *Comparison) againstBest(r ComparedRun) string {
	p := r.Paired
	if r.Name == c.Best {
		return "best"
	} else if p == nil {
		return "-"
	}
	signed := func(x float64) string {
		if r.Score.Metric == score.Accuracy {
			return fmt.Sprintf("%+.1f", 100*x)
		} else if x >= 0 {
			return "+" + score.Format(r.Score.Metric, x)
		}
		return score.Format(r.Score.Metric, x)
	}
	difference, verdict := signed(p.Difference), "no clear difference"
	if r.Score.Metric == score.Accuracy {
		difference += " points"
	}
	if p.Difference == 0 {
		verdict = "tie"
	} else if p.Interval[1] < 0 {
		verdict = "worse"
	} else if p.Interval[0] > 0 {
		verdict = "better by row"
	}
	return fmt.Sprintf("%s (%s to %s), %s", difference, signed(p.Interval[0]), signed(p.Interval[1]), verdict)
}

func (c *Comparison) scoreTable() score.Table {
	t := score.Table{Title: "Scores", Header: []string{"Run", "Score (95% CI)", "Baseline", "Against the best", "Most common failure"}}
	if c.PairedRows > 0 {
		t.Title += ", with the mean difference per row over " + text.Count(c.PairedRows, "paired row")
	}
	for _, r := range c.Runs {
		name := r.Name
		if r.State != record.Succeeded {
			name += " (" + r.outcome() + ")"
		}
		t.Rows = append(t.Rows, []string{name, scoreCell(r.Score), baselineCell(r.Score), c.againstBest(r), cmp.Or(r.Failure, "-")})
	}
	return t
}

// settingTable has a row for each key, since runs often differ in more keys than there are runs.
func (c *Comparison) settingTable() score.Table {
	t, keys := score.Table{Title: "Settings that differ", Header: []string{"Setting"}}, map[string]string{}
	for _, r := range c.Runs {
		t.Header = append(t.Header, r.Name)
		maps.Copy(keys, r.Settings)
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		row := []string{key}
		for _, r := range c.Runs {
			row = append(row, truncate(r.setting(key), 40))
		}
		t.Rows = append(t.Rows, row)
	}
	return t
}

func (c *Comparison) printScores(p *printer) {
	t := c.scoreTable()
	p.heading(t.Title)
	p.table(t.Header, t.Rows)
}

func (c *Comparison) print(p *printer) {
	c.printScores(p)
	if t := c.settingTable(); t.Rows == nil {
		p.heading("No setting differs")
	} else {
		p.heading(t.Title)
		p.table(p.labels(t.Header), t.Rows)
	}
	if len(c.Warnings) > 0 {
		p.heading("Limits of this comparison")
	}
	for _, warning := range c.Warnings {
		p.item("Warning", warning)
	}
	for _, r := range c.Runs {
		for _, problem := range r.Problems {
			p.item("Damaged", r.Name+"/"+problem.File+": "+problem.Error)
		}
	}
}

// curveColors are classes of the page's style. Beyond their number, lines repeat them with dashes.
var curveColors = []string{"blue", "orange", "purple", "green", "red", "teal", "gray"}

// charts overlays the runs' curves. It leaves out those that no run has.
func (c *Comparison) charts() (charts []chart) {
	for _, kind := range []struct {
		title  string
		points func(*run) series
	}{
		{"Held-out loss", func(r *run) series {
			if len(r.subsetEval) > len(r.fullEval) {
				return r.subsetEval
			}
			return r.fullEval
		}},
		{"Held-out reward", func(r *run) series { return r.grpo["eval_reward"] }},
		{"Training reward", func(r *run) series { return r.grpo["reward"] }},
		{"Training loss", func(r *run) series {
			if r.isGRPO() { // it does not fall as the model learns
				return nil
			}
			return r.loss
		}},
		{"Learning rate", func(r *run) series { return r.lr }},
	} {
		var curves []curve
		for i, r := range c.reports {
			class := curveColors[i%len(curveColors)]
			if i/len(curveColors)%2 == 1 {
				class += " dashed"
			}
			curves = append(curves, curve{Label: r.location, Class: class, points: kind.points(r.run)})
		}
		if overlaid := new(run).newChart(kind.title, false, curves...); len(overlaid.Curves) > 0 {
			charts = append(charts, overlaid)
		}
	}
	return charts
}

// WritePage writes the comparison as an HTML page.
func (c *Comparison) WritePage(ctx context.Context, location string) error {
	t, err := parseTemplates()
	if err != nil {
		return err
	}
	var page bytes.Buffer
	err = t.ExecuteTemplate(&page, "comparison", struct {
		*Comparison
		Style            template.CSS
		Scores, Settings score.Table
		Charts           []chart
	}{c, template.CSS(pageStyle), c.scoreTable(), c.settingTable(), c.charts()})
	if err != nil {
		return err
	} else if store.IsURI(location) {
		return store.WriteFile(ctx, location, page.Bytes())
	}
	return atomicfile.WriteOutput(location, pageKind, atomicfile.Content(page.Bytes()))
}
