// Package hubtest serves directories as models and datasets through the Hugging Face
// Hub's HTTP API, for tests. Point HF_ENDPOINT at a server that runs a Hub. The
// huggingface_hub client accepts it too.
package hubtest

import (
	"cmp"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Hub is an http.Handler. The zero value has no repositories.
type Hub struct {
	PageSize int // entries in one page of a listing; 0 means 1000

	mu        sync.Mutex
	revisions map[string]*revision // by [datasets/]OWNER/NAME@REVISION
	downloads map[string]int
}

type revision struct {
	commit, dir, token string
	tree               []entry
}

// entry is an element of a listing.
type entry struct {
	Type string `json:"type"`
	Path string `json:"path"`
	Size int    `json:"size"`
	OID  string `json:"oid"`
	LFS  lfs    `json:"lfs,omitzero"`
}

type lfs struct {
	OID         string `json:"oid"`
	Size        int    `json:"size"`
	PointerSize int    `json:"pointerSize"`
}

// AddDataset is Add for a dataset repository.
func (h *Hub) AddDataset(repo, dir, token string) (commit string, err error) {
	return h.Add("datasets/"+repo, dir, token)
}

// Add publishes the files of dir as the main branch of repo and returns the new
// commit. Earlier commits stay available. A non-empty token makes the model gated.
func (h *Hub) Add(repo, dir, token string) (commit string, err error) {
	rev := &revision{dir: dir, token: token}
	err = fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		e, content := entry{Type: "directory", Path: name}, []byte(nil)
		if !d.IsDir() {
			content, err = os.ReadFile(filepath.Join(dir, name))
			e.Type, e.Size = "file", len(content)
		}
		if slices.Contains([]string{".safetensors", ".parquet", ".arrow", ".gz"}, path.Ext(name)) {
			e.LFS.OID, e.LFS.Size = fmt.Sprintf("%x", sha256.Sum256(content)), len(content)
			content = fmt.Appendf(nil, "oid sha256:%s\n", e.LFS.OID) // Git holds a pointer
			e.LFS.PointerSize = len(content)
		}
		e.OID = fmt.Sprintf("%x", sha1.Sum(fmt.Appendf(nil, "blob %d\x00%s", len(content), content)))
		rev.tree = append(rev.tree, e)
		return err
	})
	if err != nil {
		return "", err
	}
	rev.commit = fmt.Sprintf("%x", sha1.Sum(fmt.Append(nil, rev.tree)))
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.revisions == nil {
		h.revisions, h.downloads = map[string]*revision{}, map[string]int{}
	}
	h.revisions[repo+"@main"], h.revisions[repo+"@"+rev.commit] = rev, rev
	return rev.commit, nil
}

// Downloads returns the number of GET requests served for files with this path.
func (h *Hub) Downloads(file string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.downloads[file]
}

var route = regexp.MustCompile(`^(?:/api)?/(?:models/)?((?:datasets/)?[^/]+/[^/]+)(?:/(revision|tree|resolve)/([^/]+)(?:/(.*))?)?$`)

// ServeHTTP answers /api/{models,datasets}/REPO[/{revision,tree}/REV] and
// [/datasets]/REPO/resolve/REV/FILE.
func (h *Hub) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m := route.FindStringSubmatch(r.URL.EscapedPath())
	if m == nil {
		http.NotFound(w, r)
		return
	}
	repo, action := m[1], cmp.Or(m[2], "revision")
	ref, _ := url.PathUnescape(cmp.Or(m[3], "main")) // EscapedPath is valid
	file, _ := url.PathUnescape(m[4])
	h.mu.Lock()
	main, rev := h.revisions[repo+"@main"], h.revisions[repo+"@"+ref]
	h.mu.Unlock()
	switch {
	case main == nil:
		reject(w, http.StatusUnauthorized, "RepoNotFound")
	case rev == nil:
		reject(w, http.StatusNotFound, "RevisionNotFound")
	case action == "revision":
		json.NewEncoder(w).Encode(map[string]string{"id": strings.TrimPrefix(repo, "datasets/"), "sha": rev.commit})
	case action == "tree":
		h.serveTree(w, r, rev, file)
	case rev.token != "" && r.Header.Get("Authorization") != "Bearer "+rev.token:
		reject(w, http.StatusUnauthorized, "GatedRepo")
	default:
		h.serveFile(w, r, rev, file)
	}
}

func reject(w http.ResponseWriter, status int, code string) {
	w.Header().Set("X-Error-Code", code)
	w.WriteHeader(status)
}

func (h *Hub) serveTree(w http.ResponseWriter, r *http.Request, rev *revision, dir string) {
	query := r.URL.Query()
	recursive, _ := strconv.ParseBool(query.Get("recursive"))
	entries := slices.DeleteFunc(slices.Clone(rev.tree), func(e entry) bool {
		rest, inside := strings.CutPrefix("/"+e.Path, strings.TrimSuffix("/"+dir, "/")+"/")
		return !inside || !recursive && strings.Contains(rest, "/")
	})
	if len(entries) == 0 && dir != "" {
		reject(w, http.StatusNotFound, "EntryNotFound")
		return
	}
	first, _ := strconv.Atoi(query.Get("cursor"))
	entries = entries[min(first, len(entries)):]
	if size := cmp.Or(h.PageSize, 1000); len(entries) > size {
		entries = entries[:size]
		query.Set("cursor", strconv.Itoa(first+size))
		w.Header().Set("Link", fmt.Sprintf(`<http://%s%s?%s>; rel="next"`, r.Host, r.URL.EscapedPath(), query.Encode()))
	}
	json.NewEncoder(w).Encode(entries)
}

func (h *Hub) serveFile(w http.ResponseWriter, r *http.Request, rev *revision, file string) {
	w.Header().Set("X-Repo-Commit", rev.commit)
	i := slices.IndexFunc(rev.tree, func(e entry) bool { return e.Path == file && e.Type == "file" })
	if i < 0 {
		reject(w, http.StatusNotFound, "EntryNotFound")
		return
	}
	w.Header().Set("ETag", strconv.Quote(cmp.Or(rev.tree[i].LFS.OID, rev.tree[i].OID)))
	if r.Method == http.MethodGet {
		h.mu.Lock()
		h.downloads[file]++
		h.mu.Unlock()
	}
	http.ServeFile(w, r, filepath.Join(rev.dir, file))
}
