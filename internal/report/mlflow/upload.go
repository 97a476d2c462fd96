package mlflow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/record"
)

// MLflow's limits.
const (
	maxMetrics    = 1000 // in a batch
	maxPairs      = 100  // params or tags in a batch
	maxValueBytes = 6000
)

const identityTag = "gofsdp.started"

var statuses = map[record.State]string{record.Succeeded: "FINISHED", record.Failed: "FAILED", record.Interrupted: "KILLED"}

type pair struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

type remoteRun struct {
	Info struct {
		ID         string `json:"run_id"`
		Experiment string `json:"experiment_id"`
		Status     string
		Stage      string `json:"lifecycle_stage"`
		Artifacts  string `json:"artifact_uri"`
	}
	Data struct{ Params, Tags []pair }
}

// uploader brings one MLflow run up to date with a run directory. Every step can be repeated.
type uploader struct {
	*client
	experimentID string
	run          *remoteRun        // nil until it is found or created
	params, tags map[string]string // that the server has
	cursor       cursor
}

// connect checks the address and the credentials, and selects the experiment.
func (u *uploader) connect(ctx context.Context) (err error) {
	id := os.Getenv("MLFLOW_RUN_ID")
	if id == "" {
		u.experimentID, err = u.experiment(ctx)
		return err
	}
	var reply struct{ Run remoteRun }
	if err := u.get(ctx, "runs/get", "run_id", id, &reply); err != nil {
		return fmt.Errorf("MLFLOW_RUN_ID: %w", err)
	}
	if reply.Run.Info.Stage != "active" {
		return fmt.Errorf("MLFLOW_RUN_ID: the run %s is deleted; restore it or unset the variable", id)
	}
	u.adopt(reply.Run)
	return nil
}

func (u *uploader) adopt(r remoteRun) {
	u.run = &r
	u.experimentID = r.Info.Experiment
	u.params = map[string]string{}
	u.tags = map[string]string{}
	for _, p := range r.Data.Params {
		u.params[p.Key] = p.Value
	}
	for _, p := range r.Data.Tags {
		u.tags[p.Key] = p.Value
	}
}

// findRun searches before it creates, so a lost reply or a restart makes no second run.
func (u *uploader) findRun(ctx context.Context, d *runDir) error {
	var reply struct {
		Runs []remoteRun
		Run  remoteRun
	}
	identity := d.identity(ctx)
	err := u.post(ctx, "runs/search", object{
		"experiment_ids": []string{u.experimentID},
		"filter":         fmt.Sprintf("tags.`%s` = '%s'", identityTag, identity),
	}, &reply)
	if len(reply.Runs) > 0 {
		reply.Run = reply.Runs[0]
	} else if err == nil {
		err = u.post(ctx, "runs/create", object{
			"experiment_id": u.experimentID, "run_name": d.name, "start_time": d.Started.UnixMilli(), "tags": []pair{{identityTag, identity}},
		}, &reply)
	}
	if err == nil {
		u.adopt(reply.Run)
	}
	return err
}

// sync uploads what is new in the directory; for a run that has ended, that includes its
// status and files.
func (u *uploader) sync(ctx context.Context, location string) error {
	d, err := readRunDir(ctx, location)
	if err == nil && u.experimentID == "" {
		err = u.connect(ctx)
	}
	if err == nil && u.run == nil {
		err = u.findRun(ctx, d)
	}
	if err != nil {
		return err
	}
	ended, done := d.Ended.Get()
	if err := u.logSettings(ctx, d); err != nil {
		return err
	}
	logMetrics := func(batch []metric) error { return u.logBatch(ctx, "metrics", batch) }
	if err := u.cursor.advance(ctx, location, d.Started, logMetrics); err != nil {
		return err
	}
	update := object{"run_id": u.run.Info.ID, "status": "RUNNING"}
	if !done {
		if u.run.Info.Status != "RUNNING" {
			if err = u.post(ctx, "runs/update", update, nil); err == nil {
				u.run.Info.Status = "RUNNING"
			}
		}
		return err
	}
	if err := logMetrics(d.finalMetrics(ended)); err != nil {
		return err
	}
	update["status"], update["end_time"] = statuses[d.Outcome.State], ended.UnixMilli()
	return cmp.Or(u.post(ctx, "runs/update", update, nil), u.logArtifacts(ctx, location, d.settings["run.s3_encryption"]))
}

// logSettings logs params and tags. Params cannot change, so a setting that a resume has
// changed becomes the tag changed.KEY.
func (u *uploader) logSettings(ctx context.Context, d *runDir) error {
	params, tags := map[string]string{}, d.tags()
	for key, value := range d.settings {
		old, logged := u.params[key]
		_, changed := u.tags["changed."+key]
		if !logged {
			params[key] = value
		} else if changed || old != truncate(value) {
			tags["changed."+key] = value
		}
	}
	return cmp.Or(u.logPairs(ctx, "params", params, u.params), u.logPairs(ctx, "tags", tags, u.tags))
}

// logPairs sends the values that differ from logged, and updates logged.
func (u *uploader) logPairs(ctx context.Context, kind string, values, logged map[string]string) error {
	var pairs []pair
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if old, ok := logged[key]; !ok || old != truncate(values[key]) {
			pairs = append(pairs, pair{key, truncate(values[key])})
		}
	}
	for batch := range slices.Chunk(pairs, maxPairs) {
		if err := u.logBatch(ctx, kind, batch); err != nil {
			return err
		}
		for _, p := range batch {
			logged[p.Key] = p.Value
		}
	}
	return nil
}

func truncate(s string) string { return strings.ToValidUTF8(s[:min(len(s), maxValueBytes)], "") }

func (u *uploader) logBatch(ctx context.Context, kind string, batch any) error {
	return u.post(ctx, "runs/log-batch", object{"run_id": u.run.Info.ID, kind: batch}, nil)
}

// page returns the URL of the run in MLflow's interface.
func (u *uploader) page() string {
	page := fmt.Sprintf("%s/#/experiments/%s/runs/%s", u.base, u.experimentID, u.run.Info.ID)
	if workspace := os.Getenv("MLFLOW_WORKSPACE"); workspace != "" {
		page += "?workspace=" + url.QueryEscape(workspace)
	}
	return page
}

// explain names the server, and the fix for one that cannot be reached.
func (u *uploader) explain(err error) error {
	if errors.As(err, new(networkError)) {
		return fmt.Errorf("MLflow at %s: %w; check MLFLOW_TRACKING_URI and the server", u.base, err)
	} else if err != nil {
		return fmt.Errorf("MLflow at %s: %w", u.base, err)
	}
	return nil
}
