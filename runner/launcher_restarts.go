package runner

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/internal/run/provenance"
	"github.com/gofsdp/gofsdp/internal/run/trainstate"
	"github.com/gofsdp/gofsdp/record"
)

// restarts applies run.failure.max_failures, which counts only since the run last advanced.
type restarts struct {
	limit    int // -1 for none
	used     int
	furthest int // the highest step of a checkpoint, or the number of replies

	exportSkipped bool // in favor of a restart, and no export has followed
}

func (r *restarts) allowed() bool { return r.limit < 0 || r.used < r.limit }

// reached records saved work. Saving the same step again is no advance, so a crash loop ends.
func (r *restarts) reached(position int) {
	if position > r.furthest {
		r.furthest = position
		r.used = 0
	}
}

// withExportHint adds to the run's error how to get the model whose export a restart has replaced.
func (c *coordinator) withExportHint(ctx context.Context, err error) error {
	if err == nil || errors.Is(err, errLauncherBlocked) || !c.restarts.exportSkipped {
		return err
	}
	dir := modelDir
	var flags []string
	if c.checkpoints.ofAdapter {
		dir, flags = adapterDir, []string{"--adapter"}
	} else if c.spec.Config.Train.Export == "bf16" {
		flags = []string{"--precision", "bf16"}
	}
	saved, out := c.location(trainstate.Name(c.checkpoints.newest)), filepath.Base(c.dir.Path())+"-"+dir.name
	command := text.ShellJoin(append([]string{"gofsdp", "checkpoint", "export", saved, out}, flags...)...)
	errs := exit.Split(err)
	last := len(errs) - 1
	hinted := fmt.Errorf("%w; the %s was not exported, but its checkpoint is kept; to export it: %s", errs[last], dir.name, command)
	code := exit.Code(ctx, err)
	return exit.WithCode(exit.WithCause(errors.Join(append(errs[:last:last], hinted)...), exit.Cause(code, err)), code)
}

// listingFile keeps the listing of a RayJob's inputs for KubeRay's retry, which starts a new launcher.
const listingFile = "logs/inputs.json.gz"

func (c *coordinator) keepListing(listing []byte) error {
	c.listing = listing
	if _, rendered := provenance.ManifestDigest().Get(); !rendered || c.dir == nil {
		return nil
	}
	return record.WriteFileAtomic(filepath.Join(c.dir.Path(), listingFile), listing, 0o666)
}

// inheritListing gives an attempt the listing of the earlier ones. A new launcher lists again, unless
// it continues the work of the same manifest, which other data would end.
func (c *coordinator) inheritListing() {
	cfg := &c.spec.Config
	if c.listing == nil && c.previous != nil && sameManifest(c.previous) && c.spec.hasSavedWork() && !changeAllowed(cfg, pathKey(cfg)) {
		saved, err := os.ReadFile(filepath.Join(c.dir.Path(), listingFile))
		if err == nil && decompressJSON(saved, new(fetch.Listing)) == nil {
			c.listing = saved
		}
	}
	c.spec.Listed = c.listing != nil
}
