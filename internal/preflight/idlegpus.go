package preflight

import (
	"context"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
)

// localGPUs returns this machine's GPUs if the plan is for them, and otherwise nil.
func (r *Report) localGPUs() *backend.GPUs {
	if r.cluster != nil || r.cfg.Scaling.Hardware != "" || r.budgets[0].source == memoryFlag {
		return nil
	}
	return r.device.GPUs
}

// noteLocalGPUs says if the run could not start on this machine's GPUs, or leaves some idle.
func (r *Report) noteLocalGPUs() {
	gpus := r.localGPUs()
	if why := gpus.Obstacle(r.cfg.Scaling.Workers); why != "" {
		r.notes = append(r.notes, "note: this run cannot start on this machine's GPUs: "+why)
	} else if note := gpus.IdleNote(r.written); note != "" {
		r.notes = append(r.notes, "note: "+note)
	}
}

// offerIdleGPUs follows findRemedies. If the run fits on more of this machine's GPUs, as it is or with
// another remedy, that becomes the first advice.
func (r *Report) offerIdleGPUs(ctx context.Context) {
	ranks := r.localGPUs().MostRanks(r.written)
	if ranks <= r.cfg.Scaling.Workers {
		return
	}
	all := r.onOneNode(ranks)
	if all.setTarget(nil, 0) != nil {
		return
	}
	_, err := all.planJob(ctx, predict.Search.Best)
	flags := fmt.Sprint("--ranks ", ranks)
	if err == nil {
		r.moreGPUs = fmt.Sprintf("On %d of this machine's GPUs it would fit, in %s per GPU: %s", ranks, text.Bytes(all.budgets[0].need), flags)
	} else if !errors.As(err, new(ShortageError)) {
		return
	} else if set := all.mildestRemedy(); set != nil {
		flags += " " + setFlags(set)
		r.moreGPUs = fmt.Sprintf("On %d of this machine's GPUs it would fit with %s", ranks, flags)
	} else {
		return
	}
	r.remedy = "; it fits with " + flags
}
