package deploy

import (
	"fmt"
	"strings"
	"testing"
)

func TestRenderExposesMetrics(t *testing.T) {
	w := testWorkload(Options{})
	w.MetricsListen = ":9464"
	_, job := mustRender(t, w, Options{})
	head, ports := job.Spec.RayClusterSpec.HeadGroupSpec.Template, map[string]int32{}
	for _, p := range head.Spec.Containers[0].Ports {
		ports[p.Name] = p.ContainerPort
	}
	if ports["gofsdp-metrics"] != 9464 || ports["dashboard"] != proxyPort || head.Annotations["prometheus.io/port"] != "9464" {
		t.Errorf("ports %v, annotations %v", ports, head.Annotations)
	}
	for _, w.MetricsListen = range []string{"127.0.0.1:9464", ":0", ":8080"} {
		if _, err := Render(w, Options{}); !strings.HasPrefix(fmt.Sprint(err), "run.metrics.listen: ") {
			t.Errorf("%s: got %v", w.MetricsListen, err)
		}
	}
}

func TestManifestDigestFollowsContent(t *testing.T) {
	digest := func(memory string) string {
		o := Options{Package: testPackage, WorkerMemory: memory}
		_, job := mustRender(t, testWorkload(o), o)
		digest := job.Annotations[digestAnnotation]
		if !strings.Contains(job.Spec.RuntimeEnvYAML, "GOFSDP_MANIFEST_DIGEST: "+digest) {
			t.Errorf("no %s in %s", digest, job.Spec.RuntimeEnvYAML)
		}
		return digest
	}
	if a := digest("100Gi"); a != digest("100Gi") || a == digest("120Gi") {
		t.Errorf("the digest %q does not identify the manifest", a)
	}
}

func TestLintFindsStaleImageVariable(t *testing.T) {
	m, _ := mustRender(t, testWorkload(Options{}), Options{})
	edited := strings.ReplaceAll(string(m.YAML), "image: "+defaultImage, "image: ray:1.2.3")
	if got := Lint([]byte(edited), LintOptions{}).Text("job"); !strings.Contains(got, "GOFSDP_IMAGE of the head differs") {
		t.Error(got)
	}
}
