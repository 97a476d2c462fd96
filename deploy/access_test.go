package deploy

import (
	"bytes"
	"testing"

	"github.com/google/go-cmp/cmp"
	networkingv1 "k8s.io/api/networking/v1"
	kubeyaml "sigs.k8s.io/yaml"
)

func TestRenderNetworkPolicy(t *testing.T) {
	o := Options{Name: "tune", NetworkPolicy: true, AllowFrom: []string{"monitoring", "10.0.0.0/16"}}
	m, head, worker := renderPods(t, testWorkload(o), o)
	text := string(m.YAML[bytes.LastIndex(m.YAML, []byte("\n---\n")):])
	var got, want networkingv1.NetworkPolicy
	for policy, text := range map[*networkingv1.NetworkPolicy]string{&got: text, &want: `
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: tune, namespace: ray-train}
spec:
  podSelector: {matchLabels: {gofsdp-job: tune}}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {matchLabels: {gofsdp-job: tune}}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
        - ipBlock: {cidr: 10.0.0.0/16}
    - from: [{namespaceSelector: {}, podSelector: {matchLabels: {app.kubernetes.io/component: kuberay-operator}}}]
      ports: [{port: 8266}]
`} {
		if err := kubeyaml.UnmarshalStrict([]byte(text), policy); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff(want, got); diff != "" || head.Labels["gofsdp-job"] != "tune" || worker.Labels["gofsdp-job"] != "tune" {
		t.Errorf("pod labels %v and %v\n%s", head.Labels, worker.Labels, diff)
	}
}
