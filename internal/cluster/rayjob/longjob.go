package rayjob

import (
	"fmt"
	"io"
	"math"
	"time"

	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// longJob is the time from which losing the head costs enough for a warning.
const longJob = 4 * time.Hour

func (r Request) warnOfDuration(e jobtime.Estimate, warn io.Writer) {
	durable := store.IsURI(r.Config.Run.StoragePath) || workload.ResultsOnVolume(r.Config, r.Render)
	for _, warning := range r.durationWarnings(e, durable) {
		fmt.Fprintln(warn, "warning:", warning)
	}
}

// durationWarnings returns the reasons why a job of the predicted length may not finish. durable means that its
// results are on S3 or a claim. A prediction is no reason to reject a job.
func (r Request) durationWarnings(e jobtime.Estimate, durable bool) (warnings []string) {
	seconds := e.Seconds - e.Phase(jobtime.Fetch) // which follows the RayJob's end
	length := "the job is predicted to take " + jobtime.Format(seconds)
	if !e.Complete {
		length += fmt.Sprintf(" if it has %d steps", autoplan.AssumedSteps)
	}
	if deadline := r.Render.ActiveDeadline; deadline > 0 && deadline.Seconds() < seconds {
		const margin = 1.5
		warnings = append(warnings, fmt.Sprintf("%s, but --active-deadline ends it after %s:\n  - shorten the job\n  - or pass --active-deadline %.0fh",
			length, jobtime.Format(deadline.Seconds()), math.Ceil(margin*seconds/time.Hour.Seconds())))
	}
	const durableFix = ":\n  - pass --volume-claim CLAIM\n  - or pass --set run.storage_path=s3://BUCKET/runs --service-account NAME"
	switch infers := r.Config.Train.Infers(); {
	case seconds < longJob.Seconds():
	case !infers && r.Config.Run.Checkpoint.Every == "off":
		warnings = append(warnings, length+", and saves no checkpoints, so any lost pod loses all of its work; pass --set run.checkpoint.every=auto")
	case durable && !infers && r.Render.Package == "" && r.Render.BinaryPath == "" && r.Render.RayCluster == "":
		warnings = append(warnings, fmt.Sprintf("%s, and nothing resubmits it: if the head is lost, or a node is missing for %s, it ends until you resume it:\n"+
			"  - pass --package URI --sidecar, with a zip from gofsdp deploy package, so that KubeRay resubmits it\n  - and to wait longer for a node, raise run.processes.start_within",
			length, jobtime.Format(r.Config.Run.Processes.StartWithin.Seconds())))
	case durable:
	case infers:
		warnings = append(warnings, length+", and its output is only on the head pod, so it is lost with that pod"+durableFix)
	default:
		warnings = append(warnings, length+", and its only checkpoints are on the head pod, so all of its work is lost with that pod"+durableFix)
	}
	return warnings
}
