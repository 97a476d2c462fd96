package e2e

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const s3Address = testcluster.BridgeIP + ":9000"

// s3Environment points a node at the server of serveS3.
func s3Environment() (env []string) {
	for name, value := range s3test.Environment("http://" + s3Address) {
		env = append(env, name+"="+value)
	}
	return env
}

// serveS3 starts a SeaweedFS that the nodes can reach.
func (c *cluster) serveS3(t *testing.T) *s3test.Server {
	s3 := s3test.Start(t)
	weed, err := url.Parse(os.Getenv("AWS_ENDPOINT_URL"))
	check(t, err)
	listener, err := c.network.Listen(s3Address)
	check(t, err)
	server := &http.Server{Handler: httputil.NewSingleHostReverseProxy(weed)}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return s3
}

// addObjects writes the rows from first up to end, each as an object of its own.
func addObjects(t *testing.T, first, end int) {
	var writes errgroup.Group
	writes.SetLimit(8)
	for i := first; i < end; i++ {
		row := fmt.Appendf(nil, `{"text": "Parcel %d left the depot on day %d, and weighs %d grams."}`+"\n", i, i%365, i*i%9973)
		writes.Go(func() error {
			return store.WriteFile(t.Context(), fmt.Sprintf("%s/corpus/%05d.jsonl", s3test.Bucket, i), row)
		})
	}
	check(t, writes.Wait())
}

// evictionsOnS3 evicts a run more often than max_failures, while its prefix grows. It must export once, and the
// same bytes as an undisturbed run.
func (s *suite) evictionsOnS3(t *testing.T) {
	testtier.Full(t) // package runner evicts a run whose prefix grows
	const objects, evictions = 2000, 6
	s3 := s.serveS3(t)
	addObjects(t, 0, objects)
	flags := []string{
		"--ranks=2", "--set=scaling.device=cpu", "--set=scaling.threads=1", "--set=data.path=" + s3test.Bucket + "/corpus",
		"--set=data.vocab_size=280", fmt.Sprint("--set=train.steps=", 40*evictions),
	}
	start(t, s.client.Command("env", append([]string{
		"--chdir=project", "/opt/gofsdp/gofsdp", "train", "qwen.yaml", "--set=run.name=unevicted", "--set=run.processes.deadline=5m",
	}, flags...)...)).expect(t, 0)

	// Each attempt lists the prefix once. Its first save then waits for the eviction, so the run cannot finish early.
	var attempts, exports atomic.Int32
	var holdSave atomic.Bool
	saving := make(chan context.CancelFunc, evictions)
	s3.Intercept(func(w http.ResponseWriter, r *http.Request, weed http.Handler) {
		switch query, put := r.URL.Query(), r.Method == http.MethodPut; {
		case query.Get("prefix") == "corpus/" && !query.Has("continuation-token"):
			holdSave.Store(int(attempts.Add(1)) <= evictions)
		case put && strings.HasSuffix(r.URL.Path, "/model.safetensors"):
			exports.Add(1)
		case put && strings.HasSuffix(r.URL.Path, checkpoint.ShardName(0)) && holdSave.Swap(false):
			held, release := context.WithCancel(t.Context())
			saving <- release
			<-held.Done()
		}
		weed.ServeHTTP(w, r)
	})
	run := s.submit(t, "qwen.yaml", append(flags,
		"--set=run.storage_path="+s3test.Bucket+"/runs", "--set=run.checkpoint.every=10", "--set=run.failure.max_failures=1")...)
	for i := range evictions {
		select {
		case release := <-saving:
			addObjects(t, objects+i, objects+i+1)
			s.evict(t, i%2, release)
		case <-run.done:
			t.Fatalf("the run ended after %d evictions:\n%s", i, run.output())
		case <-time.After(waitTimeout):
			t.Fatalf("no save after %d evictions:\n%s", i, run.output())
		}
	}
	run.expect(t, 0)
	if restarts := strings.Count(run.output(), "the run restarts from its checkpoint"); restarts != evictions || exports.Load() != 1 {
		t.Errorf("%d restarts and %d exports, want %d and 1", restarts, exports.Load(), evictions)
	}
	const weights = "/model/model.safetensors"
	got, err := store.ReadFile(t.Context(), s3test.Bucket+"/runs/"+jobID(t)+weights)
	check(t, err)
	if string(got) != readFile(t, s.client.Path("/root/project/runs/unevicted"+weights)) {
		t.Error("the weights differ from those of the undisturbed run")
	}
}

// evict signals the agent of one of the job's two nodes as the preStop hook does, and calls signaled.
// It then replaces the pod by one with cold caches.
func (s *suite) evict(t *testing.T, node int, signaled func()) {
	const command = "agent"
	busy := slices.DeleteFunc(slices.Clone(s.workers), func(n *testcluster.Node) bool {
		return len(findProcesses(n, jobID(t), command)) == 0
	})
	if len(busy) != 2 {
		t.Fatalf("the job runs on %d workers, want 2", len(busy))
	}
	pod := busy[node]
	check(t, pod.Signal(findProcesses(pod, jobID(t), command)[0].PID, syscall.SIGUSR1))
	signaled()
	s.awaitNoProcesses(t, pod)
	pod.Kill()
	s.addWorker(t).await(t, rayStarted)
}
