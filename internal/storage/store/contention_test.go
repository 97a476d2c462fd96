package store_test

import (
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
)

// contend answers the first n conditional writes of each key with 409, as S3 does during
// another operation on the key. A multipart upload that got it cannot be completed any more.
func contend(server *s3test.Server, n int) {
	var mu sync.Mutex
	writes, spoiled := map[string]int{}, map[string]bool{}
	server.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		conflict, upload := false, r.URL.Query().Get("uploadId")
		if r.Method != http.MethodGet && r.Header.Get("If-None-Match")+r.Header.Get("If-Match") != "" {
			mu.Lock()
			writes[r.URL.Path]++
			conflict = writes[r.URL.Path] <= n || spoiled[upload]
			spoiled[upload] = conflict && upload != ""
			mu.Unlock()
		}
		if !conflict {
			s3.ServeHTTP(w, r)
			return
		}
		io.Copy(io.Discard, r.Body)
		w.WriteHeader(http.StatusConflict)
		io.WriteString(w, "<Error><Code>ConditionalRequestConflict</Code><Message>Try again.</Message></Error>")
	})
}

func testContention(t *testing.T, server *s3test.Server, uri string) {
	ctx := t.Context()
	dir := t.TempDir()
	large := make([]byte, 17<<20)
	rand.NewChaCha8([32]byte{}).Read(large)
	files := map[string][]byte{"large": large, "marker": []byte("small")}
	contend(server, 1)

	lease, err := store.Acquire(ctx, uri+"/lock", store.LeaseOptions{TTL: time.Hour})
	must(t, err)
	defer lease.Release()
	for name, content := range files {
		must(t, os.WriteFile(filepath.Join(dir, name), content, 0o666))
		_, err := store.Put(ctx, store.Join(uri, "put", name), store.IfAbsent, content)
		must(t, err)
	}
	must(t, store.ReplaceDir(ctx, dir, uri+"/replaced", "marker", func() error { return nil }))
	must(t, (&store.Mirror{Dir: dir, URI: uri + "/mirrored", Lease: lease, Marker: "marker"}).Sync(ctx))
	for name, content := range files {
		for _, way := range []string{"put", "replaced", "mirrored"} {
			wantContent(t, store.Join(uri, way, name), content)
		}
	}

	contend(server, 1000)
	defer server.Intercept(nil)
	_, err = store.Put(ctx, uri+"/put/marker", store.IfAbsent, nil)
	wantIs(t, err, store.ErrConflict) // the other writer has won
	_, err = store.Put(ctx, uri+"/busy", store.IfAbsent, nil)
	if exit.Cause(exit.Failure, err) != exit.CauseS3Unavailable || errors.Is(err, store.ErrConflict) {
		t.Errorf("error %v, want one that is worth a later retry", err)
	}
}
