package kube

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// outageAndLostHead evicts a worker while S3 answers 503, and then kills the head after the data's prefix
// has grown. Following the client's advice must give the weights of an undisturbed run.
func (s *suite) outageAndLostHead(t *testing.T) {
	testtier.Full(t)
	bucket := s.startS3(t)
	const corpus, runs = s3test.Bucket + "/corpus", s3test.Bucket + "/runs"
	check(t, store.WriteFile(t.Context(), corpus+"/a.jsonl", []byte(s.run(t, "cat text.jsonl"))))
	settings := smallRun + " --set train.steps=1000 --set data.path=" + corpus
	s.run(t, bucket.exports()+"gofsdp train run.yaml --set run.storage_path=/root --set run.name=calm --set run.processes.deadline=5m"+settings+
		"; mkdir -p /volumes/claims/shared; cp ~/aws /volumes/claims/shared")

	command := bucket.exports() + "gofsdp deploy run run.yaml --name outage -o ~/outage --volume-claim shared" + settings + bucket.podFlags("/fsx") +
		" --set run.checkpoint.every=25 --set run.failure.max_failures=1 --set run.storage_path=" + runs
	client := s.start(t, command)
	newest := func() (manifest string) {
		objects, _ := store.List(t.Context(), runs)
		for _, o := range objects {
			if path.Base(o.Name) == checkpoint.ManifestFile {
				manifest = max(manifest, o.Name)
			}
		}
		return manifest
	}
	waitFor(t, "a checkpoint", func() bool { return newest() != "" })

	// All requests fail for a minute. The launcher waits for that to end, so the data then stays
	// unavailable until the new ranks have failed too.
	recovery := time.Now().Add(time.Minute)
	var ranksFailed atomic.Bool
	bucket.Intercept(func(w http.ResponseWriter, r *http.Request, weed http.Handler) {
		if time.Now().Before(recovery) || strings.HasSuffix(r.URL.Path, "/a.jsonl") && !ranksFailed.Load() {
			http.Error(w, "<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>", http.StatusServiceUnavailable)
			return
		}
		weed.ServeHTTP(w, r)
	})
	s.inject(t, fault{process: "agent", evict: true})
	client.await(t, `evicted.*restarting`, `503 SlowDown.*does not count as a failure`)
	beforeRestart := newest()
	ranksFailed.Store(true)

	check(t, store.WriteFile(t.Context(), corpus+"/b.jsonl", []byte(strings.Repeat(`{"text": "A row that is newer than the run."}`+"\n", 20))))
	waitFor(t, "a checkpoint of the restart", func() bool { return newest() > beforeRestart })
	s.inject(t, fault{process: "launch"})
	advice := regexp.MustCompile(`to resume the run, add: (.*)`).FindStringSubmatch(client.wait(t, exit.Lost))
	if advice == nil {
		t.Fatal("the client did not say how to resume the run")
	}
	s.awaitNoPods(t, "outage")

	log := s.start(t, command+" "+advice[1]).wait(t, 0)
	expect(t, log, `ignores 1 new file, such as `+corpus+`/b.jsonl`, `resuming from step [1-9]`)
	model := regexp.MustCompile(`(?m)^model: +(/root/outage/\S+)`).FindStringSubmatch(log)
	if model == nil {
		t.Fatal("the client did not name the model")
	}
	var run record.Run
	check(t, json.Unmarshal([]byte(s.run(t, fmt.Sprintf("cmp ~/calm/model/model.safetensors %s/model.safetensors; cat %[1]s/../run.json", model[1]))), &run))
	var causes []string
	for _, a := range run.Attempts {
		causes = append(causes, a.Outcome.Cause)
	}
	want := []string{exit.CauseShutDown, exit.CauseS3Unavailable, exit.CauseLauncherLost, ""}
	if !slices.Equal(slices.Compact(causes), want) {
		t.Errorf("the attempts' causes are %q, want %q", causes, want)
	}
	s.awaitNoPods(t, "outage")
}
