package deploy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
)

// publishedExample holds the settings of AWS's Ray Train example (the directory
// training/ray-train of aws-samples/sample-aws-deep-learning-containers), in the form
// that summarize returns.
var publishedExample = map[string]string{
	"kind":       "RayCluster",
	"namespace":  defaultNamespace,
	"rayVersion": awsRayVersion,

	"head image":                      awsImage,
	"head nodeSelector":               headNodeLabel,
	"head num-gpus":                   "0",
	"head cpu":                        "4",
	"head memory":                     "16Gi",
	"head env NVIDIA_VISIBLE_DEVICES": "void",
	"head mount /tmp/ray":             "emptyDir",

	"worker replicas":               "2",
	"worker image":                  awsImage,
	"worker nodeSelector":           workerNodeLabel,
	"worker num-gpus":               "4",
	"worker cpu":                    "40",
	"worker memory":                 "160Gi",
	"worker nvidia.com/gpu":         "4",
	"worker vpc.amazonaws.com/efa":  "1",
	"worker env FI_PROVIDER":        "efa",
	"worker env NCCL_NET_PLUGIN":    "ofi",
	"worker env NCCL_SOCKET_IFNAME": "eth0",
	"worker mount /tmp/ray":         "emptyDir",
}

// differences compares an object that defines a cluster with the published example.
func (o *object) differences() []Difference {
	settings := o.summarize()
	union := maps.Clone(publishedExample)
	maps.Copy(union, settings)
	var list []Difference
	for _, key := range slices.Sorted(maps.Keys(union)) {
		if settings[key] != publishedExample[key] {
			list = append(list, Difference{Object: o.String(), Setting: key, Value: settings[key], Published: publishedExample[key]})
		}
	}
	return list
}

// summarize flattens the settings that affect a run. Credentials are redacted.
func (o *object) summarize() map[string]string {
	settings := map[string]string{"kind": o.kind, "namespace": o.meta.Namespace, "rayVersion": o.cluster.RayVersion}
	workerGroups := 0
	for _, g := range o.groups() {
		prefix := "head "
		if !g.head {
			prefix = "worker "
			if workerGroups++; workerGroups > 1 {
				prefix = g.name + " "
			}
			settings[prefix+"replicas"] = fmt.Sprint(g.pods)
		}
		for key, value := range g.summarize() {
			settings[prefix+key] = value
		}
	}
	if o.job != nil && o.job.SubmissionMode != rayv1.InteractiveMode {
		for name, value := range o.runtimeEnv.EnvVars {
			if name != configVariable && name != provenance.ManifestVariable {
				settings["job env "+name] = hideCredential(name, value)
			}
		}
	}
	return settings
}

func (g group) summarize() map[string]string {
	var selector []string
	for _, key := range slices.Sorted(maps.Keys(g.pod.NodeSelector)) {
		selector = append(selector, key+"="+g.pod.NodeSelector[key])
	}
	settings := map[string]string{
		"image":              g.container.Image,
		"nodeSelector":       strings.Join(selector, ","),
		"serviceAccountName": g.pod.ServiceAccountName,
	}
	for name, value := range g.params {
		if name != "dashboard-host" || value != "0.0.0.0" { // KubeRay's default
			settings[name] = hideCredential(name, value)
		}
	}
	for name, limit := range g.container.Resources.Limits {
		settings[string(name)] = limit.String()
	}
	for name, request := range g.container.Resources.Requests {
		if limit := g.container.Resources.Limits[name]; !request.Equal(limit) {
			settings[string(name)] = fmt.Sprintf("%s (request %s)", cmp.Or(settings[string(name)], "no limit"), &request)
		}
	}
	for _, v := range g.container.Env {
		settings["env "+v.Name] = hideCredential(v.Name, v.Value)
		if v.ValueFrom != nil {
			settings["env "+v.Name] = "valueFrom"
		}
	}
	delete(settings, "env "+provenance.ImageVariable)       // repeats the image
	delete(settings, "env "+provenance.NodeVariable)        // only for messages
	delete(settings, "env "+provenance.CacheMemoryVariable) // follows from the model
	for _, m := range g.container.VolumeMounts {
		v, _ := g.volume(m.Name)
		settings["mount "+m.MountPath] = describeVolume(v)
	}
	return settings
}

func describeVolume(v corev1.VolumeSource) string {
	switch {
	case v.PersistentVolumeClaim != nil:
		return "claim " + v.PersistentVolumeClaim.ClaimName
	case v.EmptyDir == nil:
		return "volume"
	case v.EmptyDir.Medium == corev1.StorageMediumMemory:
		return "emptyDir in memory"
	}
	return "emptyDir"
}

func hideCredential(name, value string) string {
	if redact.IsCredential(name, value) {
		return "(redacted)"
	}
	return value
}
