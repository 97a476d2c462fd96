package hub

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

const lockPollInterval = 100 * time.Millisecond

var blobName = lazyregexp.New(`^([0-9a-f]{40}|[0-9a-f]{64})$`)

// downloader fills one snapshot.
type downloader struct {
	client *client
	repo   hfcache.Repo
	commit string

	damaged         sync.Map                 // has the stamp paths of the blobs that failed verification
	earlierPartials map[string][]fs.FileInfo // set during fetchInParallel
}

func (d *downloader) blobPath(f remoteFile) string {
	return filepath.Join(d.repo.Dir, "blobs", f.digest())
}

func (d *downloader) linkPath(f remoteFile) string {
	return filepath.Join(d.repo.Snapshot(d.commit), f.Path)
}

// listed returns a function that reports whether a repository has a file.
func listed(files map[string]remoteFile) func(string) bool {
	return func(name string) bool {
		_, ok := files[name]
		return ok
	}
}

// fetchMetadata downloads the config, tokenizer, processor and generation files, and all of an adapter.
func (d *downloader) fetchMetadata(ctx context.Context, files map[string]remoteFile) error {
	has := listed(files)
	what := "config and tokenizer"
	names := hfcache.MetadataFiles
	switch {
	case hfcache.IsAdapter(has) && !has(hfcache.AdapterWeightsFile):
		return errors.New("the adapter has no " + hfcache.AdapterWeightsFile + "; save it again with PEFT's save_pretrained")
	case hfcache.IsAdapter(has):
		what, names = "the adapter", slices.Concat(hfcache.AdapterFiles, hfcache.Companions)
	case !has(hfcache.ConfigFile):
		return errors.New("the repository has no config.json; use a transformers model or a PEFT adapter, not a GGUF repository")
	}
	var wanted []remoteFile
	for _, name := range names {
		if f, ok := files[name]; ok {
			wanted = append(wanted, f)
		}
	}
	if err := d.fetchAll(ctx, what, wanted); err != nil {
		return err
	}
	if lacksProcessor(d.repo, d.commit) {
		if err := writeFile(absentMarker(d.repo, d.commit, hfcache.PreprocessorFile), ""); err != nil {
			return err
		}
	}
	if !has(hfcache.TokenizerFile) {
		return writeFile(absentMarker(d.repo, d.commit, hfcache.TokenizerFile), "")
	}
	return nil
}

// fetchWeights downloads model.safetensors, or the index and its shards.
func (d *downloader) fetchWeights(ctx context.Context, files map[string]remoteFile) error {
	if f, ok := files[hfcache.WeightsFile]; ok {
		return d.fetchAll(ctx, "weights", []remoteFile{f})
	}
	index, ok := files[hfcache.IndexFile]
	if !ok {
		return errors.New("the repository has no safetensors weights; convert it with transformers' save_pretrained" + hfcache.FreshHint)
	}
	if err := d.fetchFile(ctx, index); err != nil {
		return err
	}
	names, err := hfcache.Shards(d.repo.Snapshot(d.commit))
	if err != nil {
		return err
	}
	shards := make([]remoteFile, len(names))
	for i, name := range names {
		if shards[i], ok = files[name]; !ok {
			return fmt.Errorf("%s lists %s, which is not in the repository", hfcache.IndexFile, name)
		}
	}
	return d.fetchAll(ctx, "weights", shards)
}

