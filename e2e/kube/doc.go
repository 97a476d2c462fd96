// Package kube tests rendered RayJobs end to end: make e2e-kube.
//
// etcd, kube-apiserver, kube-scheduler, kube-controller-manager, the KubeRay operator and
// Ray are real. A test kubelet replaces the container runtime: it runs each pod's own
// commands, with its environment and volumes, on a node of internal/testutil/testcluster. GPUs
// are simulated, and no image is pulled.
package kube
