package hub

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// noticesTimeout bounds the delay that an unreachable Hub causes a run whose model is cached.
const noticesTimeout = 10 * time.Second

// Notices returns the snapshot of a model's commit, after adding the card and license files
// if they were never requested, as by earlier releases and transformers. It uses no network
// otherwise. After an error dir may be incomplete, or not exist.
func Notices(ctx context.Context, id, commit string) (dir string, _ error) {
	repo, err := hfcache.Locate(id + "@" + commit)
	if err != nil {
		return "", err
	}
	dir = repo.Snapshot(commit)
	if hfcache.Exists(filepath.Join(dir, hfcache.CardFile)) || hfcache.Exists(absentMarker(repo, commit, hfcache.CardFile)) {
		return dir, nil
	}
	ctx, cancel := context.WithTimeout(ctx, noticesTimeout)
	defer cancel()
	d := downloader{client: newClient("model", id, nil), repo: repo, commit: commit}
	d.client.hasFallback = true
	files, err := d.client.list(ctx, commit, false)
	if err == nil {
		err = d.fetchNotices(ctx, files)
	}
	if err != nil {
		return dir, fmt.Errorf("%s of %s is not cached: %w", hfcache.CardFile, id, err)
	}
	return dir, nil
}

// fetchNotices downloads the card last, so that its presence implies the license files.
func (d *downloader) fetchNotices(ctx context.Context, files map[string]remoteFile) error {
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if hfcache.IsLicense(name) {
			if err := d.fetchFile(ctx, files[name]); err != nil {
				return err
			}
		}
	}
	if card, ok := files[hfcache.CardFile]; ok {
		return d.fetchFile(ctx, card)
	}
	return writeFile(absentMarker(d.repo, d.commit, hfcache.CardFile), "")
}
