package train

import (
	"cmp"
	"errors"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
)

// stepColumns are the columns that progress.csv has with every objective.
var stepColumns = []string{"step", "loss", "grad_norm", "lr", "tokens", "tokens_per_second", "time_total_s"}

// lossColumns returns the columns of an objective that evaluates its loss, and has these further metrics.
func lossColumns(metrics ...string) []string {
	all := slices.Concat(stepColumns, []string{"eval_loss", "eval_bits_per_byte"}, metrics)
	for _, name := range metrics {
		all = append(all, "eval_"+name)
	}
	return all
}

// recordedSettings returns the settings that decide a Recorder's files, from a configuration given as nested maps by key.
func recordedSettings(config any) Settings {
	tree, _ := config.(map[string]any)
	section, _ := tree["train"].(map[string]any)
	name, _ := section["objective"].(string)
	keys, _ := section["grpo"].(map[string]any)
	rewards, _ := keys["rewards"].([]string)
	updates, _ := keys["updates_per_rollout"].(int)
	iterations, _ := keys["num_iterations"].(int)
	tools, _ := keys["tools"].([]string)
	environment, _ := keys["environment_factory"].(string)
	beta, _ := keys["beta"].(float64)
	maxFailed, _ := keys["max_failed_episodes"].(float64)
	rounds, _ := keys["max_sampling_rounds"].(int)
	advantages, _ := keys["advantages"].(string)
	episode, _ := keys["episode"].(string)
	return Settings{Objective: name, GRPO: grpo.Settings{
		Rewards: rewards, UpdatesPerRollout: updates, Tools: tools, EnvironmentFactory: environment, Beta: beta, MaxFailedEpisodes: maxFailed,
		MaxSamplingRounds: rounds, Episode: episode, Advantages: advantages, NumIterations: iterations,
	}}
}

func columnsFor(config any) []string {
	s := recordedSettings(config)
	return s.objective().columns(s)
}

// readProgress returns the columns and the rows of dir's progress.csv. header is nil unless a Recorder wrote it.
func readProgress(dir *record.Dir) (header []string, rows string) {
	content, _ := os.ReadFile(dir.ProgressFile()) // RewindProgress reports the error
	line, rows, complete := strings.Cut(string(content), "\n")
	header = strings.Split(line, ",")
	if !complete || header[0] != stepColumns[0] || len(missingColumns(header, stepColumns)) > 0 {
		return nil, ""
	}
	return header, rows
}

func missingColumns(header, needed []string) []string {
	return slices.DeleteFunc(slices.Clone(needed), func(c string) bool { return slices.Contains(header, c) })
}

// widenProgress adds missing columns, such as those of a new reward function, to dir's progress.csv, and returns all columns.
func widenProgress(dir *record.Dir, needed []string) ([]string, error) {
	header, rows := readProgress(dir)
	added := missingColumns(header, needed)
	all := slices.Concat(header, added)
	if header == nil || len(added) == 0 {
		return all, nil
	}
	rows = strings.ReplaceAll(rows, "\n", strings.Repeat(",", len(added))+"\n")
	return all, record.WriteFileAtomic(dir.ProgressFile(), []byte(strings.Join(all, ",")+"\n"+rows), 0o666)
}

// Recorder writes a run's metrics into its directory: progress.csv and
// TensorBoard's events with each step, result.json at most once a second and
// at the end. With GRPO it also writes completions.jsonl.
type Recorder struct {
	dir         *record.Dir
	completions *record.Completions // nil unless the objective generates
	progress    *record.Progress
	events      *record.Events
	results     *record.Results

	began, reported time.Time
	tokens          int64
	step            int
	last            record.Metrics
}

// NewRecorder creates the files in dir. config goes into result.json. To record an objective's
// own metrics, it must be the configuration as nested maps, with train.objective.
func NewRecorder(dir *record.Dir, began time.Time, config any) (*Recorder, error) {
	r := &Recorder{dir: dir, began: began, last: record.Metrics{}}
	var err error
	if r.progress, err = dir.CreateProgress(columnsFor(config)...); err != nil {
		return nil, err
	}
	if r.events, err = dir.CreateEvents(); err != nil {
		return nil, errors.Join(err, r.progress.Close())
	}
	if r.results, err = dir.CreateResults(began, config); err != nil {
		return nil, errors.Join(err, r.progress.Close(), r.events.Close())
	}
	return r.withCompletions(config)
}

// withCompletions opens completions.jsonl if the objective generates. It closes r if that fails.
func (r *Recorder) withCompletions(config any) (_ *Recorder, err error) {
	if !recordedSettings(config).Generates() {
		return r, nil
	}
	if r.completions, err = r.dir.OpenCompletions(r.step); err != nil {
		return nil, errors.Join(err, r.progress.Close(), r.events.Close())
	}
	return r, nil
}

// ResumeRecorder is NewRecorder for a run that has completed the steps of done. It drops
// later metrics from existing files, so that no step appears twice.
func ResumeRecorder(dir *record.Dir, began time.Time, config any, done Summary) (r *Recorder, err error) {
	r = &Recorder{dir: dir, began: began, last: record.Metrics{}, step: done.Steps, tokens: done.Tokens}
	if r.results, err = dir.CreateResults(began, config); err != nil {
		return nil, err
	}
	header, err := widenProgress(dir, columnsFor(config))
	if err != nil {
		return nil, err
	}
	if err := dir.RemoveEvents(); err != nil { // they are rebuilt from progress.csv
		return nil, err
	}
	if r.events, err = dir.CreateEvents(); err != nil {
		return nil, err
	}
	r.progress, err = dir.RewindProgress(done.Steps, func(m record.Metrics) error {
		step, at := int64(m["step"]), began.Add(time.Duration(m["time_total_s"]*float64(time.Second)))
		delete(m, "step")
		delete(m, "time_total_s")
		maps.Copy(r.last, m)
		return r.events.Scalars(step, at, m)
	}, header...)
	if err != nil {
		return nil, errors.Join(err, r.events.Close())
	}
	return r.withCompletions(config)
}

