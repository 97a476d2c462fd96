package kube

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/testcluster"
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

// suite is a Kubernetes cluster and a user's machine, which has no Go and no Ray.
type suite struct {
	api     *controlPlane
	kubelet *kubelet
	laptop  *testcluster.Node
}

func TestRayJob(t *testing.T) {
	s := newSuite(t)
	t.Run("ExamplesAreAdmitted", func(t *testing.T) {
		out := s.run(t, `for f in /examples/*.rayjob.yaml; do kubectl apply --dry-run=server --validate=strict -f "$f"; done`)
		expect(t, out, `(rayjob.ray.io/\S+ created.*\n){2}`)
	})
	// The nodes hold one Ray cluster at a time.
	if t.Run("InteractiveMode", s.interactiveMode) && t.Run("PackageURL", s.packageURL) {
		t.Run("Recovery", s.recovery)
	}
}

// interactiveMode runs the commands that render prints by default. Before the last of
// them, which deletes the cluster, it runs more RayJobs there.
func (s *suite) interactiveMode(t *testing.T) {
	instructions := s.apply(t, "interactive", simulatedEFA+recordFlags)
	expect(t, instructions, "costing money")
	submit, cleanUp, _ := strings.Cut(instructions, "# Copy")
	expectEightRanks(t, s.run(t, submit+"declare -p HEAD JOB >~/variables"))
	status := s.awaitEnd(t, "interactive", rayv1.JobStatusSucceeded)
	s.checkRecord(t, "interactive", "/volumes/pods/interactive*/tmp/ray/gofsdp/runs/*")

	t.Run("ExistingCluster", func(t *testing.T) { s.existingCluster(t, status) })

	out := s.run(t, ". ~/variables; cd\n# Copy"+cleanUp+`gofsdp eval runs/"$JOB"/run-0001/model project/text.jsonl`)
	expect(t, out, `deleted`, `loss`)
	s.awaitNoPods(t, "interactive")
}

func (s *suite) existingCluster(t *testing.T, owner rayv1.RayJobStatus) {
	cluster := " --ray-cluster " + owner.RayClusterName + smallRun
	address := "http://" + owner.DashboardURL
	upload := func(t *testing.T) string {
		return " --package " + strings.TrimSpace(s.run(t, "gofsdp deploy package --working-dir . --upload "+address))
	}
	// The pods' /tmp/ray volumes stand in for a shared one.
	s.run(t, `for dir in /volumes/pods/*/tmp/ray; do mkdir "$dir/v"; cp -r /opt/bin/gofsdp ~/www/job.zip qwen text.jsonl "$dir/v"; done`)

	t.Run("BinaryOnVolume", func(t *testing.T) {
		s.apply(t, "binary", cluster+" --binary-path /tmp/ray/v/gofsdp --set model=/tmp/ray/v/qwen --set data.path=/tmp/ray/v/text.jsonl")
		s.awaitEnd(t, "binary", rayv1.JobStatusSucceeded)
	})
	t.Run("BadConfigWithZipOnVolume", func(t *testing.T) {
		s.apply(t, "bad", cluster+" --package /tmp/ray/v/job.zip --set data.path=missing.jsonl")
		expect(t, s.awaitEnd(t, "bad", rayv1.JobStatusFailed).Message, `exit code 2`, `data\.path.*missing\.jsonl`)
	})
	t.Run("DeleteWhileTraining", func(t *testing.T) {
		s.apply(t, "endless", cluster+upload(t)+metricsFlag+" --set train.steps=10000000")
		waitFor(t, "the first step", func() bool {
			status := s.status(t, "endless")
			if status.EndTime != nil {
				t.Fatalf("the job ended: %s", status.Message)
			}
			return status.JobStatus == rayv1.JobStatusRunning && strings.Contains(s.run(t, "gofsdp job logs "+status.JobId+" --address "+address), "1/10000000")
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

// packageURL lets the operator submit the job and then delete its cluster.
func (s *suite) packageURL(t *testing.T) {
	listener, err := s.api.network.Listen(testcluster.BridgeIP + ":0")
	check(t, err)
	defer listener.Close()
	go http.Serve(listener, http.FileServer(http.Dir(s.laptop.Path("/root/www"))))

	instructions := s.apply(t, "url", fmt.Sprintf("--package http://%s/job.zip", listener.Addr())+simulatedEFA+recordFlags+
		` --volume-claim shared --queue gpus --service-account trainer --hf-token-secret hf-token --set "run.name=$AWKWARD"`)
	expectEightRanks(t, s.run(t, instructions))
	s.awaitEnd(t, "url", rayv1.JobStatusSucceeded)
	s.checkRecord(t, "url", `"/volumes/claims/shared/runs/$AWKWARD"`)
	s.awaitNoPods(t, "url")
	expect(t, s.run(t, `gofsdp eval "/volumes/claims/shared/runs/$AWKWARD/model" text.jsonl`), `loss`)
}

func newSuite(t *testing.T) *suite {
	tools := os.Getenv("GOFSDP_KUBE_TOOLS")
	if tools == "" {
		t.Skip("run with make e2e-kube")
	}
	image, err := testcluster.RayImage(os.Getenv("GOFSDP_RAY_VENV"))
	check(t, err)
	// Let the head start slowly, and the workers wait for it, but exit soon if a raylet aborts.
	image.Env = append(image.Env, "RAY_DASHBOARD_STARTUP_TIMEOUT_S=300", "RAY_NUM_REDIS_GET_RETRIES=150", "RAY_raylet_start_wait_time_s=45", "PYTHONUNBUFFERED=1")
	s := &suite{api: startControlPlane(t, tools)}
	s.kubelet = startKubelet(t, s.api, image)
	mounts := []testcluster.Mount{{Source: s.kubelet.dir, Target: "/volumes", Writable: true}}
	for source, target := range map[string]string{
		"../../bin/gofsdp-sim":                     "/opt/bin/gofsdp",
		"../../deploy/examples":                    "/examples",
		"../../cmd/gofsdp/testdata/sim/text.jsonl": "/text.jsonl",
		"testdata/kubectl":                         "/opt/bin/kubectl",
		"testdata":                                 "/testdata",
	} {
		source, err := filepath.Abs(source)
		check(t, err)
		mounts = append(mounts, testcluster.Mount{Source: source, Target: target})
	}
	s.laptop = s.api.addClient(t, "laptop", tools, mounts...)
	writeFile(t, s.laptop.Path("/root/awkward"), awkwardText)
	shell(t, s.laptop, `
		kubectl create -f /testdata/cluster.yaml
		mkdir www; cp -r /testdata/project .; cp /text.jsonl project
		gofsdp deploy package --working-dir project -o www/job.zip`)
	return s
}

// run runs a script in the project directory on the laptop.
func (s *suite) run(t *testing.T, script string) string {
	t.Helper()
	return shell(t, s.laptop, "AWKWARD=$(cat awkward); cd project\n"+script)
}

// apply renders, lints and applies a RayJob, and returns render's instructions.
func (s *suite) apply(t *testing.T, name, flags string) string {
	t.Helper()
	instructions := s.run(t, "gofsdp deploy render run.yaml --name "+name+" "+flags+" 2>&1 >~/job.yaml")
	s.run(t, "gofsdp deploy lint ~/job.yaml; kubectl apply -f ~/job.yaml")
	return instructions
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

func expect(t *testing.T, text string, patterns ...string) {
	t.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(text) {
			t.Errorf("no match for %q in:\n%s", pattern, text)
		}
	}
}
