// Package hub downloads models and datasets from the Hugging Face Hub into the
// standard cache, which it shares safely with other processes and with huggingface_hub.
// It honors HF_HOME, HF_HUB_CACHE, HF_ENDPOINT, HF_TOKEN, HF_TOKEN_PATH,
// HF_HUB_OFFLINE, HF_HUB_DOWNLOAD_TIMEOUT and their older names. It must not know model families.
package hub

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// Options select what Fetch downloads.
type Options struct {
	Revision string               // from Pin; empty resolves the name's own revision
	Weights  bool                 // false fetches only the config and tokenizer files
	Log      func(string, ...any) // receives progress lines; may be nil

	// NoFileNotes leaves out the notes on the model's files, which another call prints.
	NoFileNotes bool
	// IgnoreAdapter accepts a model that has an adapter beside it, as for a resume or the base of another adapter.
	IgnoreAdapter bool
}

// Pin resolves a Hub name to the commit that all nodes of a run use, and returns
// "" for directories and built-in shapes. It uses no network if the cached
// snapshot is complete. If the Hub is unavailable it settles for an incomplete
// one, because other nodes may have the missing files. log may be nil.
func Pin(ctx context.Context, name string, weights bool, log func(string, ...any)) (revision string, err error) {
	if !hfcache.IsHubName(name) {
		return "", nil
	}
	repo, err := hfcache.Locate(name)
	if err == nil {
		revision, err = pin(ctx, repo, weights, log)
	}
	return revision, userError(ctx, name, err)
}

func pin(ctx context.Context, repo hfcache.Repo, weights bool, log func(string, ...any)) (string, error) {
	cached, cacheErr := repo.Commit()
	if cacheErr == nil && complete(repo, cached, weights) {
		return cached, nil
	}
	c := newClient("model", repo.ID, log)
	c.hasFallback = cacheErr == nil || commitHash.MatchString(repo.Revision)
	commit, err := c.commit(ctx, repo.Revision)
	switch {
	case !unavailable(err):
		return commit, err
	case cacheErr == nil:
		return cached, nil
	case commitHash.MatchString(repo.Revision):
		return repo.Revision, nil
	}
	return "", notCached(repo, repo.Revision, err)
}

// Fetch makes sure that the cache holds the model. It does nothing for
// directories and built-in shapes, and uses no network if the snapshot is
// complete. Interrupted downloads resume, and every file's hash is verified, also
// that of a file which another program has downloaded.
func Fetch(ctx context.Context, name string, o Options) error {
	if !hfcache.IsHubName(name) {
		return nil
	}
	repo, err := hfcache.Locate(name)
	if err == nil && o.Revision == "" {
		o.Revision, err = pin(ctx, repo, o.Weights, o.Log)
	}
	if err == nil {
		err = fetch(ctx, repo, o)
	}
	return userError(ctx, name, err)
}

func fetch(ctx context.Context, repo hfcache.Repo, o Options) error {
	d := downloader{client: newClient("model", repo.ID, o.Log), repo: repo, commit: o.Revision}
	damaged := d.firstDamaged(ctx, o.Weights)
	if damaged == "" && complete(repo, o.Revision, o.Weights) {
		if lacksProcessor(repo, o.Revision) {
			d.addProcessor(ctx)
		}
		_ = updateRef(repo, o) // a complete cache may be read-only
		return nil
	}
	files, err := d.client.list(ctx, o.Revision, true)
	switch {
	case err == nil:
	case !unavailable(err):
		return err
	case damaged != "":
		return fmt.Errorf("%s is damaged, and %w; %s", damaged, err, fillHint(repo.DownloadCommand(o.Revision)+" --force-download"))
	case usable(repo, o.Revision, o.Weights):
		return nil // only the tokenizer is absent, and the run may bring its own
	case usable(repo, o.Revision, false):
		return fmt.Errorf("its weights are not in %s, and %w; %s"+hfcache.FreshHint,
			repo.Snapshot(o.Revision), err, downloadHint(repo, o.Revision))
	default:
		return notCached(repo, o.Revision, err)
	}
	if has := listed(files); has(hfcache.AdapterWeightsFile) && !hfcache.IsAdapter(has) && !o.IgnoreAdapter {
		return fmt.Errorf("it holds both a model and an adapter; download it with \"hf download %s --local-dir DIR\", %s", repo.ID, hfcache.SeparateHint)
	}
	if err := d.fetchMetadata(ctx, files); err != nil {
		return err
	}
	_ = d.fetchNotices(ctx, files) // only an export needs them; it calls Notices, which tries again
	for name, f := range files {
		if hfcache.IsNestedAdapterConfig(name) {
			_ = d.fetchFile(ctx, f) // only a warning needs it
		}
	}
	config, _ := os.ReadFile(filepath.Join(repo.Snapshot(o.Revision), hfcache.ConfigFile))
	quantization, _ := hfcache.Quantization(config) // such a model is rejected by its config.json
	if o.Weights && !hfcache.IsAdapter(listed(files)) && quantization == "" {
		if err := d.fetchWeights(ctx, files); err != nil {
			return err
		}
	}
	return updateRef(repo, o)
}

