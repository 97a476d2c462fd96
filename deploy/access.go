package deploy

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

const dashboardPort = 8265

// networkPolicy limits ingress to the job's pods. Egress stays open for downloads.
func networkPolicy(o Options) *networkingv1.NetworkPolicy {
	selector := func(key, value string) *metav1.LabelSelector {
		return &metav1.LabelSelector{MatchLabels: map[string]string{key: value}}
	}
	trusted := []networkingv1.NetworkPolicyPeer{{PodSelector: selector(jobLabel, o.Name)}}
	for _, source := range o.AllowFrom {
		peer := networkingv1.NetworkPolicyPeer{NamespaceSelector: selector(corev1.LabelMetadataName, source)}
		if isAddress(source) {
			peer = networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: source}}
		}
		trusted = append(trusted, peer)
	}
	// The operator's namespace differs between installations.
	operator := networkingv1.NetworkPolicyPeer{
		NamespaceSelector: &metav1.LabelSelector{},
		PodSelector:       selector("app.kubernetes.io/component", "kuberay-operator"),
	}
	port := intstr.FromInt32(dashboardPort)
	if o.needsProxy() {
		port = intstr.FromInt32(proxyPort)
	}
	return &networkingv1.NetworkPolicy{
		APIVersion: networkingv1.SchemeGroupVersion.String(), Kind: "NetworkPolicy",
		Name: o.Name, Namespace: o.Namespace,
		Spec: networkingv1.NetworkPolicySpec{
			PodSelector: *selector(jobLabel, o.Name),
			PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
			Ingress: []networkingv1.NetworkPolicyIngressRule{
				{From: trusted},
				{
					From:  []networkingv1.NetworkPolicyPeer{operator},
					Ports: []networkingv1.NetworkPolicyPort{{Port: &port}},
				},
			},
		},
	}
}

// isAddress tells a CIDR, valid or not, from a namespace.
func isAddress(source string) bool { return strings.ContainsAny(source, "./:") }

func (o Options) validateAccess(p *problems) {
	if len(o.AllowFrom) > 0 && !o.NetworkPolicy {
		p.add("--allow-from", "needs --network-policy")
	}
	for _, source := range o.AllowFrom {
		valid := len(validation.IsDNS1123Label(source)) == 0
		if isAddress(source) {
			valid = len(validation.IsValidCIDR(field.NewPath("cidr"), source)) == 0
		}
		if !valid {
			p.add("--allow-from", "%q is neither a namespace nor a CIDR such as 10.0.0.0/16 or 10.0.1.2/32", source)
		}
	}
}
