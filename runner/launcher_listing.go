package runner

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// listingFile keeps the listing of a run's remote inputs for the launchers that resume it.
const listingFile = fetch.ListingFile

// listingOrigin says who has made the listing that the launcher holds.
type listingOrigin int

const (
	notListed       listingOrigin = iota
	earlierLauncher               // of the run that is resumed, whose config may differ
	earlierAttempt                // of this launcher
)

// saveListing is called when an attempt has passed its checks, so that a rejected resume replaces nothing.
func (c *coordinator) saveListing() error {
	if c.listingOrigin != earlierAttempt {
		return nil
	}
	return record.WriteFileAtomic(filepath.Join(c.dir.Path(), listingFile), c.listing, 0o666)
}

// inheritListing gives an attempt the listing of the earlier ones, or else that of the run whose work it continues.
func (c *coordinator) inheritListing(ctx context.Context) error {
	if c.listing == nil && c.spec.hasSavedWork() {
		var run string
		if from := c.spec.Resume; from.Step > 0 && from.OwnBytes == 0 {
			run = parentOf(from.Dir)
		} else {
			run = c.dir.Path()
		}
		saved, err := store.ReadFile(ctx, store.Join(run, listingFile))
		if store.IsOutage(err) {
			return fmt.Errorf("run.checkpoint.resume_from: %w", err)
		}
		if err == nil && decompressJSON(saved, new(fetch.Listing)) == nil {
			c.listing = saved
			c.listingOrigin = earlierLauncher
		}
	}
	c.spec.Listed = c.listingOrigin
	return nil
}
