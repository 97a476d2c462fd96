package rayjob

import (
	"net/http"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// TestTokenDoesNotLockOut runs a job on a Ray 2.61 without authentication, which rejects every token.
func TestTokenDoesNotLockOut(t *testing.T) {
	for pod, specDisables := range map[string]bool{
		`containers: [{name: ray, env: [{name: RAY_AUTH_MODE, value: disabled}]}]`: true,
		`containers: [{name: ray}]`: false,
	} {
		u := newUser(t, "head")
		u.headPod = parsePod(t, pod)
		t.Setenv("RAY_AUTH_TOKEN", "of another cluster")
		tokens := 0
		u.intercept = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
			if r.Header.Get("X-Ray-Authorization") == "" {
				serve(w, r)
				return
			}
			tokens++
			w.WriteHeader(http.StatusUnauthorized)
		}
		u.expect(u.run(), 0, `deleted RayJob`)
		if (tokens == 0) != specDisables {
			t.Errorf("%s: %d requests had the token", pod, tokens)
		}
	}
}

func TestAttachToAppliedManifestNeedsItsConfig(t *testing.T) {
	u := newUser(t, "head")
	u.runUntil(u.submitted)
	mergePatch(u.jobs[jobName], object{"metadata": object{"annotations": object{creatorAnnotation: nil}}})
	u.expect(u.run(setting("train.seed=7")), exit.Usage, `applied from a manifest with another config`, `gofsdp deploy fetch`)
	u.expect(u.run(), 0, `attached`, `deleted RayJob`)
}
