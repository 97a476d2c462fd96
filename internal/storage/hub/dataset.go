package hub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// locateDataset returns the cache location of OWNER/NAME@REVISION.
func locateDataset(name string) (hfcache.Repo, error) {
	repo, err := hfcache.Locate(name)
	repo.Dir = filepath.Join(filepath.Dir(repo.Dir), "datasets--"+strings.ReplaceAll(repo.ID, "/", "--"))
	return repo, err
}

// PinDataset resolves OWNER/NAME@REVISION to a commit. Datasets change more often than
// models, so it asks the Hub even if the branch is cached, and settles for the cached
// commit only if the Hub is unavailable. log may be nil.
func PinDataset(ctx context.Context, name string, log func(string, ...any)) (commit string, err error) {
	repo, err := locateDataset(name)
	if err != nil || commitHash.MatchString(repo.Revision) {
		return repo.Revision, err
	}
	c := newClient("dataset", repo.ID, log)
	cached, cacheErr := repo.Commit()
	c.hasFallback = cacheErr == nil
	commit, err = c.commit(ctx, repo.Revision)
	if err == nil {
		_ = writeFile(repo.Ref(), commit) // a complete cache may be read-only
	} else if unavailable(err) {
		if cacheErr != nil {
			return "", datasetNotCached(repo, repo.Revision, "it is not", err)
		}
		if !offline() {
			c.log("warning: %v; using the cached revision %.8s of %s", err, cached, repo.ID)
		}
		return cached, nil
	}
	return commit, withFix(ctx, err)
}

func datasetNotCached(repo hfcache.Repo, revision, what string, cause error) error {
	return fmt.Errorf("%s cached in %s (%s), and %w; %s", what, filepath.Dir(repo.Dir), repo.Origin, cause,
		fillHint(repo.DownloadCommand(revision)+" --repo-type dataset"))
}

// Dataset is one commit of a dataset repository.
type Dataset struct {
	// Unlisted is the reason why the repository's listing is unknown, or nil. If it is
	// set, Names has only the files that happen to be cached.
	Unlisted error

	downloader
	files map[string]remoteFile
}

// OpenDataset lists the files of OWNER/NAME@REVISION at a commit from PinDataset. The
// listing is cached, so a dataset that has been read needs no network. log may be nil.
func OpenDataset(ctx context.Context, name, commit string, log func(string, ...any)) (*Dataset, error) {
	repo, err := locateDataset(name)
	if err != nil {
		return nil, err
	}
	if commit != filepath.Base(commit) || !filepath.IsLocal(commit) {
		return nil, fmt.Errorf("%.60q is not a commit", commit)
	}
	d := &Dataset{client: newClient("dataset", repo.ID, log), repo: repo, commit: commit}
	if d.files = d.readListing(); d.files == nil {
		if d.files, err = d.client.list(ctx, commit, true); err == nil {
			d.writeListing()
		} else if !unavailable(err) {
			return nil, withFix(ctx, err)
		} else if d.files = d.cachedFiles(); len(d.files) == 0 {
			return nil, datasetNotCached(repo, commit, "it is not", err)
		} else {
			d.Unlisted = datasetNotCached(repo, commit, "the rest is not", err)
		}
	}
	// Names come from the server, and become paths in the cache.
	maps.DeleteFunc(d.files, func(name string, _ remoteFile) bool { return !fs.ValidPath(name) })
	if repo.Revision != commit && !hfcache.Exists(repo.Ref()) {
		_ = writeFile(repo.Ref(), commit) // another node pinned it
	}
	return d, nil
}

// Names returns the sorted paths of the repository's files.
func (d *Dataset) Names() []string { return slices.Sorted(maps.Keys(d.files)) }

// Size returns a file's size in bytes.
func (d *Dataset) Size(name string) int64 { return d.files[name].Size }

// Read downloads a small file, such as the card, and returns its contents.
func (d *Dataset) Read(ctx context.Context, name string) ([]byte, error) {
	if d.Size(name) > maxAPIResponse {
		return nil, fmt.Errorf("%s is larger than %d MiB; name the data files", name, maxAPIResponse>>20)
	}
	if err := d.explain(ctx, name, d.fetchFile(ctx, d.files[name])); err != nil {
		return nil, err
	}
	return os.ReadFile(d.linkPath(d.files[name]))
}

// Fetch downloads those of the files that are not cached, and returns the local paths of
// all. what describes them in the progress line.
func (d *Dataset) Fetch(ctx context.Context, what string, names []string) (paths []string, err error) {
	var missing []remoteFile
	for _, name := range names {
		f := d.files[name]
		paths = append(paths, d.linkPath(f))
		if !d.intact(ctx, d.linkPath(f)) {
			missing = append(missing, f)
		}
	}
	if missing == nil {
		return paths, nil
	}
	if offline() {
		return nil, d.explain(ctx, missing[0].Path, errOffline)
	}
	return paths, d.explain(ctx, what, d.fetchAll(ctx, what, missing))
}

func (d *Dataset) explain(ctx context.Context, what string, err error) error {
	if errors.Is(err, errOffline) {
		return datasetNotCached(d.repo, d.commit, what+" is not", errOffline)
	}
	return withFix(ctx, err)
}

// listing is a cached list of a commit's files, in huggingface_hub's format (_tree_cache.py).
type listing struct {
	Version int                   `json:"format_version"`
	Files   map[string]listedFile `json:"files"`
}

type listedFile struct {
	Size   int64  `json:"size"`
	OID    string `json:"blob_id"`
	SHA256 string `json:"lfs_sha256,omitempty"`
}

// listingPaths returns the locations of gofsdp's listing and of huggingface_hub's. The latter
// is only read: with it, that library rejects a snapshot that lacks the other splits.
func (d *Dataset) listingPaths() []string {
	base := filepath.Join(d.repo.Dir, "trees", d.commit)
	return []string{base + ".gofsdp.json", base + ".json"}
}

// readListing returns nil if no valid listing is cached.
func (d *Dataset) readListing() map[string]remoteFile {
	for _, path := range d.listingPaths() {
		var l listing
		if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &l) != nil || l.Version != 1 {
			continue
		}
		files := map[string]remoteFile{}
		for name, entry := range l.Files {
			f := remoteFile{Path: name, Size: entry.Size, OID: entry.OID}
			f.LFS.OID = entry.SHA256
			files[name] = f
		}
		if !masked(files) {
			return files
		}
	}
	return nil
}

// masked reports whether the Hub hid hashes, as it does from users without access.
func masked(files map[string]remoteFile) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(files)), func(f remoteFile) bool { return !blobName.MatchString(f.digest()) })
}

func (d *Dataset) writeListing() {
	l := listing{Version: 1, Files: map[string]listedFile{}}
	for name, f := range d.files {
		l.Files[name] = listedFile{f.Size, f.OID, f.LFS.OID}
	}
	text, _ := json.Marshal(l)                       // cannot fail
	_ = writeFile(d.listingPaths()[0], string(text)) // a complete cache may be read-only
}

// cachedFiles lists the snapshot directory.
func (d *Dataset) cachedFiles() map[string]remoteFile {
	files, snapshot := map[string]remoteFile{}, os.DirFS(d.repo.Snapshot(d.commit))
	_ = fs.WalkDir(snapshot, ".", func(name string, _ fs.DirEntry, _ error) error { // a missing snapshot has no files
		if info, err := fs.Stat(snapshot, name); err == nil && !info.IsDir() {
			files[name] = remoteFile{Path: name, Size: info.Size()}
		}
		return nil
	})
	return files
}
