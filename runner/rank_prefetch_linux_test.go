package runner

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/launcher"
)

// The Hub holds the weights back until the tokens exist, so a node that waited for the download would get none.
func TestNodesTokenizeWhileTheWeightsDownload(t *testing.T) {
	cfg := chatConfig(t)
	writeFile(t, "model/model.safetensors", "\x02\x00\x00\x00\x00\x00\x00\x00{}")
	var server hubtest.Hub
	commit, err := server.Add("org/base", "model", "")
	must(t, err)
	for name, start := range map[string]launcher.Start{"rank 0": {}, "another node": {Rank: 2, Node: 1}} {
		t.Run(name, func(t *testing.T) {
			work := train.Work{Model: "org/base", Revision: commit, Data: cfg.Data, Train: cfg.Train}
			work.Data.CacheDir = t.TempDir()
			pattern := filepath.Join(work.Data.CacheDir, "*.tokens")
			released := make(chan struct{})
			awaitTokens := sync.OnceFunc(func() {
				defer close(released)
				for range 6000 {
					if found, _ := filepath.Glob(pattern); found != nil || progress.Sleep(t.Context(), 10*time.Millisecond) != nil {
						return
					}
				}
				t.Error("the data was not tokenized during the download")
			})
			endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if strings.HasSuffix(r.URL.Path, ".safetensors") {
					awaitTokens()
				}
				server.ServeHTTP(w, r)
			}))
			defer endpoint.Close()
			t.Setenv("HF_ENDPOINT", endpoint.URL)
			t.Setenv("HF_HUB_OFFLINE", "")
			t.Setenv("HF_HUB_CACHE", t.TempDir())

			r := &registeredRank{rank: &rank{session: silentSession{}, start: start, cfg: &cfg, spec: &spec{}, log: t.Output()}}
			r.prefetch = r.newPrefetcher(t.Context(), work, modelUse{weights: true})
			defer r.prefetch.stop()
			if start.Rank != 0 {
				<-released // before any exchange with rank 0
			}
			before := server.Downloads("model.safetensors")
			must(t, r.fetchInputs(t.Context(), &work))
			if s := r.prefetch.stats; s == nil || s.Cached || s.Documents != 16 || server.Downloads("model.safetensors") > before+1 {
				t.Errorf("prepared %+v, with %d downloads of the weights", s, server.Downloads("model.safetensors")-before)
			}
		})
	}
}

// silentSession discards a rank's events.
type silentSession struct{ localSession }

func (silentSession) send(event) error { return nil }