// usable reports whether a snapshot has its config and, if requested, weights.
func usable(repo hfcache.Repo, commit string, weights bool) bool {
	dir := repo.Snapshot(commit)
	if has := hfcache.In(dir); hfcache.IsAdapter(has) {
		return has(hfcache.AdapterWeightsFile)
	}
	if weights {
		if ok, _ := hfcache.CheckWeights(dir); !ok {
			return false
		}
	}
	return hfcache.Exists(filepath.Join(dir, hfcache.ConfigFile))
}

// complete reports whether a snapshot is usable and has its tokenizer, unless
// the repository is known to have none.
func complete(repo hfcache.Repo, commit string, weights bool) bool {
	return usable(repo, commit, weights) &&
		(hfcache.Exists(filepath.Join(repo.Snapshot(commit), hfcache.TokenizerFile)) ||
			hfcache.Exists(absentMarker(repo, commit, hfcache.TokenizerFile)))
}

// lacksProcessor reports whether the processor files of a multimodal model were never requested.
func lacksProcessor(repo hfcache.Repo, commit string) bool {
	has := hfcache.In(repo.Snapshot(commit))
	return hfcache.IsMultimodal(repo.Snapshot(commit)) && !has(hfcache.PreprocessorFile) &&
		!hfcache.Exists(absentMarker(repo, commit, hfcache.PreprocessorFile))
}

// addProcessor completes a snapshot that was downloaded for text alone, if the Hub answers
// soon. Only exports need the files, and they warn if there are none.
func (d *downloader) addProcessor(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, noticesTimeout)
	defer cancel()
	d.client.hasFallback = true
	if files, err := d.client.list(ctx, d.commit, false); err == nil {
		_ = d.fetchMetadata(ctx, files)
	}
}

// absentMarker is where huggingface_hub records that a commit lacks a file.
func absentMarker(repo hfcache.Repo, commit, name string) string {
	return filepath.Join(repo.Dir, ".no_exist", commit, name)
}

// updateRef points the requested branch or tag at the fetched commit. A ref to
// a complete snapshot stays: another node's pin must not change what the name
// means on this machine.
func updateRef(repo hfcache.Repo, o Options) error {
	if current, err := repo.Commit(); err == nil && complete(repo, current, o.Weights) {
		return nil
	}
	return writeFile(repo.Ref(), o.Revision)
}

func writeFile(path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}
	return atomicfile.Write(path, []byte(content), 0o666)
}

func notCached(repo hfcache.Repo, revision string, cause error) error {
	return fmt.Errorf("it is neither a directory nor cached in %s (%s), and %w; %s",
		filepath.Dir(repo.Dir), repo.Origin, cause, downloadHint(repo, revision))
}

func downloadHint(repo hfcache.Repo, revision string) string {
	return fillHint(repo.DownloadCommand(revision))
}

func fillHint(command string) string {
	if offline() {
		return fmt.Sprintf("unset %s or fill the cache with %q", offlineVariable(), command)
	}
	return fmt.Sprintf("check HF_ENDPOINT and HTTPS_PROXY, or fill the cache with %q", command)
}

// userError adds the model's name and, for disk errors, the fix.
func userError(ctx context.Context, name string, err error) error {
	if err = withFix(ctx, err); err == nil || ctx.Err() != nil {
		return err
	}
	return exit.User(fmt.Errorf("model %q: %w", name, err))
}

// withFix adds the fix to a disk error.
func withFix(ctx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("%w; free some space or set HF_HOME to a larger disk", err)
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return fmt.Errorf("%w; set HF_HOME to a writable directory", err)
	}
	return err
}
