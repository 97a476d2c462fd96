package train

import (
	"cmp"
	"context"
	"errors"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/train/loader"
)

// Start allocates the engine of a checked run on dev and sets its weights. It is
// collective. env must be the one given to Check.
func (r *Run) Start(env RankEnv, dev device.Device) (err error) {
	if err := r.OpenRewards(context.Background(), nil); err != nil {
		return err
	}
	if r.Resume != nil {
		r.step = r.Resume.Summary.Steps
	}
	var comms fsdp.Comms
	if env.Ranks > 1 {
		if comms, err = env.Join(r.Plan); err != nil {
			return err
		}
	}
	r.dev = dev
	r.env = env
	r.flight = cmp.Or(env.Flight, fsdp.NewFlight())
	// Ranks tokenize and read weights at different speeds. A barrier after each keeps
	// that difference out of the next collective, which has a timeout.
	if err := env.barrier(); err != nil {
		return err
	}
	if r.Engine, err = r.flight.NewEngine(r.Plan, dev, comms); err != nil {
		return loader.ExplainIntegerGEMM(err, "train.lora.base", "set it to full or nf4")
	}
	r.attachForgetting()
	if !loader.IgnoresWeights(dev) {
		if r.images, err = loader.AttachImages(r.Engine, r.Model.weights, r.Data.Images, env.tick); err != nil {
			return err
		}
		r.cacheImageFeatures(env)
		if err = errors.Join(r.Model.load(r.Engine, r.Resume, env.tick), r.Model.closeWeights()); err != nil {
			return err
		}
	}
	if err := env.barrier(); err != nil {
		return err
	}
	r.trainer = r.Work.Train.objective().start(r)
	r.best = newBestStep(r.trainer.observations(), r.Data.Fingerprint, r.Resume, r.Plan.Snapshot)
	if err := r.Engine.Refresh(); err != nil || !r.Resume.restoresAtStart() {
		return err
	}
	return r.finishResume()
}

// cacheImageFeatures lets the run keep a frozen vision encoder's outputs for the images that it needs again.
func (r *Run) cacheImageFeatures(env RankEnv) {
	if r.images == nil || env.SpareHostBytes == nil {
		return
	}
	reuse := imagefeed.Never
	if r.Work.Train.Generates() {
		reuse = imagefeed.Soon
	} else if epochs := r.EpochsPerStep() * float64(r.Steps()); epochs > 1+r.EpochsPerStep() || r.Work.Train.objective().pairs {
		reuse = imagefeed.NextEpoch // pairs also have a pass of the reference model
	}
	r.images.CacheFeatures(env.SpareHostBytes(r.Plan), reuse)
}
