package kube

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const (
	namespace = "ray-train"
	// simulatedEFA gives the simulated GPUs of a new cluster an EFA adapter.
	simulatedEFA = ` --env 'GOFSDP_SIM={"efa":true}'`
	// smallRun is for tests of how a job is delivered or stopped.
	smallRun = " --ranks 2 --nodes 2 --set scaling.device=cpu --set scaling.nccl.require=any --set scaling.threads=1"
	// awkwardText must reach the pods unchanged. The laptop has it in $AWKWARD.
	awkwardText = "it's \"$HOME\" ${X} $(RAY_PORT) $$ `id`; #"
)

func TestRayJob(t *testing.T) {
	s := newSuite(t)
	t.Run("ExamplesAreAdmitted", func(t *testing.T) {
		out := s.run(t, `for f in /examples/*.rayjob.yaml; do kubectl apply --dry-run=server --validate=strict -f "$f"; done`)
		expect(t, out, `(rayjob.ray.io/\S+ created.*\nserviceaccount/.*\nsecret/.*\n){2}`)
	})
	t.Run("ErrorsBeforeCreation", s.errorsBeforeCreation)
	// The nodes hold one Ray cluster at a time.
	_ = t.Run("GPUCheck", s.gpuCheck) && t.Run("PendingPods", s.pendingPods) && t.Run("Token", s.token) &&
		t.Run("UnfitHead", s.unfitHead) && t.Run("RetryWithoutCheckpoints", s.retryWithoutCheckpoints) &&
		t.Run("MainJob", s.mainJob) && t.Run("Chats", s.chats) && t.Run("SimulatedGPUs", s.simulatedGPUs) &&
		t.Run("Recovery", s.recovery) && t.Run("UsedNameOnClaim", s.usedNameOnClaim) &&
		t.Run("RejectedUploadWithoutClient", s.rejectedUploadWithoutClient) &&
		t.Run("GRPOOnNewClusters", s.grpoOnNewClusters) && t.Run("LostHeadWithS3", s.lostHeadWithS3) &&
		t.Run("OutageAndLostHead", s.outageAndLostHead) &&
		t.Run("ModelLargerThanDisk", s.modelLargerThanDisk) && t.Run("TrainedTower", s.trainedTower) &&
		t.Run("EpisodeFunction", s.episodeFunction) && t.Run("SFTScript", s.sftScript) && t.Run("GRPOScript", s.grpoScript)
}

// simulatedGPUs trains on 8 GPUs, as a user who may not use the pod proxy. It keeps the
// cluster to run more RayJobs there.
func (s *suite) simulatedGPUs(t *testing.T) {
	bucket := s.startS3(t)
	flags := " --name gpus --context no-proxy --keep-cluster -o ~/runs" + simulatedEFA + recordFlags + bucket.podFlags("/tmp/ray/v")
	if s.kuberay == oldestKubeRay { // which cannot run further jobs on a cluster that has a token
		flags += " --no-token-auth"
	}
	log := s.start(t, "gofsdp deploy run run.yaml"+flags).wait(t, 0)
	expectEightRanks(t, log)
	expect(t, log, `using a port-forward`, `with 8 GPUs\) costs money until you delete it: gofsdp deploy delete gpus --context no-proxy`)
	status := s.awaitEnd(t, "gpus", rayv1.JobStatusSucceeded)
	s.checkRecord(t, "gpus", "~/runs/gpus-*")
	expect(t, s.run(t, "gofsdp eval ~/runs/gpus-*/model text.jsonl"), `loss`)

	t.Run("ExistingCluster", func(t *testing.T) { s.existingCluster(t, status, bucket) })

	expect(t, s.run(t, "gofsdp deploy delete gpus"), `deleted RayJob ray-train/gpus and its cluster`)
	s.awaitNoPods(t, "gpus")
}

