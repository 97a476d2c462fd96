package e2e

import (
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// suite is a cluster with a model hub, and a user's project on the client.
type suite struct {
	*cluster
	hub    hubtest.Hub
	smolLM string // directory with the real model's files

	weightDownloads atomic.Int32 // requests for the first range of SmolLM2's weights
}

// TestRay shares one cluster among its subtests, each of which can run alone.
func TestRay(t *testing.T) {
	s := &suite{smolLM: requireEnv(t, "GOFSDP_RAY_MODEL"), cluster: startCluster(t, s3Environment()...)}
	s.writeProject(t)
	s.serveHub(t)

	// This run spends a minute waiting for its slow node, so others overlap with it.
	var slow sync.WaitGroup
	slow.Go(func() { t.Run("SmolLM2WithSlowNode", s.smolLM2WithSlowNode) })
	t.Run("EightSimulatedGPUs", s.eightSimulatedGPUs)
	t.Run("SkewedChats", s.skewedChats)
	t.Run("InferenceOnSimulatedGPUs", s.inferenceOnSimulatedGPUs)
	t.Run("PythonReward", s.pythonReward)
	t.Run("Environment", s.environment)
	t.Run("FailedInstallation", s.failedInstallation)
	t.Run("FailedInstallationOnHead", s.failedInstallationOnHead)
	t.Run("RayJobSubmit", s.rayJobSubmit)
	t.Run("BadClientInput", s.badClientInput)
	t.Run("BadClusterInput", s.badClusterInput)
	slow.Wait()

	t.Run("VideoFiles", s.videoFiles) // it changes PATH
	t.Run("BenchCluster", s.benchCluster)
	t.Run("BenchClusterInterrupted", s.benchClusterInterrupted)
	t.Run("BusyNodeIsAvoided", s.busyNodeIsAvoided)
	t.Run("WaitingAgentIsDemand", s.waitingAgentIsDemand)
	t.Run("OneAgentPerNode", s.oneAgentPerNode)
	t.Run("JobCommands", s.jobCommands)
	t.Run("StopFromRay", s.stopFromRay)
	t.Run("KilledRank", s.killedRank)
	t.Run("Partition", s.partition)
	// The rest destroy nodes.
	t.Run("ReplacedPod", s.replacedPod)
	t.Run("EvictionsOnS3", s.evictionsOnS3)
	t.Run("KilledPod", s.killedPod)
	t.Run("DeadHead", s.deadHead)
}

// writeProject gives the client the configs, and the license's paragraphs as training text.
func (c *cluster) writeProject(t testing.TB) {
	check(t, os.CopyFS(c.client.Path("/root/project"), os.DirFS("testdata")))
	var rows strings.Builder
	for paragraph := range strings.SplitSeq(readFile(t, "../../LICENSE"), "\n\n") {
		if words := strings.Fields(paragraph); len(words) > 10 {
			check(t, json.NewEncoder(&rows).Encode(map[string]string{"text": strings.Join(words, " ")}))
		}
	}
	writeFile(t, c.client, "/root/project/text.jsonl", rows.String())
	writeFile(t, c.client, "/root/project/.git/HEAD", "not uploaded")
	writeFile(t, c.client, "/root/project/runs/old/run.json", "not uploaded")
}

// serveHub serves SmolLM2 to holders of the pods' token, and to worker 1 a minute late.
func (s *suite) serveHub(t *testing.T) {
	if testtier.IsFull() {
		_, err := s.hub.Add("HuggingFaceTB/SmolLM2-135M-Instruct", s.smolLM, hubToken)
		check(t, err)
	}
	_, err := s.hub.Add("example/gated", "testdata/qwen", "another token")
	check(t, err)
	listener, err := s.network.Listen(testcluster.BridgeIP + ":80")
	check(t, err)
	slowNode := s.workers[1].IP + ":"
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isWeights := strings.Contains(r.URL.Path, "SmolLM2") && strings.HasSuffix(r.URL.Path, ".safetensors")
		part := r.Header.Get("Range")
		if r.Method == http.MethodGet && isWeights && (part == "" || strings.HasPrefix(part, "bytes=0-")) {
			s.weightDownloads.Add(1)
			if strings.HasPrefix(r.RemoteAddr, slowNode) {
				w = &slowWriter{w, 60}
			}
		}
		s.hub.ServeHTTP(w, r)
	})}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
}

// slowWriter delays each of its first writes by a second.
type slowWriter struct {
	http.ResponseWriter
	delays int
}

func (w *slowWriter) Write(p []byte) (int, error) {
	if w.delays > 0 {
		w.delays--
		time.Sleep(time.Second)
	}
	return w.ResponseWriter.Write(p)
}
