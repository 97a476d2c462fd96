package rayjob

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/ray"
)

// fatalLine starts large fixtures. It ends the parsing of JSONL, so the client does not search the rest for images.
const fatalLine = "}\r{\n"

// writeNoise writes a file that Ray would refuse, of 26 parts.
func writeNoise(t *testing.T, name string) {
	f, err := os.Create(name)
	check(t, err)
	_, err = io.CopyN(f, io.MultiReader(strings.NewReader(fatalLine), rand.NewChaCha8([32]byte{})), ray.MaxPackageSize+1)
	check(t, errors.Join(err, f.Close()))
}

func TestInterruptedUploadContinues(t *testing.T) {
	testtier.Long(t)
	u := newUser(t, "large upload")
	stored := func() int {
		found, _ := filepath.Glob(filepath.Join(u.dir, "*", submit.StorageRoot+"-uploads", "*", "[0-9a-f]*"))
		return len(found)
	}
	u.runUntil(func() bool { return stored() == 10 })
	u.settle()
	if len(u.launched) > 0 || stored() != 10 {
		t.Fatalf("%d jobs have started with %d parts", len(u.launched), stored())
	}
	check(t, os.Truncate("rows.jsonl", ray.MaxPackageSize))
	u.expect(u.run(), exit.Usage, `other inputs`)
	writeNoise(t, "rows.jsonl")

	// Each part takes ten minutes, and one is damaged on its way.
	sent := 0
	u.intercept = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
		if strings.Contains(r.URL.Path, "/part/") {
			if sent++; sent == 16 {
				r.Body = io.NopCloser(bytes.NewReader(make([]byte, r.ContentLength)))
			}
			mergePatch(u.jobs[jobName], object{"status": object{"startTime": epoch.Add(-time.Duration(sent) * 10 * time.Minute)}})
		} else if strings.HasSuffix(r.URL.Path, "/stop") && sent == 17 && len(u.launched) == 0 &&
			u.job().startLimit() < 170*time.Minute {
			t.Errorf("the start deadline is %v", u.job().startLimit())
		}
		serve(w, r)
	}
	u.expect(u.run(), 0, `uploading 100 MiB of inputs .* in 26 parts`, `damaged on its way`, `deleted RayJob`)
	u.expectModel("runs/a")
	if sent != 17 {
		t.Errorf("%d parts were sent, want the 16 missing ones and a repeat", sent)
	}
}
