package kube

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/record"
)

const (
	metricsFlag = " --set run.metrics.listen=:9464"
	imageDigest = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
	// recordFlags are the settings that checkRecord expects.
	recordFlags = metricsFlag + " --image " + imageDigest + ` --set "run.note=$AWKWARD"`
)

// checkRecord compares a RayJob with its run.json. dir is a shell word on the laptop.
func (s *suite) checkRecord(t *testing.T, name, dir string) {
	var job rayv1.RayJob
	check(t, s.api.call("GET", "/apis/ray.io/v1/namespaces/"+namespace+"/rayjobs/"+name, nil, &job))
	var rec record.Run
	check(t, json.Unmarshal([]byte(s.run(t, "cat "+dir+"/run.json")), &rec))
	cluster := job.Spec.RayClusterSpec
	image := record.Image{
		Reference: record.Known(cluster.HeadGroupSpec.Template.Spec.Containers[0].Image),
		Digest:    record.Known(imageDigest),
	}
	d, _ := rec.Deployment.Get()
	if ray, _ := d.Ray.Get(); rec.Note != awkwardText || d.Image != image || ray.JobID != job.Status.JobId ||
		d.ManifestDigest != record.Known(job.Annotations["gofsdp-manifest-digest"]) {
		t.Errorf("note %q, deployment %+v", rec.Note, d)
	}
	var provider string
	for _, v := range cluster.WorkerGroupSpecs[0].Template.Spec.Containers[0].Env {
		if v.Name == "FI_PROVIDER" {
			provider = v.Value
		}
	}
	for _, node := range rec.Attempts[0].Nodes {
		if sw, _ := node.Software.Get(); sw.Image != image || sw.Settings["FI_PROVIDER"] != provider {
			t.Errorf("node %d: %+v", node.Number, sw)
		}
	}
	if files := s.run(t, "grep -rl test-token "+dir+" || test $? = 1"); files != "" {
		t.Errorf("HF_TOKEN is in %s", files)
	}
}

// awaitMetrics finds a training run by its pod's annotations, as Prometheus does.
func (s *suite) awaitMetrics(t *testing.T) {
	var pods corev1.PodList
	check(t, s.api.call("GET", coreAPI+"/pods", nil, &pods))
	for _, pod := range pods.Items {
		if pod.Annotations["prometheus.io/scrape"] != "true" {
			continue
		}
		waitFor(t, "the loss on /metrics", func() bool {
			response, err := s.api.client.Get("http://" + pod.Status.PodIP + ":" + pod.Annotations["prometheus.io/port"] + "/metrics")
			check(t, err)
			defer response.Body.Close()
			page, _ := io.ReadAll(response.Body)
			return response.StatusCode == http.StatusOK && strings.Contains(string(page), "\ngofsdp_loss{")
		})
		return
	}
	t.Error("no pod is annotated for Prometheus")
}
