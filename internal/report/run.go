// Package report summarizes, compares and lists runs from the files in their run
// directories. It opens no device and contacts no cluster. docs/reference/scoring.md states the
// rule behind each claim.
package report

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/eval/verdict"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

const (
	recordFile  = "run.json"
	configFile  = "config.yaml"
	metricsFile = "progress.csv"
	pageFile    = "report.html"
)

// run is the readable part of a run directory.
type run struct {
	record.Run
	metrics
	name     string
	config   map[string]string // by dotted key; nil if unreadable
	problems []Problem
	episodes []record.CompletionGroup // of the first and the last saved step
	taskRows []TaskRow                // worst first

	fileScore  *score.Headline // only of a file of replies
	fileNotes  []string        // on the limits of that score
	answerRule string          // see record.RepliesSummary
}

// Problem describes a missing or damaged file.
type Problem struct {
	File  string `json:"file"`
	Error string `json:"error"`
}

var errNotRun = errors.New("not a run directory: it has no run.json or progress.csv; list runs with gofsdp runs")

// readRun fails only if neither the record nor the metrics can be opened.
func readRun(read store.ReadFunc, name string) (*run, error) {
	r := &run{name: name}
	recordErr := r.readRecord(read)
	csv, err := read(metricsFile)
	switch {
	case err == nil:
		r.addProblem(metricsFile, r.metrics.parse(string(textfile.Decode(csv)), r.recordedSteps()))
	case errors.Is(recordErr, fs.ErrNotExist):
		return nil, errNotRun
	case recordErr != nil:
		return nil, recordErr
	case r.recordedSteps() > 0 || !errors.Is(err, fs.ErrNotExist): // a run that never trained has no metrics
		r.addProblem(metricsFile, err)
	}
	// During training the record lags behind the metrics, which the attempt has rewound.
	if a := r.lastAttempt(); r.state() == record.Running && lastPhase(a) == "train" {
		r.Attempts[len(r.Attempts)-1].LastStep = max(a.LastStep, r.loss.last().step)
	}
	r.readEarlierMetrics(read)
	text, err := read(configFile)
	if err == nil {
		r.config, err = parseConfig(text)
	}
	if hash, ok := r.ConfigHash.Get(); ok && err == nil && hash != record.Hash(text) {
		err = errors.New("it changed after the run wrote it (config_hash differs)")
	}
	r.addProblem(configFile, err)
	r.readEpisodes(read)
	r.readTaskRows(read)
	return r, nil
}

// readRecord returns an error only if run.json cannot be opened.
func (r *run) readRecord(read store.ReadFunc) error {
	text, openErr := read(recordFile)
	r.addProblem(recordFile, openErr)
	if openErr != nil {
		return openErr
	}
	r.addProblem(recordFile, decodeRecord(text, &r.Run))
	if r.Outcome.State != record.Running {
		return nil
	}
	// Until a run ends, this file has the newer attempts.
	const attemptsFile = "attempts.json"
	var live struct{ Attempts []record.Attempt }
	text, err := read(attemptsFile)
	if err == nil {
		err = json.Unmarshal(text, &live)
	}
	if err == nil {
		r.Attempts = live.Attempts
	} else if !errors.Is(err, fs.ErrNotExist) {
		r.addProblem(attemptsFile, err)
	}
	return nil
}

// decodeRecord decodes one top-level field at a time, so that damage loses only the
// fields that it affects.
func decodeRecord(text []byte, rec *record.Run) error {
	d := json.NewDecoder(bytes.NewReader(textfile.Decode(text)))
	if open, _ := d.Token(); open != json.Delim('{') {
		return errors.New("not a JSON object")
	}
	var damage []string
	for {
		key, err := d.Token()
		if key == json.Delim('}') {
			break
		}
		var value json.RawMessage
		if err != nil || d.Decode(&value) != nil {
			line := 1 + bytes.Count(text[:d.InputOffset()], []byte("\n"))
			damage = append(damage, fmt.Sprintf("truncated or malformed from line %d on", line))
			break
		}
		if json.Unmarshal(fmt.Appendf(nil, "{%q:%s}", key, value), rec) != nil {
			damage = append(damage, fmt.Sprintf("field %q is malformed", key))
		}
	}
	switch format := rec.Format; {
	case format > record.RunFormat:
		*rec = record.Run{}
		return fmt.Errorf("it has format %d, and this program reads up to %d; use a newer gofsdp", format, record.RunFormat)
	case damage != nil:
		return errors.New(strings.Join(damage, "; "))
	case format < 1 || rec.Outcome.State == "":
		return errors.New("not a gofsdp record: it has no format or outcome")
	}
	return nil
}

