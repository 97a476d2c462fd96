package runner

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/text"
	"github.com/gofsdp/gofsdp/internal/trainstate"
	"github.com/gofsdp/gofsdp/record"
)

// retention is which checkpoints a run keeps.
type retention int

const (
	keepNone       retention = iota // it saves none
	keepNewest                      // the disk has no space for more
	keepConfigured                  // as run.checkpoint says
)

// checkSpace checks the disk that will receive the exported model, and decides
// which checkpoints it also keeps.
func (r *rank) checkSpace() (_ retention, err error) {
	need, free := r.run.DiskBytes(), r.spec.FreeBytes
	if r.spec.URI != "" {
		if need > free {
			return keepNone, fmt.Errorf("run.storage_path: the exported model needs %s in the launcher's temporary directory until it is uploaded, but %s is free; set TMPDIR to a larger disk", text.Bytes(need), text.Bytes(free))
		}
		if r.cfg.Run.Checkpoint.Every == "off" {
			return keepNone, nil
		}
		return keepConfigured, nil
	}
	if !r.spec.Cluster {
		free, err = record.FreeSpace(r.cfg.Run.StoragePath)
		if err := cmp.Or(err, record.CheckSpace(r.cfg.Run.StoragePath, need)); err != nil {
			return keepNone, err
		}
	} else if need > free {
		return keepNone, fmt.Errorf("run.storage_path: the exported model needs %s, but %s on %s has %s free; free some space or choose another path",
			text.Bytes(need), r.cfg.Run.StoragePath, r.spec.Launcher, text.Bytes(free))
	}
	d := diskBudget{
		free: free + r.spec.CheckpointBytes, reserved: r.spec.ReservedBytes,
		checkpoint: trainstate.BytesPerParameter * r.run.Model.Config.NumParams(), exports: need,
	}
	if !r.spec.Cluster {
		d.reserved = evictionReserve(r.cfg.Run.StoragePath)
	}
	if r.spec.CheckpointBytes == 0 {
		d.exports += need // an interrupted run's export stays until the final one
	}
	keep, problem := d.fit(r.cfg.Run)
	switch {
	case problem == "":
	case r.cfg.Run.Checkpoint.Every != "auto":
		return keepNone, errors.New("run.checkpoint.every: " + problem)
	case keep == keepNewest:
		r.printf("warning: keeping only the newest checkpoint: %s\n", problem)
	default:
		r.printf("warning: checkpoints are off: %s\n", problem)
	}
	return keep, nil
}

// diskBudget has the sizes, in bytes, that decide which checkpoints fit.
type diskBudget struct {
	free       int64 // including the run's existing checkpoints
	reserved   int64 // see evictionReserve
	checkpoint int64
	exports    int64
}

// fit returns the retention that fits and, if that is not the configured one, the reason.
// Only every: auto leaves the reserve free, because an explicit interval would fail instead.
func (d diskBudget) fit(run config.Run) (_ retention, problem string) {
	c := run.Checkpoint
	if c.Every == "off" {
		return keepNone, ""
	}
	count := max(c.NumToKeep, 1) + 1 // the oldest is deleted only after the next is durable
	if c.ScoreAttribute != "none" {
		count++
	}
	need, free, note := int64(count)*d.checkpoint+d.exports, d.free, ""
	if c.Every == "auto" && d.reserved > 0 {
		free, note = max(free-d.reserved, 0), " (less the 10% below which Kubernetes evicts pods)"
	}
	if need <= free {
		return keepConfigured, ""
	}
	problem = fmt.Sprintf("%d checkpoints of %s and the model need %s, but %s has %s free%s; free some space or lower run.checkpoint.num_to_keep",
		count, text.Bytes(d.checkpoint), text.Bytes(need), run.StoragePath, text.Bytes(free), note)
	if 2*d.checkpoint+d.exports <= free {
		return keepNewest, problem
	}
	return keepNone, problem
}
