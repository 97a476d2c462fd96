package rayjob

import (
	"fmt"
	"io"
	"path"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// resolveCheckpoints sets the checkpoint keys whose value auto depends on the flags or on the
// cluster. If a RayJob exists, they follow its choices, so that its config still matches.
func (r Request) resolveCheckpoints(existing *job) {
	if existing == nil {
		r.resolveFinal(r.discardsCheckpoints())
		return
	}
	r.resolveFinal(existing.config().Run.Checkpoint.Final == "never")
	if existing.Annotations[noCheckpointsAnnotation] != "" && r.Config.Run.Checkpoint.Every == "auto" {
		r.turnCheckpointsOff()
	}
}

// resolveFinal turns run.checkpoint.final: auto into never, or back. The pods read auto as always.
func (r Request) resolveFinal(skip bool) {
	if r.autoFinal && skip {
		r.Binding.SetBy("deploy run", "run.checkpoint.final=never")
	} else if r.autoFinal {
		r.Binding.SetBy("deploy run", "run.checkpoint.final=auto")
	}
}

func (r Request) turnCheckpointsOff() { r.Binding.SetBy("deploy run", "run.checkpoint.every=off") }

// discardsCheckpoints reports whether a finished run's checkpoints are on the head's disk and
// are neither fetched nor kept. On an existing cluster, an absolute path may be on a volume.
func (r Request) discardsCheckpoints() bool {
	storage := r.Config.Run.StoragePath
	durable := store.IsURI(storage) || workload.ResultsOnVolume(r.Config, r.Render) || r.Render.RayCluster != "" && path.IsAbs(storage)
	return !durable && !r.Checkpoints && !r.Render.KeepCluster
}

// checkpointRequest returns the flag or key with which the user asked for checkpoints, or "".
func (r Request) checkpointRequest() string {
	c, sources := r.Config.Run.Checkpoint, r.Binding.Sources()
	isSet := func(key string) bool { return sources[key] != config.Source{} }
	switch {
	case r.Checkpoints:
		return "--checkpoints"
	case c.Every != "auto":
		return "run.checkpoint.every"
	case c.Final == "always" && isSet("run.checkpoint.final"):
		return "run.checkpoint.final"
	case isSet("run.checkpoint.num_to_keep"):
		return "run.checkpoint.num_to_keep"
	case c.ScoreAttribute != "none":
		return "run.checkpoint.checkpoint_score_attribute"
	}
	return ""
}

// retryConfig returns the config for --retry. Unlike m's, its final checkpoint follows this command's flags.
func (r Request) retryConfig(m *manifest) (_ string, err error) {
	if skip := r.discardsCheckpoints(); r.autoFinal && m.rayJob != nil && skip != (r.Config.Run.Checkpoint.Final == "never") {
		r.resolveFinal(skip)
		if m, err = renderSized(r, m.onS3); err != nil {
			return "", err
		}
	}
	return m.job.configText(), submission(m.job, r).Check()
}

// warnOfMissingCheckpoints tells a user who attaches which checkpoints the RayJob's creator left out.
func (r Request) warnOfMissingCheckpoints(j *job, warn io.Writer) {
	switch c := r.Config.Run.Checkpoint; {
	case j.Annotations[noCheckpointsAnnotation] != "" && c.Every == "off":
		fmt.Fprintf(warn, "warning: %v trains without checkpoints, because no node had the disk for them\n", j)
	case r.autoFinal && c.Final == "never" && !r.discardsCheckpoints() && !r.Retry:
		fmt.Fprintf(warn, "warning: %v was created without --checkpoints or --keep-cluster, so it saves no final checkpoint\n", j)
	}
}
