// Package hubtest serves model directories through the Hugging Face Hub's HTTP
// API, for tests. Point HF_ENDPOINT at a server that runs a Hub.
package hubtest

import (
	"crypto/sha1"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
)

// Hub is an http.Handler. The zero value has no models.
type Hub struct {
	mu        sync.Mutex
	revisions map[string]*revision // by OWNER/NAME@REVISION
	downloads map[string]int
}

type revision struct {
	commit, dir, token string
	tree               []map[string]any
}

// Add publishes the files of dir as the main branch of repo and returns the new
// commit. Earlier commits stay available. A non-empty token makes the model gated.
func (h *Hub) Add(repo, dir, token string) (commit string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}
	rev := &revision{dir: dir, token: token}
	for _, e := range entries {
		if e.IsDir() {
			continue
		}
		content, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return "", err
		}
		entry := map[string]any{"type": "file", "path": e.Name(), "size": len(content)}
		if filepath.Ext(e.Name()) == ".safetensors" {
			entry["lfs"] = map[string]any{"oid": fmt.Sprintf("%x", sha256.Sum256(content))}
		} else {
			entry["oid"] = fmt.Sprintf("%x", sha1.Sum(fmt.Appendf(nil, "blob %d\x00%s", len(content), content)))
		}
		rev.tree = append(rev.tree, entry)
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

// Downloads returns the number of requests served for files with this name.
func (h *Hub) Downloads(file string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.downloads[file]
}

// ServeHTTP answers /api/models/REPO/{revision,tree}/REV and /REPO/resolve/REV/FILE.
func (h *Hub) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	parts := strings.Split(strings.TrimPrefix(r.URL.Path, "/api/models"), "/")[1:]
	if len(parts) < 4 {
		http.NotFound(w, r)
		return
	}
	repo, action, file := parts[0]+"/"+parts[1], parts[2], parts[len(parts)-1]
	h.mu.Lock()
	main, rev := h.revisions[repo+"@main"], h.revisions[repo+"@"+parts[3]]
	h.mu.Unlock()
	reject := func(status int, code string) {
		w.Header().Set("X-Error-Code", code)
		w.WriteHeader(status)
	}
	switch {
	case main == nil:
		reject(http.StatusUnauthorized, "RepoNotFound")
	case rev == nil:
		reject(http.StatusNotFound, "RevisionNotFound")
	case action == "revision":
		json.NewEncoder(w).Encode(map[string]string{"sha": rev.commit})
	case action == "tree":
		json.NewEncoder(w).Encode(rev.tree)
	case rev.token != "" && r.Header.Get("Authorization") != "Bearer "+rev.token:
		reject(http.StatusUnauthorized, "GatedRepo")
	default:
		h.mu.Lock()
		h.downloads[file]++
		h.mu.Unlock()
		http.ServeFile(w, r, filepath.Join(rev.dir, file))
	}
}