func (s *suite) existingCluster(t *testing.T, owner rayv1.RayJobStatus, bucket *bucket) {
	cluster := " --ray-cluster " + owner.RayClusterName + smallRun
	address := "http://" + owner.DashboardURL
	if s.kuberay != oldestKubeRay {
		s.run(t, "mkdir -p ~/.ray; kubectl -n ray-train get secret "+owner.RayClusterName+" -o jsonpath='{.data.auth_token}' | base64 -d >~/.ray/auth_token")
		defer s.run(t, "rm ~/.ray/auth_token")
	}
	upload := func(t *testing.T) string {
		return " --package " + strings.TrimSpace(s.run(t, "gofsdp deploy package --working-dir . --upload "+address))
	}
	// The pods' /tmp/ray volumes stand in for a shared one.
	s.run(t, `for dir in /volumes/pods/*/tmp/ray; do mkdir "$dir/v"; cp -r /opt/bin/gofsdp ~/www/job.zip ~/aws qwen text.jsonl "$dir/v"; done`)

	// The launcher retries for a minute, during which other jobs run.
	var rejected *client
	if testtier.IsFull() {
		rejected = s.start(t, bucket.rejectedRun()+cluster)
		rejected.await(t, `until the upload succeeds`)
		waitFor(t, "its ranks to exit", func() bool {
			return !slices.ContainsFunc(s.kubelet.processes(""), regexp.MustCompile(`^\S+ rank\b`).MatchString)
		})
	}
	t.Run("LoRA", func(t *testing.T) { s.loraOnGPUs(t, owner.RayClusterName) })
	t.Run("GRPO", func(t *testing.T) { s.grpo(t, cluster) })
	t.Run("Replay", func(t *testing.T) { s.replay(t, cluster) })
	t.Run("TwinOf27B", func(t *testing.T) { s.twinOf27B(t, owner.RayClusterName) })
	t.Run("LargeInputs", func(t *testing.T) { s.largeInputs(t, cluster) })
	t.Run("Images", func(t *testing.T) { s.images(t, cluster) })
	t.Run("FailureAndRetry", func(t *testing.T) { s.failureAndRetry(t, cluster) })
	t.Run("Deadline", func(t *testing.T) { s.deadline(t, cluster) })
	// Scripts that were written from the instructions of earlier releases.
	t.Run("SubmitByHand", func(t *testing.T) {
		testtier.Full(t) // e2e/ray tests submit
		s.apply(t, "byhand", cluster)
		s.run(t, `GOFSDP_CONFIG=$(kubectl -n ray-train get rayjob/byhand -o jsonpath='{.metadata.annotations.gofsdp-config}') \
			gofsdp submit env:GOFSDP_CONFIG --address `+address+` --id byhand-1 --no-wait --working-dir .
			kubectl -n ray-train patch rayjob/byhand --type merge -p '{"spec":{"jobId":"byhand-1"}}'`)
		s.awaitEnd(t, "byhand", rayv1.JobStatusSucceeded)
		s.run(t, "gofsdp deploy fetch byhand -o ~/runs; test -s ~/runs/byhand-*/model/model.safetensors")

		// Results that have vanished are no success.
		dir := regexp.MustCompile(`results: (\S+/run-\d+) on the head pod`).FindStringSubmatch(s.run(t, "gofsdp deploy status byhand"))[1]
		s.run(t, "rm -r /volumes/pods/*head*"+dir)
		expect(t, s.start(t, "gofsdp deploy run run.yaml --name byhand -o ~/runs"+cluster).wait(t, exit.Lost), `its results are not there`, `is left as it is`)
	})
	t.Run("BinaryOnVolume", func(t *testing.T) {
		s.apply(t, "binary", cluster+" --binary-path /tmp/ray/v/gofsdp --set model=/tmp/ray/v/qwen --set data.path=/tmp/ray/v/text.jsonl")
		s.awaitEnd(t, "binary", rayv1.JobStatusSucceeded)
	})
	t.Run("BadConfigWithZipOnVolume", func(t *testing.T) {
		testtier.Full(t) // the gate has BinaryOnVolume
		flags := cluster + " --package /tmp/ray/v/job.zip --set data.path=missing.jsonl"
		s.apply(t, "bad", flags)
		expect(t, s.awaitEnd(t, "bad", rayv1.JobStatusFailed).Message, `exit code 2`, `data\.path.*missing\.jsonl`)
		expect(t, s.start(t, "gofsdp deploy run run.yaml --name bad -o ~/runs").wait(t, exit.Usage), `applied from a manifest`)
		expect(t, s.start(t, "gofsdp deploy run run.yaml --name bad -o ~/runs"+flags).wait(t, exit.Usage), `deleted RayJob`)
		expect(t, s.run(t, "cat ~/runs/bad-*/logs/ray-job.log"), `data\.path.*missing\.jsonl`)
	})
	t.Run("RejectedUpload", func(t *testing.T) {
		testtier.Full(t) // packages runner and rayjob test both sides of it
		expect(t, rejected.wait(t, exit.Failure), `access denied`, `came from the head pod`, `model: +/root/runs/rejected/model`, `deleted RayJob`)
		s.checkRescuedModel(t)
	})
	t.Run("DeleteWhileTraining", func(t *testing.T) {
		testtier.Full(t) // e2e/ray also checks that a stopped job leaves no process
		s.apply(t, "endless", cluster+upload(t)+metricsFlag+" --set train.steps=10000000")
		waitFor(t, "the first step", func() bool {
			status := s.status(t, "endless")
			if status.EndTime != nil {
				t.Fatalf("the job ended: %s", status.Message)
			}
			return status.JobStatus == rayv1.JobStatusRunning &&
				strings.Contains(s.run(t, "gofsdp job logs "+status.JobId+" --address "+address), "1/10000000")
		})
		s.awaitMetrics(t)
		isGofsdp := regexp.MustCompile(`^\S+ (launch|agent|rank)\b`).MatchString
		training := func() bool { return slices.ContainsFunc(s.kubelet.processes(""), isGofsdp) }
		if !training() {
			t.Fatalf("no gofsdp process among %q", s.kubelet.processes(""))
		}
		// The pods stay, so the processes have to exit by themselves.
		s.run(t, "kubectl -n ray-train delete rayjob endless")
		waitFor(t, "all gofsdp processes to exit", func() bool { return !training() })
	})
}

