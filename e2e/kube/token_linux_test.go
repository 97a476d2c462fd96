package kube

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// token runs a job on each route without a security flag, and checks that its cluster is closed.
func (s *suite) token(t *testing.T) {
	testtier.Full(t) // chats checks the dashboard
	const oneRank = " --ranks 1 --nodes 1 --set scaling.device=cpu --set scaling.nccl.require=any --set scaling.threads=1"
	t.Run("DeployRun", func(t *testing.T) {
		s.start(t, "gofsdp deploy run run.yaml --name closed --keep-cluster -o ~/runs"+oneRank).wait(t, 0)
		s.run(t, "test -s ~/runs/closed-*/model/model.safetensors")
		status := s.awaitEnd(t, "closed", rayv1.JobStatusSucceeded)
		if proxy := deploy.HasProxy(s.pods(t, "head")[0].Spec); proxy != (s.kuberay == oldestKubeRay) {
			t.Errorf("the head has a proxy: %t", proxy)
		} else if proxy {
			expect(t, s.start(t, "gofsdp deploy run run.yaml --ray-cluster "+status.RayClusterName+oneRank).wait(t, exit.Usage), `lacks the token`)
		}
		s.expectClosed(t, status, false)
		s.run(t, "gofsdp deploy delete closed")
		s.awaitNoPods(t, "closed")
		waitFor(t, "the Secret to be deleted", func() bool { return !strings.Contains(s.run(t, "kubectl -n ray-train get secrets"), "closed") })
	})
	t.Run("Manifest", func(t *testing.T) {
		zip := s.serve(t, http.FileServer(http.Dir(s.laptop.Path("/root/www")))) + "/job.zip"
		s.apply(t, "applied", "--package "+zip+oneRank+` --env RAY_AUTH_SKIP_METRICS=1 --set "run.note=$AWKWARD <é>"`)
		s.expectClosed(t, s.awaitEnd(t, "applied", rayv1.JobStatusSucceeded), true)
		s.run(t, "gofsdp deploy fetch applied -o ~/runs; test -s ~/runs/applied-*/model/model.safetensors; kubectl delete --ignore-not-found -f ~/job.yaml")
		s.awaitNoPods(t, "applied")
	})
}

// expectClosed calls every port of the cluster's pods from another node, with and without the token.
func (s *suite) expectClosed(t *testing.T, status rayv1.RayJobStatus, openMetrics bool) {
	head := s.pods(t, "head")[0]
	client := &http.Client{Transport: &http.Transport{DialContext: s.api.network.DialContext}}
	_, operatorPort, _ := strings.Cut(status.DashboardURL, ":")
	for _, port := range []string{"8265", operatorPort} {
		jobs := "http://" + head.Status.PodIP + ":" + port + "/api/jobs/"
		response, err := client.Post(jobs, "application/json", strings.NewReader(`{"entrypoint": "true", "submission_id": "other"}`))
		check(t, err)
		response.Body.Close()
		if code := response.StatusCode; code != http.StatusUnauthorized && code != http.StatusForbidden {
			t.Errorf("port %s answers a submission with %s", port, response.Status)
		}
		for _, path := range []string{"", status.JobId, status.JobId + "/logs"} {
			response, err := client.Get(jobs + path)
			check(t, err)
			body, err := io.ReadAll(response.Body)
			check(t, err)
			response.Body.Close()
			isStatus := port != "8265" && path == status.JobId
			if (response.StatusCode == http.StatusOK) != isStatus || strings.Contains(string(body), "runtime_env") {
				t.Errorf("GET %s: %s: %s", jobs+path, response.Status, body)
			}
		}
	}

	var addresses []string
	for _, pod := range slices.Concat(s.pods(t, "head"), s.pods(t, "worker")) {
		for _, port := range listeningPorts(t, s.kubelet.sandbox(pod.Name)) {
			addresses = append(addresses, fmt.Sprint(pod.Status.PodIP, ":", port))
		}
	}
	other, err := s.api.network.AddNode("beside-"+status.RayClusterName, s.kubelet.image)
	check(t, err)
	defer other.Kill()
	script, err := os.ReadFile("testdata/ports.py")
	check(t, err)
	writeFile(t, other.Path("/root/ports.py"), string(script))
	command := "python3 /root/ports.py " + strings.Join(addresses, " ")
	rayVersion := version.MustParseGeneric(shell(t, other, "python3 -c 'import ray; print(ray.__version__, end=\"\")'"))
	openMetrics = openMetrics || rayVersion.LessThan(version.MajorMinor(2, 61))
	open := shell(t, other, command)
	metrics := regexp.MustCompile(`(?m)^metrics .*\n?`)
	if metrics.MatchString(open) != openMetrics || metrics.ReplaceAllString(open, "") != "" {
		t.Errorf("without the token, these answer on Ray %v (want metrics: %t):\n%s", rayVersion, openMetrics, open)
	}
	var secret corev1.Secret
	source := deploy.TokenSource(head.Spec)
	check(t, s.api.call("GET", coreAPI+"/secrets/"+source.Name, nil, &secret))
	answers := shell(t, other, "TOKEN='"+string(secret.Data[source.Key])+"' "+command)
	t.Logf("of %d ports (%s), these answer with the token:\n%s", len(addresses), addresses, answers)
	expect(t, answers, `gcs `, `raylet `, `client `, `dashboard `, `agent `, `runtime-env `, `metrics `)
}

// listeningPorts returns the TCP ports on which a pod's processes listen.
func listeningPorts(t *testing.T, pod *testcluster.Node) (ports []uint64) {
	listening := regexp.MustCompile(`:(\w{4}) 0+:0000 0A `)
	for _, match := range listening.FindAllStringSubmatch(shell(t, pod, "cat /proc/net/tcp*"), -1) {
		port, err := strconv.ParseUint(match[1], 16, 16)
		check(t, err)
		ports = append(ports, port)
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}
