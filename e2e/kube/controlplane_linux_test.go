package kube

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
)

// timeout bounds each wait. It is generous, for loaded machines.
const timeout = 10 * time.Minute

// controlPlane is Kubernetes with the KubeRay operator, on one node of a private network.
type controlPlane struct {
	network *testcluster.Network
	node    *testcluster.Node
	client  *http.Client
	token   string // the administrator's; every other user's is this, a hyphen and the name
	logDir  string
}

// users are the kubeconfig's contexts besides admin. newSuite gives them their permissions.
var users = []string{"user", "no-proxy", "nobody"}

// startControlPlane runs the programs that make installs in the directory tools.
func startControlPlane(t testing.TB, tools, kuberay string) *controlPlane {
	c := &controlPlane{network: testcluster.New(t), token: rand.Text(), logDir: t.TempDir()}
	// The API server's certificate is self-signed, and the network is the test's own.
	c.client = &http.Client{Timeout: time.Minute, Transport: &http.Transport{
		DialContext: c.network.DialContext, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
	}}
	t.Cleanup(func() { c.dumpLogs(t) })
	c.node = c.addClient(t, "control-plane", tools, "admin")
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	check(t, err)
	writeFile(t, c.node.Path("/root/sa.key"),
		string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})))
	tokens := c.token + ",admin,admin,system:masters\n"
	for _, user := range users {
		tokens += fmt.Sprintf("%s-%s,%[2]s,%[2]s\n", c.token, user)
	}
	writeFile(t, c.node.Path("/root/tokens.csv"), tokens)

	c.start(t, "etcd", "--data-dir=/dev/shm/etcd")
	c.start(t, "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--advertise-address="+c.node.IP, "--cert-dir=certs",
		"--service-account-key-file=sa.key", "--service-account-signing-key-file=sa.key", "--service-account-issuer=test",
		"--service-cluster-ip-range=10.99.0.0/24", "--token-auth-file=tokens.csv", "--endpoint-reconciler-type=none",
		"--authorization-mode=RBAC", "--kubelet-preferred-address-types=InternalIP",
		"--disable-admission-plugins=TaintNodesByCondition", "--feature-gates=SizeBasedListCostEstimate=false")
	waitFor(t, "the API server", func() bool { return c.call("GET", "/readyz", nil, nil) == nil })
	operator := "/kube/kuberay-" + kuberay
	shell(t, c.node, "kubectl create -f "+operator+"/crds")
	for _, kind := range []string{"rayjobs", "rayclusters", "rayservices"} {
		waitFor(t, "the CRD of "+kind, func() bool { return c.call("GET", "/apis/ray.io/v1/"+kind, nil, nil) == nil })
	}
	const kubeconfig = "--kubeconfig=.kube/config"
	c.start(t, "kube-scheduler", kubeconfig, "--leader-elect=false", "--secure-port=0")
	c.start(t, "kube-controller-manager", kubeconfig, "--leader-elect=false", "--secure-port=0",
		"--controllers=garbagecollector,serviceaccount,serviceaccount-token,persistentvolume-binder", "--service-account-private-key-file=sa.key")
	c.start(t, operator+"/ray-operator", kubeconfig, "--enable-leader-election=false")
	return c
}

// addClient adds a node with the Kubernetes programs, and a kubeconfig whose current context
// is that of user. The first one is the API server's.
func (c *controlPlane) addClient(t testing.TB, name, tools, user string, mounts ...testcluster.Mount) *testcluster.Node {
	node, err := c.network.AddNode(name, testcluster.NodeOptions{
		Mounts: append(mounts, testcluster.Mount{Source: tools, Target: "/kube"}),
		Env:    []string{"PATH=/opt/bin:/kube/env/bin:" + testcluster.SystemPath},
	})
	check(t, err)
	credentials, contexts := "{name: admin, user: {token: "+c.token+"}}", "{name: admin, context: {cluster: test, user: admin}}"
	for _, name := range users {
		credentials += fmt.Sprintf(", {name: %s, user: {token: %s-%[1]s}}", name, c.token)
		contexts += fmt.Sprintf(", {name: %s, context: {cluster: test, user: %[1]s}}", name)
	}
	writeFile(t, node.Path("/root/.kube/config"), `
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://control-plane:6443", insecure-skip-tls-verify: true}}]
users: [`+credentials+`]
contexts: [`+contexts+`]
current-context: `+user)
	return node
}

// start runs a server until the test ends. Like systemd, it restarts one that exits: the
// API server does if etcd is slow to start.
func (c *controlPlane) start(t testing.TB, program string, args ...string) {
	log, err := os.Create(filepath.Join(c.logDir, filepath.Base(program)))
	check(t, err)
	defer log.Close()
	cmd := c.node.Command("sh", append([]string{"-c", `while :; do "$@"; sleep 2; done`, "sh", program}, args...)...)
	cmd.Env = append(cmd.Env, "GOGC=400") // the API server allocates much for KubeRay's large CRDs
	cmd.Stdout, cmd.Stderr = log, log
	check(t, cmd.Start())
	go cmd.Wait()
}

// dumpLogs prints the end of each server's and pod's log if the test failed.
func (c *controlPlane) dumpLogs(t testing.TB) {
	if !t.Failed() {
		return
	}
	files, _ := filepath.Glob(filepath.Join(c.logDir, "*"))
	for _, file := range files {
		text, _ := os.ReadFile(file)
		t.Logf("end of the log of %s:\n%s", filepath.Base(file), text[max(0, len(text)-1500):])
	}
}

// call sends a JSON request to the API server. in and out may be nil.
func (c *controlPlane) call(method, path string, in, out any) error {
	var body bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return err
		}
	}
	request, err := http.NewRequest(method, "https://"+c.node.IP+":6443"+path, &body)
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+c.token)
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := c.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode >= 300 {
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(text, out)
}

// shell runs a bash script on a node and returns its standard output.
func shell(t testing.TB, node *testcluster.Node, script string) string {
	t.Helper()
	cmd := node.Command("timeout", fmt.Sprint(timeout.Seconds()), "bash", "-eo", "pipefail", "-c", script)
	var stderr strings.Builder
	cmd.Stderr, cmd.WaitDelay = &stderr, 30*time.Second
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s\n%v\n%s%s", script, err, out, &stderr)
	}
	return string(out)
}

func waitFor(t testing.TB, what string, done func() bool) {
	t.Helper()
	for start := time.Now(); !done(); time.Sleep(500 * time.Millisecond) {
		if time.Since(start) > timeout {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func writeFile(t testing.TB, path, text string) {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(path), 0o755))
	check(t, os.WriteFile(path, []byte(text), 0o644))
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
