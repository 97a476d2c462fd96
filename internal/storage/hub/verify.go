package hub

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/usercache"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// A blob is named after its hash, but a writer that shared its partial file with another node
// may have left other content under that name. So each blob is hashed once, and an empty stamp
// file records that it was correct at that size and modification time.

// stampPaths returns where a blob's stamp may be. The user's cache serves a read-only Hub cache.
func (d *downloader) stampPaths(digest string, blob fs.FileInfo) []string {
	name := fmt.Sprintf("%s-%d-%d", digest, blob.Size(), blob.ModTime().UnixNano())
	paths := []string{filepath.Join(d.repo.Dir, ".verified", name)}
	if cache, err := usercache.Dir(); err == nil {
		paths = append(paths, filepath.Join(cache, "verified", name))
	}
	return paths
}

// stamp records that a blob is correct. If it cannot, the blob is hashed again next time.
func (d *downloader) stamp(digest string, blob fs.FileInfo) {
	for _, path := range d.stampPaths(digest, blob) {
		if writeFile(path, "") == nil {
			return
		}
	}
}

// intact reports whether path, a blob or a snapshot's link to one, exists and has the content
// that the blob's name promises. Other files have no hash, and count as intact. A blob may itself
// be a link into the cache's shared store, whose names are Xet hashes.
func (d *downloader) intact(ctx context.Context, path string) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false
	}
	digest := filepath.Base(path)
	if target, err := os.Readlink(path); err == nil && filepath.Dir(path) != filepath.Join(d.repo.Dir, "blobs") {
		digest = filepath.Base(target)
	}
	stamps := d.stampPaths(digest, info)
	_, damaged := d.damaged.Load(stamps[0])
	switch {
	case !blobName.MatchString(digest), slices.ContainsFunc(stamps, hfcache.Exists):
		return true
	case damaged:
		return false
	}
	switch got, err := hashFile(ctx, path, newHash(digest, info.Size())); {
	case err != nil: // loading the file reports the error later
		return ctx.Err() == nil && !errors.Is(err, fs.ErrNotExist)
	case got == digest:
		d.stamp(digest, info)
	case !d.edited(path):
		d.client.log("warning: %s is damaged: its content does not match its hash", path)
		d.damaged.Store(stamps[0], true)
		return false
	}
	return true
}

// edited reports whether a changed file looks like the user's work: people edit a model's
// config or chat template in the cache.
func (d *downloader) edited(path string) bool {
	ext := filepath.Ext(path)
	if d.client.kind != "model" || ext != ".json" && ext != ".jinja" {
		return false
	}
	content, _ := os.ReadFile(path)
	return json.Valid(content) || ext == ".jinja" && !slices.Contains(content, 0)
}

func hashFile(ctx context.Context, path string, h hash.Hash) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	_, err = io.CopyBuffer(h, withTicks(ctx, f), make([]byte, 1<<20))
	return hex.EncodeToString(h.Sum(nil)), err
}

// firstDamaged returns the path of a damaged file in a model's snapshot, or "".
func (d *downloader) firstDamaged(ctx context.Context, weights bool) string {
	dir := d.repo.Snapshot(d.commit)
	names := slices.Concat(hfcache.MetadataFiles, hfcache.AdapterFiles)
	if weights && hfcache.Exists(filepath.Join(dir, hfcache.WeightsFile)) {
		names = append(names, hfcache.WeightsFile)
	} else if weights {
		shards, _ := hfcache.Shards(dir) // without an index there are no weights to check
		names = append(append(names, hfcache.IndexFile), shards...)
	}
	for _, name := range names {
		if path := filepath.Join(dir, name); hfcache.Exists(path) && !d.intact(ctx, path) {
			return path
		}
	}
	return ""
}
