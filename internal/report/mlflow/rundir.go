package mlflow

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goccy/go-yaml"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// taggedFields are the parts of run.json that become tags.
var taggedFields = []string{
	"gofsdp", "binary_digest", "outcome", "device", "mesh", "strategy", "model", "data", "deployment.image", "deployment.scheduler", "deployment.manifest_digest",
}

// runDir is what a run directory says now.
type runDir struct {
	record.Run
	name     string
	fields   map[string]string // run.json by dotted path, without unknown values
	settings map[string]string // config.yaml by dotted key
}

func readRunDir(ctx context.Context, location string) (*runDir, error) {
	d := &runDir{name: path.Base(location)}
	text, err := store.ReadFile(ctx, store.Join(location, "run.json"))
	if err != nil {
		return nil, err
	}
	var fields, settings object
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := cmp.Or(decoder.Decode(&fields), json.Unmarshal(text, &d.Run)); err != nil {
		return nil, fmt.Errorf("%s: run.json: %w", location, err)
	}
	if text, err = store.ReadFile(ctx, store.Join(location, "config.yaml")); err != nil {
		return nil, err
	}
	if err := yaml.Unmarshal(text, &settings); err != nil {
		return nil, fmt.Errorf("%s: config.yaml: %s", location, yaml.FormatError(err, false, false))
	}
	d.fields, d.settings = flatten(map[string]string{}, "", fields), flatten(map[string]string{}, "", settings)
	return d, nil
}

// flatten also redacts, because the first release wrote its files without doing so.
func flatten(flat map[string]string, prefix string, tree object) map[string]string {
	for key, value := range tree {
		switch value := value.(type) {
		case object:
			if value["unknown"] == nil {
				flatten(flat, prefix+key+".", value)
			}
		case string:
			flat[prefix+key] = redact.Text(value)
		default:
			text, _ := json.Marshal(value)
			flat[prefix+key] = string(redact.JSON(text))
		}
	}
	return flat
}

// identity returns the tag by which the run is found again: its start time, which copies
// and restarts keep. A run that resumes another, unfinished run has that run's identity.
func (d *runDir) identity(ctx context.Context) string {
	if from := d.settings["run.checkpoint.resume_from"]; from != "" {
		if source, err := readRunDir(ctx, from); err == nil && source.Resumable && source.Started.Before(d.Started) {
			return source.identity(ctx)
		}
	}
	return d.Started.UTC().Format(time.RFC3339Nano)
}

func (d *runDir) tags() map[string]string {
	tags := map[string]string{}
	for key, value := range d.fields {
		if slices.ContainsFunc(taggedFields, func(f string) bool { return key == f || strings.HasPrefix(key, f+".") }) {
			tags[key] = value
		}
	}
	tags["attempts"] = strconv.Itoa(len(d.Attempts))
	tags["outcome.reason"] = d.fields["outcome.reason"]
	tags["outcome.cause"] = d.Outcome.Cause
	if len(d.DatasetRevisions) > 0 { // one tag, because MLflow rejects the @ of these names in a key
		revisions, _ := json.Marshal(d.DatasetRevisions)
		tags["dataset_revisions"] = string(revisions)
	}
	if note := d.fields["note"]; note != "" {
		tags["mlflow.note.content"] = note
	}
	return tags
}

type metric struct {
	Key       string `json:"key"`
	Value     any    `json:"value"`
	Timestamp int64  `json:"timestamp"`
	Step      int64  `json:"step"`
}

// number returns x as protobuf's JSON has it.
func number(x float64) any {
	if math.IsNaN(x) || math.IsInf(x, 0) {
		return strings.NewReplacer("+Inf", "Infinity", "-Inf", "-Infinity").Replace(fmt.Sprint(x))
	}
	return x
}

// finalMetrics returns the numbers that only run.json has.
func (d *runDir) finalMetrics(ended time.Time) (all []metric) {
	step, _ := d.Figures.Steps.Get()
	for key, value := range d.fields {
		name, ok := strings.CutPrefix(key, "figures.")
		if x, err := strconv.ParseFloat(value, 64); ok && err == nil {
			all = append(all, metric{"final/" + name, number(x), ended.UnixMilli(), step})
		}
	}
	if t := d.Task; t != nil {
		all = append(all, taskMetrics(t.Score, ended.UnixMilli(), step)...)
		if t.Before != nil {
			all = append(all, taskMetrics(*t.Before, d.Started.UnixMilli(), 0)...)
		}
	}
	return all
}

func taskMetrics(s record.TaskScore, timestamp, step int64) []metric {
	all := []metric{{"task_accuracy", s.Accuracy, timestamp, step}}
	if s.Text != nil {
		all = append(all, metric{"task_chrf", s.Text.ChrF, timestamp, step})
	}
	if s.Lists != nil {
		all = append(all, metric{"task_item_f1", s.Lists.F1, timestamp, step})
	}
	return all
}

// cursor is a position in progress.csv, after the line last.
type cursor struct {
	offset  int64
	last    string
	columns []string
}

// advance passes the metrics of the complete lines after the cursor to send, in batches,
// and moves past those that were sent. It starts over if a restart has rewound the file:
// timestamps come from the file, so the server drops the points that it has.
func (c *cursor) advance(ctx context.Context, location string, started time.Time, send func([]metric) error) error {
	file, _, err := store.Open(ctx, store.Join(location, "progress.csv"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer file.Close()
	start := c.offset - int64(len(c.last))
	if seeker, ok := file.(io.Seeker); ok {
		_, err = seeker.Seek(start, io.SeekStart)
	} else {
		_, err = io.CopyN(io.Discard, file, start)
	}
	lines := bufio.NewReader(file)
	if c.offset > 0 {
		if line, _ := lines.ReadString('\n'); err != nil || line != c.last {
			*c = cursor{}
			return c.advance(ctx, location, started, send)
		}
	}
	next, batch := *c, []metric(nil)
	for {
		line, err := lines.ReadString('\n')
		if err == nil {
			next.offset, next.last = next.offset+int64(len(line)), line
			cells := strings.Split(strings.TrimRight(line, "\r\n"), ",")
			if next.columns == nil {
				next.columns = cells
			} else {
				batch = appendRow(batch, next.columns, cells, started)
			}
		} else if err != io.EOF {
			return err
		}
		if len(batch) > 0 && (err != nil || len(batch)+len(next.columns) > maxMetrics) {
			if err := send(batch); err != nil {
				return err
			}
			*c, batch = next, batch[:0]
		}
		if err != nil {
			return nil
		}
	}
}

func appendRow(batch []metric, columns, cells []string, started time.Time) []metric {
	first := len(batch)
	step := int64(0)
	at := started
	for i, cell := range cells[:min(len(cells), len(columns))] {
		switch x, err := strconv.ParseFloat(cell, 64); {
		case err != nil: // not measured in this row
		case columns[i] == "step":
			step = int64(x)
		case columns[i] == "time_total_s":
			at = started.Add(time.Duration(x * float64(time.Second)))
		default:
			batch = append(batch, metric{Key: columns[i], Value: number(x)})
		}
	}
	for i := range batch[first:] {
		batch[first+i].Step, batch[first+i].Timestamp = step, at.UnixMilli()
	}
	return batch
}
