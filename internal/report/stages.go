package report

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// EarlierMetricsFile has the rows of progress.csv that precede the checkpoint of another run.
const EarlierMetricsFile = "earlier_progress.csv"

// EarlierMetrics returns that file for a run that resumes the one in read after step. It is nil unless
// that step had the given loss there. Evaluations of another subset than evalPacks are left out.
func EarlierMetrics(read store.ReadFunc, step int, loss float64, evalPacks int) []byte {
	own, _ := read(metricsFile) // without it no row matches
	earlier, _ := read(EarlierMetricsFile)
	configText, _ := read(configFile)
	config, _ := parseConfig(configText)
	header, _, _ := strings.Cut(string(own), "\n")
	columns := strings.Split(strings.TrimSpace(header), ",")
	out, matches := []byte(header+"\n"), false
	for line := range strings.Lines(string(earlier) + string(own)) {
		cells := strings.Split(strings.TrimSpace(line), ",")
		value := func(column string) float64 {
			if i := slices.Index(columns, column); i >= 0 && len(cells) == len(columns) {
				if v, err := strconv.ParseFloat(cells[i], 64); err == nil {
					return v
				}
			}
			return math.NaN()
		}
		subset := math.IsNaN(value("loss")) && math.IsNaN(value("eval_bits_per_byte")) && math.IsNaN(value("eval_prompts"))
		if value("step") <= float64(step) && strings.HasSuffix(line, "\n") && (!subset || config["train.eval_packs"] == strconv.Itoa(evalPacks)) {
			out = append(out, line...)
			matches = matches || value("step") == float64(step) && math.Abs(value("loss")-loss) <= 1e-5*math.Abs(loss)
		}
	}
	if !matches {
		return nil
	}
	return out
}

// readEarlierMetrics extends the curves to the steps before a resume. Throughput stays this run's own.
func (r *run) readEarlierMetrics(read store.ReadFunc) {
	if r.lastAttempt().ResumedStep == 0 {
		return
	}
	var earlier metrics
	csv, err := read(EarlierMetricsFile)
	if errors.Is(err, fs.ErrNotExist) {
		return
	} else if err == nil {
		err = earlier.parse(string(csv), 0)
	}
	r.addProblem(EarlierMetricsFile, err)
	curves := func(m *metrics) []*series { return append(m.optionalSeries(), &m.loss, &m.fullEval, &m.subsetEval) }
	for i, own := range curves(&r.metrics) {
		*own = curves(&earlier)[i].followedBy(*own)
	}
	for name, own := range r.grpo {
		r.grpo[name] = earlier.grpo[name].followedBy(own)
	}
}

// lastDataChange returns the stage after which a resume changed to the run's data, or the zero Stage.
func (r *run) lastDataChange() (last record.Stage) {
	for _, s := range r.EarlierStages {
		if s.NewData {
			last = s
		}
	}
	return last
}

// currentEvaluations returns the losses on the run's held-out data, without those on earlier data.
func (r *run) currentEvaluations() (full, subset series) {
	change := r.lastDataChange()
	if !change.NewData {
		return r.fullEval, r.subsetEval
	}
	if loss, ok := change.NewDataLoss.Get(); ok {
		full = series{{change.ResumedStep, loss}}
	}
	return append(full, r.fullEval.after(change.ResumedStep)...), r.subsetEval.after(change.ResumedStep)
}

// evaluationAdvice says how to get two comparable evaluations.
func (r *run) evaluationAdvice() string {
	switch {
	case r.config["train.eval_first"] != "true":
		return "Set train.eval_first: true."
	case r.state() != record.Succeeded:
		return finishRun
	}
	return "The evaluation before training is not among this run's files; compare the initial and the exported model with gofsdp eval."
}

// stageNotes describes each earlier stage in a paragraph.
func (r *run) stageNotes() (notes []string) {
	for i, s := range r.EarlierStages {
		var settings []string
		for _, key := range slices.Sorted(maps.Keys(s.Settings)) {
			if slices.Contains([]string{"train.objective", "train.lora.rank", "train.vision.train", "train.epochs", "train.lr"}, key) {
				settings = append(settings, key+"="+s.Settings[key])
			}
		}
		note := fmt.Sprintf("Stage %d of %d (%s).", i+1, len(r.EarlierStages)+1, strings.Join(append(settings, s.Datasets...), ", "))
		for _, line := range s.Results {
			note += strings.TrimPrefix(line, "-")
		}
		if s.NewData {
			note += fmt.Sprintf(" The data changed after step %d, so the losses before and after it are not comparable.", s.ResumedStep)
		}
		notes = append(notes, note)
	}
	return notes
}
