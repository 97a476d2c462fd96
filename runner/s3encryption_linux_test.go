package runner

import (
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/report"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// testEncryption stands in for a bucket policy that denies every write without the encryption header.
func (f *s3Fixture) testEncryption(t *testing.T) {
	var denied atomic.Int32
	f.Intercept(func(w http.ResponseWriter, r *http.Request, weed http.Handler) {
		creates := r.Method == http.MethodPut && !r.URL.Query().Has("uploadId") || r.URL.Query().Has("uploads")
		if creates && r.Header.Get("X-Amz-Server-Side-Encryption") != "AES256" {
			denied.Add(1)
			http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
			return
		}
		weed.ServeHTTP(w, r)
	})
	f.cfg.Run.Failure.MaxFailures = 1 // the rank gets a process of its own
	_, err := Train(t.Context(), f.cfg, Options{})
	wantError(t, err, exit.Usage, "set run.s3_encryption")

	denied.Store(0)
	f.cfg.Run.S3Encryption = "AES256"
	f.finish(t, Options{})
	store.SetEncryption(f.uri, "") // gofsdp report is another process
	r, err := report.Open(t.Context(), f.uri)
	must(t, err)
	_, err = r.WritePage(t.Context(), "")
	must(t, err)
	if n := denied.Load(); n > 0 {
		t.Errorf("%d writes lacked the header", n)
	}
}