// CheckMetrics returns an error if ResumeRecorder could not continue dir's metrics.
func CheckMetrics(dir *record.Dir) error {
	keep := func(record.Metrics) error { return nil }
	header, _ := readProgress(dir)
	if header == nil {
		header = lossColumns()
	}
	p, err := dir.RewindProgress(math.MaxInt, keep, header...)
	if err != nil {
		return err
	}
	return p.Close()
}

// Sync makes progress.csv and completions.jsonl durable.
func (r *Recorder) Sync() error {
	if r.completions != nil {
		return errors.Join(r.progress.Sync(), r.completions.Sync())
	}
	return r.progress.Sync()
}

// Step implements Reporter.
func (r *Recorder) Step(s record.StepReport) error {
	r.tokens += s.Tokens
	r.step = s.Step
	m := record.Metrics{"loss": s.Loss, "grad_norm": s.Norm, "lr": s.LR, "tokens": float64(r.tokens), "tokens_per_second": float64(s.Tokens) / s.Seconds}
	maps.Copy(m, s.Metrics)
	if r.completions != nil {
		for _, g := range s.Groups {
			if err := r.completions.Append(g); err != nil {
				return err
			}
		}
	}
	return r.write(m, s.Step == s.Steps)
}

// Evaluated implements Reporter.
func (r *Recorder) Evaluated(step int, e Evaluation) error {
	m := record.Metrics{}
	if e.Prompts > 0 {
		m["eval_prompts"] = float64(e.Prompts)
	} else if m["eval_loss"] = e.Loss; !math.IsNaN(e.BitsPerByte) {
		m["eval_bits_per_byte"] = e.BitsPerByte
	}
	for name, value := range e.Metrics {
		m["eval_"+name] = value
	}
	return r.write(m, true)
}

// addLoggedColumns adds a column to progress.csv for each metric in m that a reward function logs for the first time.
func (r *Recorder) addLoggedColumns(m record.Metrics) error {
	var added []string
	for name := range m {
		if _, seen := r.last[name]; !seen && grpo.IsLoggedMetric(name) {
			added = append(added, name)
		}
	}
	if added == nil {
		return nil
	}
	slices.Sort(added)
	header, err := widenProgress(r.dir, added)
	if err != nil {
		return err
	}
	widened, err := r.dir.RewindProgress(math.MaxInt, func(record.Metrics) error { return nil }, header...)
	if err != nil {
		return err
	}
	err, r.progress = r.progress.Close(), widened
	return err
}

func (r *Recorder) write(m record.Metrics, now bool) error {
	if err := r.addLoggedColumns(m); err != nil {
		return err
	}
	t := time.Now()
	if err := r.events.Scalars(int64(r.step), t, m); err != nil {
		return err
	}
	for k, v := range m {
		r.last[k] = v
	}
	m["step"], m["time_total_s"] = float64(r.step), t.Sub(r.began).Seconds()
	if err := r.progress.Append(m); err != nil {
		return err
	}
	if !now && t.Sub(r.reported) < time.Second {
		return nil
	}
	r.reported = t
	return r.results.Report(r.step, r.last, false)
}

// SetVideoDamage adds the run's damage, if it has any, to the last result.
func (r *Recorder) SetVideoDamage(d record.VideoDamage) {
	if d.Clips > 0 {
		r.last["damaged_clips"], r.last["repeated_frames"] = float64(d.Clips), float64(d.RepeatedFrames)
	}
}

// WriteHeadline adds a run's headline score to TensorBoard's events, as score/METRIC with its interval and baseline.
func (r *Recorder) WriteHeadline(run *record.Run) (err error) {
	h := score.HeadlineOf(run)
	if h == nil {
		return nil
	}
	tag, now := "score/"+strings.ReplaceAll(h.Metric, " ", "_"), time.Now()
	if h.Before != nil {
		err = r.events.Scalars(int64(h.BeforeStep), now, record.Metrics{tag: *h.Before})
	}
	m := record.Metrics{tag: h.Value}
	if h.Interval != nil {
		m[tag+"_low"], m[tag+"_high"] = h.Interval[0], h.Interval[1]
	}
	if h.Baseline != nil {
		m[tag+"_baseline"] = *h.Baseline
	}
	return errors.Join(err, r.events.Scalars(int64(cmp.Or(run.ExportedStep, r.step)), now, m))
}

// Close writes the last result, marked done, and makes all files durable.
func (r *Recorder) Close() error {
	err := errors.Join(r.results.Report(r.step, r.last, true), r.progress.Close(), r.events.Close())
	if r.completions != nil {
		err = errors.Join(err, r.completions.Close())
	}
	return err
}

// Reporters tells each of them, in order.
type Reporters []Reporter

// Step implements Reporter.
func (rs Reporters) Step(s record.StepReport) error {
	for _, r := range rs {
		if err := r.Step(s); err != nil {
			return err
		}
	}
	return nil
}

// Evaluated implements Reporter.
func (rs Reporters) Evaluated(step int, e Evaluation) error {
	for _, r := range rs {
		if err := r.Evaluated(step, e); err != nil {
			return err
		}
	}
	return nil
}
