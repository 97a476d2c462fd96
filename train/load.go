package train

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"

	"github.com/gofsdp/gofsdp/checkpoint"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/record"
)

// Start allocates the engine of a checked run on dev and sets its weights. It is
// collective. place must be the one given to Check.
func (r *Run) Start(place Place, dev device.Device) (err error) {
	var comms fsdp.Comms
	if place.Ranks > 1 {
		if comms, err = place.Join(r.Plan); err != nil {
			return err
		}
	}
	r.dev, r.meet, r.progress = dev, place.Meet, place.Progress
	r.flight = cmp.Or(place.Flight, fsdp.NewFlight())
	// Ranks tokenize and read weights at different speeds. A barrier after each keeps
	// that difference out of the next collective, which has a timeout.
	if err := r.barrier(); err != nil {
		return err
	}
	if r.Engine, err = r.flight.NewEngine(r.Plan, dev, comms); err != nil {
		return err
	}
	if r.Resume != nil {
		err = r.restore(fsdp.MasterWeights)
	} else {
		err = writeShards(r.Engine, r.weights, r.rowCopies, uint64(r.Work.Train.Seed), r.tick)
	}
	if err = errors.Join(err, r.closeWeights()); err != nil {
		return err
	}
	if err := r.barrier(); err != nil {
		return err
	}
	if err := r.Engine.Refresh(); err != nil || r.Resume == nil {
		return err
	}
	return r.restoreOptimizer()
}

func (r *Run) tick() {
	if r.progress != nil {
		r.progress()
	}
}

// ModelDigests identifies the architecture and the weights that Start will load;
// weights is empty for a fresh model. It reads all weights, and must precede Start.
func (r *Run) ModelDigests(ctx context.Context) (architecture, weights string, err error) {
	encoded, err := json.Marshal(r.Model.Config)
	if err != nil || r.weights == nil {
		return record.Hash(encoded), "", err
	}
	// A separate mapping keeps the other ranks' weights out of this one's memory during Start.
	files, err := checkpoint.OpenWeights(r.Model.Dir, r.Model.Config)
	if err != nil {
		return "", "", err
	}
	weights, err = files.Digest(ctx)
	return record.Hash(encoded), weights, errors.Join(err, files.Close())
}

// TaskDigest identifies the rows of train.task, and is empty without a task.
func (r *Run) TaskDigest() string {
	if r.task == nil {
		return ""
	}
	return hex.EncodeToString(r.task.Fingerprint())
}
