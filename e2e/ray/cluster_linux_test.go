package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
	"github.com/gofsdp/gofsdp/ray"
)

const (
	rayToken = "ray-token-of-the-test"
	hubToken = "hub-token-of-the-test"
	// waitTimeout bounds every wait. It catches hangs, and is far above what a busy machine needs.
	waitTimeout = 10 * time.Minute
)

// cluster has the shape of the published AWS example: a head without GPUs, two
// workers with four logical GPUs each, and no shared storage. Only the client
// has gofsdp, in /opt/gofsdp.
type cluster struct {
	owner        testing.TB // the test whose end stops the cluster
	network      *testcluster.Network
	image        testcluster.NodeOptions
	head, client *testcluster.Node
	workers      []*testcluster.Node
	api          *ray.Client
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// requireEnv returns a variable that the Makefile sets.
func requireEnv(t testing.TB, name string) string {
	if os.Getenv(name) == "" {
		t.Skipf("%s is not set; run make e2e-ray", name)
	}
	return os.Getenv(name)
}

// eventually retries a condition until it returns nil.
func eventually(t testing.TB, timeout time.Duration, condition func() error) {
	t.Helper()
	for deadline := time.Now().Add(timeout); ; time.Sleep(200 * time.Millisecond) {
		if err := condition(); err == nil {
			return
		} else if time.Now().After(deadline) {
			t.Fatalf("after %v: %v", timeout, err)
		}
	}
}

func writeFile(t testing.TB, node *testcluster.Node, path, content string) {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(node.Path(path)), 0o755))
	check(t, os.WriteFile(node.Path(path), []byte(content), 0o644))
}

func readFile(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	check(t, err)
	return string(text)
}

// newCluster returns a cluster with only the client. Its nodes use token authentication,
// and have env added.
func newCluster(t testing.TB, env ...string) *cluster {
	image, err := testcluster.RayImage(requireEnv(t, "GOFSDP_RAY_VENV"))
	check(t, err)
	image.Env = slices.Concat(image.Env, env, []string{
		"RAY_AUTH_MODE=token", "RAY_AUTH_TOKEN=" + rayToken, "HF_ENDPOINT=http://" + testcluster.BridgeIP,
	})
	if python := os.Getenv("GOFSDP_PYTHON"); python != "" { // the image's PyTorch
		venv := filepath.Dir(filepath.Dir(python))
		image.Mounts = append(image.Mounts, testcluster.Mount{Source: venv, Target: venv})
	}
	c := &cluster{owner: t, network: testcluster.New(t), image: image}
	bin, err := filepath.Abs("../../bin")
	check(t, err)
	c.client, err = c.network.AddNode("client", testcluster.NodeOptions{
		Mounts: append([]testcluster.Mount{{Source: bin, Target: "/opt/gofsdp"}}, image.Mounts...),
		Env:    append([]string{"RAY_ADDRESS=http://head:8265", "HF_TOKEN=" + hubToken}, image.Env...),
	})
	check(t, err)
	return c
}

// startCluster starts the head and two workers.
func startCluster(t testing.TB, env ...string) *cluster {
	c := newCluster(t, env...)
	c.startHead(t, "--num-cpus=4")
	for _, worker := range []*process{c.addWorker(t), c.addWorker(t)} {
		worker.await(t, rayStarted)
	}
	c.awaitJobAgent(t)
	return c
}

func (c *cluster) startHead(t testing.TB, flags ...string) {
	var head *process
	c.head, head = c.startPod(t, "head", append(flags, "--head", "--num-gpus=0", "--dashboard-host=0.0.0.0")...)
	c.api = &ray.Client{Address: "http://" + c.head.IP + ":8265", Token: rayToken, HTTP: &http.Client{
		Transport: &http.Transport{DialContext: c.network.DialContext},
	}}
	head.await(t, rayStarted)
}

