package train

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train/loader"
	"github.com/gofsdp/gofsdp/internal/train/roles"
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
	r.waitForRanks = env.Barrier
	r.progress = env.Progress
	r.flight = cmp.Or(env.Flight, fsdp.NewFlight())
	// Ranks tokenize and read weights at different speeds. A barrier after each keeps
	// that difference out of the next collective, which has a timeout.
	if err := r.barrier(); err != nil {
		return err
	}
	if r.Engine, err = r.flight.NewEngine(r.Plan, dev, comms); err != nil {
		return loader.ExplainIntegerGEMM(err, "train.lora.base", "set it to full or nf4")
	}
	r.attachForgetting()
	if !loader.IgnoresWeights(dev) {
		if r.images, err = loader.AttachImages(r.Engine, r.weights, r.Data.Images, r.tick); err != nil {
			return err
		}
		r.cacheImageFeatures(env)
		if err = errors.Join(r.setWeights(), r.closeWeights()); err != nil {
			return err
		}
	}
	if err := r.barrier(); err != nil {
		return err
	}
	r.trainer = r.Work.Train.objective().start(r)
	r.best = newBestStep(r.trainer.observations(), r.Data.Fingerprint, r.Resume, r.Plan.Snapshot)
	if err := r.Engine.Refresh(); err != nil || !r.Resume.restoresAtStart() {
		return err
	}
	return r.finishResume()
}

// setWeights sets this rank's part of all weights. A checkpoint has only the trainable ones.
func (r *Run) setWeights() error {
	if err := loader.WriteShards(r.Engine, roles.FrozenInDecoder(&r.Plan.Options), r.initialWeights(r.weights), r.tick); err != nil {
		return err
	}
	if r.Plan.Reference || !r.Resume.restoresAtStart() {
		if err := r.initTrainable(); err != nil {
			return err
		}
	}
	if r.Plan.Reference {
		if err := r.Engine.SaveReference(); err != nil {
			return err
		}
	}
	if r.Resume.restoresAtStart() {
		return r.restorer().weights()
	}
	return nil
}

// initTrainable gives this rank's part of the trainable weights their values before step 1.
func (r *Run) initTrainable() error {
	e := r.Engine
	cfg := r.Model.Config
	if r.Plan.Adapter != nil {
		tensors, err := r.initialAdapter()
		if err != nil {
			return err
		}
		if err := loader.WriteAdapter(e, tensors); err != nil {
			return err
		}
	}
	read, err := r.initialWeightsWithTower(r.weights)
	if err != nil {
		return err
	}
	if r.initial != nil {
		var done func()
		if read, done, err = r.initial.Overlay(read, nil); err != nil {
			return err
		}
		defer done()
		read = peft.Reshape(read, r.initial.Config, cfg)
	}
	read = r.newTokens.Initialize(read, cfg)
	return loader.WriteShards(e, roles.Trained(&r.Plan.Options), func(param string, first int, dst []float32) {
		read(param, first, dst)
		if param == cfg.HeadName() {
			r.rowCopies.apply(head{read, cfg}, first, dst)
		}
	}, r.tick)
}

// initialWeights reads the model's open files, or makes fresh weights if those are nil.
func (r *Run) initialWeights(files *hf.Weights) peft.ReadFunc {
	stored := r.baseModel.Config
	return peft.Reshape(weightsOrRandom(files, stored, uint64(r.Work.Train.Seed)), stored, r.Model.Config)
}

func (r *Run) tick() {
	if r.progress != nil {
		r.progress()
	}
}

// ModelDigests identifies the architecture and the weights that Start will load;
// weights is empty for a fresh model. It reads all weights, and must precede Start. Of an
// adapter, weights is the base's digest, which it verifies, and architecture covers the adapter.
func (r *Run) ModelDigests(ctx context.Context) (architecture, weights string, err error) {
	encoded, err := json.Marshal(r.Model.Config)
	if err != nil || r.weights == nil {
		return record.Hash(encoded), "", err
	}
	if r.layout, err = r.weights.DigestLayout(ctx); err != nil {
		return "", "", err
	}
	r.baseDigest, err = r.weights.Digest(ctx)
	if held := r.originals.weights; held != nil {
		held.Digest = r.baseDigest
	}
	if err == nil && r.Plan.Adapter != nil {
		r.visionDigest, err = r.weights.VisionDigest(ctx)
	}
	if err != nil || r.initial == nil {
		return record.Hash(encoded), r.baseDigest, err
	}
	digest, err := r.initial.Digest()
	err = cmp.Or(err, r.initial.CheckBase(ctx, r.Model.Dir, r.weights, r.baseDigest))
	return record.Hash(append(encoded, digest...)), r.baseDigest, err
}

// TaskDigest identifies the rows of train.task, and is empty without a task.
func (r *Run) TaskDigest() string {
	if r.task.rows == nil {
		return ""
	}
	return hex.EncodeToString(r.task.rows.Fingerprint())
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