// fetchAll checks that the files fit the disk, then downloads them: a dataset's in parallel, and a model's in order,
// since each of its shards already uses all Connections.
func (d *downloader) fetchAll(ctx context.Context, what string, files []remoteFile) error {
	var need int64
	for _, f := range files {
		if !d.intact(ctx, d.linkPath(f)) && !d.intact(ctx, d.blobPath(f)) {
			need += f.Size
		}
	}
	if need > 0 {
		if err := checkSpace(d.repo.Dir, need); err != nil {
			return err
		}
		d.client.log("downloading %s of %s@%.8s (%s) to %s", what, d.repo.ID, d.commit, text.Bytes(need), filepath.Dir(d.repo.Dir))
	}
	if d.client.kind == "dataset" {
		return d.fetchInParallel(ctx, files)
	}
	for _, f := range files {
		if err := d.fetchFile(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// fetchFile downloads a blob, unless another process has, and links it into the snapshot.
func (d *downloader) fetchFile(ctx context.Context, f remoteFile) error {
	link, blob := d.linkPath(f), d.blobPath(f)
	if d.intact(ctx, link) {
		return nil
	}
	if !blobName.MatchString(f.digest()) {
		// The Hub masks the hashes of a gated model from users without access.
		return fmt.Errorf("the Hub lists no valid hash for %s; if the %s is gated, request access and set HF_TOKEN", f.Path, d.client.kind)
	}
	lock, err := d.lock(ctx, f)
	if err != nil {
		return err
	}
	defer lock.Close()
	if d.intact(ctx, link) {
		return nil
	}
	if !d.intact(ctx, blob) {
		// Another node that finishes first removes this writer's partial file.
		if err := d.download(ctx, f); err != nil && !d.intact(ctx, blob) && !d.intact(ctx, link) {
			return fmt.Errorf("downloading %s: %w", f.Path, err)
		}
		removePartials(blob, d.partialsOf(f))
	}
	if err := os.MkdirAll(filepath.Dir(link), 0o777); err != nil {
		return err
	}
	up := strings.Repeat("../", 2+strings.Count(f.Path, "/"))
	if os.Symlink(filepath.Join(up, "blobs", f.digest()), link) == nil || d.intact(ctx, link) {
		return nil
	}
	if err := ctx.Err(); err != nil { // intact gave no answer
		return err
	}
	return os.Rename(blob, link) // a file system without links, as huggingface_hub handles it
}

// lock takes the flock that huggingface_hub takes for a blob. It only avoids duplicate
// downloads, so a file system without locks is no error. Closing the file releases it. The
// holder's download counts as progress for a waiting process.
func (d *downloader) lock(ctx context.Context, f remoteFile) (*os.File, error) {
	cache, repo := filepath.Split(d.repo.Dir)
	file, err := openOrCreate(filepath.Join(cache, ".locks", repo, f.digest()+".lock"))
	if err != nil {
		return nil, err
	}
	var seen time.Time
	for waited := time.Duration(0); errors.Is(flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB),
		syscall.EWOULDBLOCK); waited += lockPollInterval {
		if err := progress.Sleep(ctx, lockPollInterval); err != nil {
			file.Close()
			return nil, err
		}
		if waited == time.Second {
			d.client.log("waiting for another process to download %s", f.Path)
		}
		if waited < time.Second && d.earlierPartials != nil { // most small files take less than a listing
			continue
		}
		for _, p := range partials(d.blobPath(f)) {
			if p.ModTime().After(seen) {
				seen = p.ModTime()
				progress.Tick(ctx)
			}
		}
	}
	return file, nil
}

// flock is a variable for tests.
var flock = syscall.Flock

// download completes and verifies a blob.
func (d *downloader) download(ctx context.Context, f remoteFile) error {
	blob, err := openPartial(ctx, d.blobPath(f), f, d.partialsOf(f))
	if err != nil {
		return err
	}
	defer blob.file.Close()
	resumed := blob.size > 0
	if resumed {
		d.client.log("resuming %s at %s of %s", f.Path, text.Bytes(blob.size), text.Bytes(f.Size))
	}
	for {
		if err := d.transfer(ctx, blob); err != nil {
			return err
		}
		got := blob.digest()
		if got == f.digest() {
			return d.publish(ctx, f, blob)
		}
		if err := blob.reset(); err != nil {
			return err
		}
		if !resumed {
			return fmt.Errorf("hash mismatch: got %s, want %s; try again, and check HF_ENDPOINT and any proxy", got, f.digest())
		}
		resumed = false // the part from the earlier download may have been corrupt
	}
}

// publish gives a complete partial file the blob's name. It keeps a blob that another node has
// published: on NFS, replacing a file breaks its readers.
func (d *downloader) publish(ctx context.Context, f remoteFile, blob *partialBlob) error {
	if err := blob.sync(); err != nil || d.intact(ctx, d.blobPath(f)) {
		return err
	}
	info, err := blob.file.Stat()
	if err != nil {
		return err
	}
	d.stamp(f.digest(), info)
	if atomicfile.RenameNoReplace(blob.file.Name(), d.blobPath(f)) == nil || d.intact(ctx, d.blobPath(f)) {
		return nil
	}
	return os.Rename(blob.file.Name(), d.blobPath(f))
}
