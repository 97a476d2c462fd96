// Package hfcache describes Hugging Face's on-disk layouts: the Hub cache and
// the files of a model directory. It only reads, and must not know the network
// or model families.
//
// A cached repository, models--OWNER--NAME, holds blobs/HASH (file contents),
// snapshots/COMMIT/FILE (links to blobs) and refs/BRANCH (a commit).
package hfcache

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

var (
	hubName      = lazyregexp.New(`^[A-Za-z0-9][\w.-]*/[A-Za-z0-9][\w.-]*(@[A-Za-z0-9][\w./-]*)?$`)
	commitPrefix = lazyregexp.New(`^[0-9a-f]{7,64}$`)
	variable     = lazyregexp.New(`\$(\w+|\{\w+\})`)
)

// IsHubName reports whether name is OWNER/NAME[@REVISION] and not a local path.
func IsHubName(name string) bool { return hubName.MatchString(name) && !Exists(name) }

// AtRevision pins a Hub name to a revision. It returns other names, and any
// name if the revision is empty, unchanged.
func AtRevision(name, revision string) string {
	if revision == "" || !IsHubName(name) {
		return name
	}
	id, _, _ := strings.Cut(name, "@")
	return id + "@" + revision
}

// Repo is the location of a Hub repository in the cache. It need not exist.
type Repo struct {
	ID       string // OWNER/NAME
	Revision string // the requested branch, tag or commit
	Dir      string
	Origin   string // the setting that selected the cache, for messages
}

// Locate returns the cache location of a Hub name.
func Locate(name string) (Repo, error) {
	id, revision, given := strings.Cut(name, "@")
	if !given {
		revision = "main"
	}
	if strings.Contains(revision, "..") {
		return Repo{}, fmt.Errorf("%s is not a valid revision", revision)
	}
	cache, origin, err := hubCache()
	if err != nil {
		return Repo{}, err
	}
	dir := filepath.Join(cache, "models--"+strings.ReplaceAll(id, "/", "--"))
	return Repo{ID: id, Revision: revision, Dir: dir, Origin: origin}, nil
}

// CacheVariables are those that place the cache, in huggingface_hub's order of precedence.
var CacheVariables = []string{"HF_HUB_CACHE", "HUGGINGFACE_HUB_CACHE", "HF_HOME", "XDG_CACHE_HOME"}

// hubCache returns the directory of the cache and the setting that selected it.
func hubCache() (dir, origin string, err error) {
	for _, name := range CacheVariables[:2] { // Home reads the others
		if dir := os.Getenv(name); dir != "" {
			return ExpandPath(dir), "from " + name, nil
		}
	}
	home, origin, err := Home()
	return filepath.Join(home, "hub"), origin, err
}

// Home returns huggingface_hub's home directory and the setting that selected it.
func Home() (dir, origin string, err error) {
	if dir := os.Getenv("HF_HOME"); dir != "" {
		return ExpandPath(dir), "from HF_HOME", nil
	}
	if dir := os.Getenv("XDG_CACHE_HOME"); dir != "" {
		return filepath.Join(ExpandPath(dir), "huggingface"), "from XDG_CACHE_HOME", nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", "", fmt.Errorf("cannot locate the Hugging Face cache: %w; set HF_HOME", err)
	}
	return filepath.Join(home, ".cache", "huggingface"), "the default; HF_HUB_CACHE or HF_HOME change it", nil
}

// ExpandPath expands a leading ~ and the variables that are set, as huggingface_hub does in its settings.
func ExpandPath(path string) string {
	if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(path+"/", "~/") {
		path = filepath.Join(home, path[1:])
	}
	return variable.ReplaceAllStringFunc(path, func(reference string) string {
		if value, isSet := os.LookupEnv(strings.Trim(reference, "${}")); isSet {
			return value
		}
		return reference
	})
}

// Snapshot returns the model directory of a commit.
func (r Repo) Snapshot(commit string) string { return filepath.Join(r.Dir, "snapshots", commit) }

// Ref returns the file that maps the requested revision to a commit.
func (r Repo) Ref() string { return filepath.Join(r.Dir, "refs", filepath.FromSlash(r.Revision)) }

// Commit resolves the requested revision to a snapshot name: through refs, by
// the name itself, or by a unique prefix of at least seven hexadecimal digits.
func (r Repo) Commit() (string, error) {
	isSnapshot := func(name string) bool {
		return name == filepath.Base(name) && filepath.IsLocal(name) && name != "." && Exists(r.Snapshot(name))
	}
	if text, err := os.ReadFile(r.Ref()); err == nil {
		commit := strings.TrimSpace(string(text))
		if commitPrefix.MatchString(commit) || isSnapshot(commit) {
			return commit, nil
		}
		return "", fmt.Errorf("%s contains %.60q, which is not a commit", r.Ref(), commit)
	}
	if isSnapshot(r.Revision) {
		return r.Revision, nil
	}
	if commitPrefix.MatchString(r.Revision) {
		if found, _ := filepath.Glob(r.Snapshot(r.Revision + "*")); len(found) == 1 {
			return filepath.Base(found[0]), nil
		}
	}
	return "", fmt.Errorf("neither %s nor %s exists", r.Ref(), r.Snapshot(r.Revision))
}

// DownloadCommand returns the huggingface_hub command that downloads a revision.
func (r Repo) DownloadCommand(revision string) string {
	if revision == "main" {
		return "hf download " + r.ID
	}
	return "hf download " + r.ID + " --revision " + revision
}

// Exists reports whether path exists, following links.
func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