// awaitJobAgent waits for the part of the head that starts last.
func (c *cluster) awaitJobAgent(t testing.TB) {
	eventually(t, waitTimeout, func() error {
		return c.api.Submit(t.Context(), ray.JobSpec{ID: fmt.Sprint("ready-", time.Now().UnixNano()), Entrypoint: "true"})
	})
}

const rayStarted = `Ray runtime started`

func (c *cluster) addWorker(t testing.TB) *process {
	node, p := c.startPod(t, fmt.Sprint("worker-", len(c.workers)), "--address=head:6379", "--num-cpus=8", "--num-gpus=4")
	c.workers = append(c.workers, node)
	return p
}

func (c *cluster) startPod(t testing.TB, name string, flags ...string) (*testcluster.Node, *process) {
	node, err := c.network.AddNode(name, c.image)
	check(t, err)
	// The raylet aborts if its dashboard agent needs over 15 s to start, as it can
	// on a busy machine. Restart it as a kubelet would.
	const restart = `for try in 1 2 3 4 5; do RAY_raylet_start_wait_time_s=40 ray start "$@"; done`
	cmd := node.Command("sh", append([]string{
		"-c", restart, "sh", "--block", "--disable-usage-stats", "--node-ip-address=" + node.IP, "--object-store-memory=80000000",
	}, flags...)...)
	// Tests save the CPU time of Ray's polling. Benchmarks keep it, because Ray Train's workers print through the log monitor.
	if _, isTest := t.(*testing.T); isTest {
		cmd.Args = append(cmd.Args, "--include-log-monitor=false")
		cmd.Env = append(cmd.Env, testcluster.NoRayStatistics...)
	}
	cmd.Env = append(cmd.Env, "PYTHONUNBUFFERED=1", "HF_TOKEN="+hubToken, "KUBERNETES_SERVICE_HOST="+testcluster.BridgeIP, "RAY_CLUSTER_NAMESPACE=ray-train")
	return node, start(t, cmd)
}

// gofsdp starts the program on the client.
func (c *cluster) gofsdp(t testing.TB, args ...string) *process {
	return start(t, c.client.Command("/opt/gofsdp/gofsdp", args...))
}

// jobID is the submission ID and the run name of a test's job.
func jobID(t testing.TB) string { return filepath.Base(t.Name()) }

// runDir is the test's run directory on the head.
func runDir(t testing.TB) string { return "/tmp/ray/gofsdp/runs/" + jobID(t) }

// submit submits the client's project with a config from testdata. When the test
// ends, no process of the job may be left on any node.
func (c *cluster) submit(t testing.TB, config string, args ...string) *process {
	t.Cleanup(func() {
		if t.Failed() { // free the nodes for the next test
			c.api.Stop(c.owner.Context(), jobID(t))
		}
		c.awaitNoProcesses(t, append([]*testcluster.Node{c.head}, c.workers...)...)
	})
	return c.gofsdp(t, append([]string{
		"submit", "project/" + config, "--working-dir=project", "--id=" + jobID(t), "--set=run.name=" + jobID(t),
	}, args...)...)
}

func (c *cluster) awaitNoProcesses(t testing.TB, nodes ...*testcluster.Node) {
	eventually(t, time.Minute, func() error {
		for _, node := range nodes {
			if left := findProcesses(node, jobID(t), "launch", "agent", "rank"); len(left) > 0 {
				return fmt.Errorf("processes left on %s: %v", node.Name, left)
			}
		}
		return nil
	})
}

// findProcesses returns the job's processes that run one of the gofsdp commands.
func findProcesses(node *testcluster.Node, id string, commands ...string) []testcluster.Process {
	return slices.DeleteFunc(node.Processes(), func(p testcluster.Process) bool {
		return len(p.Args) < 2 || !slices.Contains(commands, p.Args[1]) ||
			!strings.Contains(node.ProcFile(p.PID, "environ"), `"job_submission_id": "`+id)
	})
}