// parseConfig flattens a configuration without validating it, because other versions
// of gofsdp have other keys.
func parseConfig(text []byte) (map[string]string, error) {
	var tree map[string]any
	if err := yaml.Unmarshal(textfile.Decode(text), &tree); err != nil {
		return nil, errors.New(yaml.FormatError(err, false, false))
	}
	if len(tree) == 0 {
		return nil, errors.New("it is empty")
	}
	flat := map[string]string{}
	flatten(flat, "", tree)
	return flat, nil
}

// isSourceKey reports whether a key belongs to an entry of data.sources. A config has only those that are set.
func isSourceKey(key string) bool { return strings.HasPrefix(key, "data.sources.") }

func flatten(flat map[string]string, prefix string, tree map[string]any) {
	for key, value := range tree {
		switch value := value.(type) {
		case map[string]any:
			flatten(flat, prefix+key+".", value)
		case []any:
			var entries bool // such as those of data.sources, whose keys have their number
			for i, item := range value {
				if entry, ok := item.(map[string]any); ok {
					entries = true
					flatten(flat, fmt.Sprintf("%s%s.%d.", prefix, key, i), entry)
				}
			}
			if !entries {
				var items []string
				for _, item := range value {
					items = append(items, fmt.Sprint(item))
				}
				flat[prefix+key] = fmt.Sprintf("%q", items)
			}
		default:
			flat[prefix+key] = fmt.Sprint(value)
		}
	}
}

func (r *run) addProblem(file string, err error) {
	if errors.Is(err, fs.ErrNotExist) {
		err = errors.New("it is missing")
	}
	if err != nil {
		r.problems = append(r.problems, Problem{file, err.Error()})
	}
}

func (r *run) damaged(file string) bool {
	return slices.ContainsFunc(r.problems, func(p Problem) bool { return p.File == file })
}

// orZero returns the zero value if v is unknown.
func orZero[T any](v record.Value[T]) T {
	value, _ := v.Get()
	return value
}

func (r *run) lastAttempt() record.Attempt {
	if len(r.Attempts) == 0 {
		return record.Attempt{}
	}
	return r.Attempts[len(r.Attempts)-1]
}

func lastPhase(a record.Attempt) string {
	if len(a.Phases) == 0 {
		return ""
	}
	return a.Phases[len(a.Phases)-1].Name
}

// trainingAttempt returns the last attempt that completed a step, or else the last one.
func (r *run) trainingAttempt() record.Attempt {
	last := r.lastAttempt()
	for _, a := range r.Attempts {
		if a.LastStep > a.ResumedStep {
			last = a
		}
	}
	return last
}

// recordedSteps is the last step that progress.csv must have, or 0 if that is unknown.
func (r *run) recordedSteps() int {
	if r.Outcome.State == record.Running {
		return 0
	}
	if a := r.lastAttempt(); a.Phases != nil { // the figures may be those of an earlier attempt
		return a.LastStep
	}
	return int(orZero(r.Figures.Steps))
}

func (r *run) steps() int {
	return max(r.recordedSteps(), r.trainingAttempt().LastStep, r.loss.last().step)
}

func (r *run) state() record.State {
	if r.Outcome.State == "" {
		return "unknown"
	}
	return r.Outcome.State
}

// diverged reports whether the run's losses may be far beyond those of a healthy one.
func (r *run) diverged() bool {
	return len(r.Instabilities) > 0 || r.cause() == exit.CauseNotFinite || verdict.Of(&r.Run).Kind == verdict.Ruined
}

func (r *run) simulated() bool {
	return orZero(r.Device) == "sim" || strings.Contains(orZero(r.Figures.Transport), "simulated")
}
