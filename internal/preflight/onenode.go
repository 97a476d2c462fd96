package preflight

import (
	"context"

	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
)

// nearlyAsFast is the factor by which a job may take longer on one node, and still be advised to use one.
const nearlyAsFast = 1.25

// estimate predicts the time of the whole job, and adds the advice on a cheaper or shorter one.
func (r *Report) estimate() jobtime.Estimate {
	e := r.job().Estimate()
	e.OneNode = r.oneNode
	e.Shorter = r.shorterGRPO(e)
	return e
}

// compareOneNode returns the job on one of its GPU nodes if that is nearly as fast, and otherwise nil.
// A mesh, min_nodes or a checkpoint ties a run to its size.
func (r *Report) compareOneNode(ctx context.Context) *jobtime.OneNode {
	s := r.written.Scaling
	if s.Nodes == 1 || r.device.GPUs == nil || r.budgets[0].limit == 0 || r.problem.Volume().Steps == 0 ||
		s.Sharding.Mesh != "" || s.MinNodes > 0 || r.resumed.Step > 0 || r.written.Run.Checkpoint.ResumeFrom != "" {
		return nil
	}
	now := r.job().Estimate()
	limit := nearlyAsFast * now.Seconds
	if now.Seconds+float64(r.problem.Volume().Steps)*(r.optimisticStepOnOneNode()-now.Step) > limit {
		return nil
	}
	job, err := r.jobOnOneNode(ctx)
	if err != nil { // such as a shortage of memory
		return nil
	}
	then := job.Estimate()
	if then.Seconds > limit {
		return nil
	}
	return &jobtime.OneNode{GPUs: then.GPUs, Seconds: then.Seconds, GPUSeconds: then.GPUSeconds}
}

// optimisticStepOnOneNode returns the seconds of a step if one node did the compute of all, without any
// waiting. It spares long jobs a second search.
func (r *Report) optimisticStepOnOneNode() float64 {
	p, nodes := r.chosen.Prediction, float64(r.cfg.Scaling.Nodes)
	if r.cfg.Train.Generates() { // about half of a decoding pass reads the weights, whatever its rows
		busyNodes := min(nodes, max(float64(r.cfg.Train.GRPO.PromptsPerStep)/float64(r.ranksPerNode()), 1))
		return busyNodes*(p.Step-p.Rollout/2) + p.Rollout/2
	}
	busiest := r.microBatches() * r.problem.Workload().MeanRows(&r.plan.Options)
	balance := r.stepTokens() / float64(busiest*r.cfg.Scaling.Workers)
	return nodes * p.Compute * min(balance, 1)
}

// jobOnOneNode plans the written configuration again, for the ranks of one node.
func (r *Report) jobOnOneNode(ctx context.Context) (jobtime.Job, error) {
	one := r.onOneNode(r.ranksPerNode())
	if err := one.setTarget(&r.problem.Hardware, r.budgets[0].limit); err != nil {
		return jobtime.Job{}, err
	}
	return one.planJob(ctx, predict.Search.Rough)
}

// onOneNode returns a report of the written configuration with that many ranks on one node. It has no target or plan yet.
func (r *Report) onOneNode(ranks int) *Report {
	one := *r
	one.notes = nil
	one.alternatives = nil
	one.problem.Config = r.written
	one.cfg = &one.problem.Config
	one.cfg.Scaling.Workers = ranks
	one.cfg.Scaling.Nodes = 1
	one.local.Data.SequenceLength = r.written.Data.SequenceLength
	one.problem.Volume = func() autoplan.Volume {
		v := r.problem.Volume()
		if one.derived.Choice.Steps > 0 {
			v.Lengths = one.derived.Choice.Lengths
		}
		return one.derived.Choice.Resize(v)
	}
	return &one
}