// usedNameOnClaim needs a reader, since no cluster mounts the claim yet.
func (s *suite) usedNameOnClaim(t *testing.T) {
	testtier.Full(t)
	settings := smallRun + " --set run.name=used"
	s.run(t, "gofsdp train run.yaml --set run.storage_path=/volumes/claims/shared/runs --set run.processes.deadline=5m"+settings)
	expect(t, s.start(t, "gofsdp deploy run run.yaml --volume-claim shared"+settings).wait(t, exit.Usage), `without workers`, `run.name: .* has finished`)
	s.awaitNoPods(t, "gofsdp-run")
}

// pods returns the "head" or "worker" pods.
func (s *suite) pods(t *testing.T, nodeType string) []corev1.Pod {
	t.Helper()
	var pods corev1.PodList
	check(t, s.api.call("GET", coreAPI+"/pods?labelSelector=ray.io/node-type="+nodeType, nil, &pods))
	return pods.Items
}

// awaitRelease waits until only the head is left, if the operator has deletion rules.
func (s *suite) awaitRelease(t *testing.T) {
	t.Helper()
	if s.kuberay != oldestKubeRay {
		waitFor(t, "the workers to be deleted", func() bool { return len(s.pods(t, "worker")) == 0 })
	}
	if heads := s.pods(t, "head"); len(heads) != 1 || heads[0].DeletionTimestamp != nil {
		t.Fatal("the head is gone")
	}
}

func (s *suite) status(t *testing.T, name string) rayv1.RayJobStatus {
	t.Helper()
	var job rayv1.RayJob
	check(t, s.api.call("GET", "/apis/ray.io/v1/namespaces/"+namespace+"/rayjobs/"+name, nil, &job))
	return job.Status
}

// awaitEnd waits until a RayJob is Complete or Failed, according to want.
func (s *suite) awaitEnd(t *testing.T, name string, want rayv1.JobStatus) (status rayv1.RayJobStatus) {
	t.Helper()
	waitFor(t, "RayJob "+name+" to end", func() bool {
		status = s.status(t, name)
		return status.EndTime != nil
	})
	t.Logf("RayJob %s is %s (%s): %s", name, status.JobDeploymentStatus, status.JobStatus, status.Message)
	wantDeployment := rayv1.JobDeploymentStatusComplete
	if want == rayv1.JobStatusFailed {
		wantDeployment = rayv1.JobDeploymentStatusFailed
	}
	if status.JobStatus != want || status.JobDeploymentStatus != wantDeployment {
		t.Fatalf("want %s (%s)", wantDeployment, want)
	}
	return status
}

func (s *suite) awaitNoPods(t *testing.T, job string) {
	t.Helper()
	waitFor(t, "the pods of "+job+" to be deleted", func() bool {
		var pods corev1.PodList
		return s.api.call("GET", coreAPI+"/pods", nil, &pods) == nil && len(pods.Items) == 0
	})
	if left := s.kubelet.processes(job); len(left) > 0 {
		t.Errorf("processes left: %q", left)
	}
}

func expectEightRanks(t *testing.T, log string) {
	t.Helper()
	t.Log(log)
	expect(t, log, `8 ranks`, `step 3/3 +loss \d`, `efa \(simulated\)`)
	pods := regexp.MustCompile(`4 GPUs on [\d.]+`).FindAllString(log, -1)
	if len(pods) != 2 || pods[0] == pods[1] {
		t.Errorf("got placements %q, want two pods with 4 GPUs", pods)
	}
}

func expect(t testing.TB, text string, patterns ...string) {
	t.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(text) {
			t.Errorf("no match for %q in:\n%s", pattern, text)
		}
	}
}
