package initconfig

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
	"github.com/gofsdp/gofsdp/internal/preflight"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
)

// An alternative is a way to train that may be much faster, but changes the result.
type alternative struct {
	flags  string   // of init
	set    []string // what the flags change in the job
	caveat string
	// minCompute is the least share of the run's compute that remains. It rules out most searches.
	minCompute float64
}

const setInt8, setNF4 = "train.lora.base=" + peft.Int8, "train.lora.base=" + peft.NF4

// smallerBases lists the quantized bases that are smaller than the configured one, from the mildest on.
func (ad advisor) smallerBases() (list []alternative) {
	base := ad.cfg.Train.LoRA.Base
	if base == peft.NF4 {
		return nil
	}
	if base != peft.Int8 && ad.Model.Config.Experts.Count == 0 {
		list = append(list, alternative{"--set " + setInt8, []string{setInt8}, "an 8-bit base, which changes results slightly", 0.5})
	}
	return append(list, alternative{"--set " + setNF4, []string{setNF4}, "a 4-bit base, whose effect on quality is unmeasured", 0.5})
}

// alternatives lists those that apply, from the mildest on.
func (ad advisor) alternatives() []alternative {
	const adapterCompute = 0.25 // adapters save the weights' gradients and any recomputation
	switch {
	case ad.Model.IsAdapter:
		return nil
	case ad.cfg.Train.LoRA.Rank > 0:
		return ad.smallerBases()
	case !ad.Model.Pretrained || ad.fixed["train.lora.rank"]: // --lora would not override a rank of 0
		return nil
	}
	lora := []string{fmt.Sprint("train.lora.rank=", loraRank)}
	if ad.defersMerge() {
		lora = append(lora, "train.lora.merge=false")
	}
	list := []alternative{{"--lora", lora, "adapters instead of all weights", adapterCompute}}
	for _, base := range ad.smallerBases() {
		list = append(list, alternative{"--lora " + base.flags, slices.Concat(lora, base.set), "adapters on " + base.caveat, adapterCompute})
	}
	return list
}

// noteMemoryShortage reports a job that fits in no plan, with the mildest alternative that does.
func (ad advisor) noteMemoryShortage(ctx context.Context, job jobtime.Job, shortage error) {
	note := fmt.Sprintf("on %d × %s, %v", job.Config.Scaling.Nodes, job.Hardware.Name, shortage)
	for _, a := range ad.alternatives() {
		if _, err := ad.clusterJob(ctx, a.set...); err == nil {
			note += fmt.Sprintf(". It fits if you repeat init with %s, for %s", a.flags, a.caveat)
			break
		}
	}
	ad.Notes = append(ad.Notes, note)
}

// noteInt8Fits names an int8 base if init chose NF4 for a dense model, and the job does not need it.
func (ad advisor) noteInt8Fits(ctx context.Context) {
	if ad.cfg.Train.LoRA.Base != peft.NF4 || ad.fixed["train.lora.base"] || ad.Model.IsAdapter || ad.Model.Config.Experts.Count > 0 {
		return
	}
	if job, err := ad.clusterJob(ctx, setInt8); err == nil && !(ad.cfg.Train.Generates() && predict.GathersPerToken(job.Chosen.Plan)) {
		ad.Notes = append(ad.Notes, fmt.Sprintf("on %d × %s, an 8-bit base fits too, and changes the model less than the chosen 4-bit one; to use it, repeat init with --set %s",
			job.Config.Scaling.Nodes, job.Hardware.Name, setInt8))
	}
}

// noteClusterJob names what would keep the RayJob from starting, or make it much faster.
// A job that cannot be planned gets no note; gofsdp plan gives the reason.
func (ad advisor) noteClusterJob(ctx context.Context) {
	if len(ad.todo) > 0 {
		return
	}
	ad.noteInt8Fits(ctx)
	defaultCluster := ad.cfg.Scaling.Hardware == "" && !ad.fixed["scaling.num_workers"]
	if defaultCluster && ad.result() == "adapter" && len(ad.alternatives()) == 0 && !ad.fixed[stepsize.LengthKey] {
		return
	}
	job, err := ad.clusterJob(ctx)
	if err != nil {
		if job.Chosen.Plan != nil && !job.Chosen.Fits {
			ad.noteMemoryShortage(ctx, job, err)
		}
		return
	}
	if job.Chosen.Plan.Adapter == nil && job.Results == jobtime.Head &&
		ad.cfg.Run.Checkpoint.Every != "off" && job.PeakBytes > workload.ExampleHeadRoom {
		ad.Notes = append(ad.Notes, fmt.Sprintf("for deploy run, checkpoints and the model need %s on the head's disk, and AWS's example cluster has room for about %s; "+
			"unless your head is larger%s", text.Bytes(job.PeakBytes), text.Bytes(workload.ExampleHeadRoom),
			text.Remedies("set run.storage_path to an S3 URI (s3://BUCKET/runs)", "repeat init with --lora", "set run.checkpoint.every: off")))
	}
	if ad.fixed[stepsize.LengthKey] {
		if advice := job.ShorterLengthAdvice(job.Chosen); advice != "" {
			ad.Notes = append(ad.Notes, advice)
			return // the other comparisons would start from a needlessly slow job
		}
	}
	now, gain := job.Estimate(), 2.0
	if ad.cfg.Train.Generates() { // its jobs take hours, so a third is worth a note
		gain = 1.5
	}
	noteIfFaster := func(flags, caveat string, other jobtime.Job) bool {
		then := other.Estimate()
		if gain*then.Seconds >= now.Seconds {
			return false
		}
		ad.Notes = append(ad.Notes, fmt.Sprintf("on %d × %s, the job is predicted to take %s (%.3g s per step), but %s (%.3g s per step) if you repeat init with %s, for %s",
			job.Config.Scaling.Nodes, now.Hardware, jobtime.Format(now.Seconds),
			now.Step, jobtime.Format(then.Seconds), then.Step, flags, caveat))
		return true
	}
	fixed := now.Phase(jobtime.ColdStart) + now.Phase(progress.Download) + now.Phase(progress.Load)
	canGain := func(compute float64) bool {
		return gain*(fixed+compute*float64(job.Volume().Steps)*job.Chosen.Prediction.Compute) < now.Seconds
	}
	// Without rollouts, a smaller base cannot halve a step that is mostly compute.
	step := job.Chosen.Prediction
	computeBound := job.Chosen.Plan.Adapter != nil && !ad.cfg.Train.Generates() && 3*step.Compute > 2*step.Step
	for _, a := range ad.alternatives() {
		if computeBound || !canGain(a.minCompute) {
			break
		}
		if slices.Contains(a.set, setInt8) { // it seldom gains that much, and a search can take half a minute
			continue
		}
		// A 4-bit base saves only the gathering of frozen weights.
		other, err := ad.clusterJob(ctx, a.set...)
		if err == nil && (noteIfFaster(a.flags, a.caveat, other) || other.Chosen.Prediction.Bottleneck() == "compute") {
			break
		}
	}
	if canGain(1) && job.Chosen.Plan.Adapter == nil {
		for set, other := range preflight.Compressed(job) {
			if noteIfFaster("--set "+strings.Join(set, " --set "), "compressed collectives, which change results slightly", other) {
				break
			}
		}
	}
}
