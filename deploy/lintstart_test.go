package deploy

import (
	"strings"
	"testing"
)

// startableJob has no findings. TestLintFindsJobsThatCannotStart edits it.
const startableJob = `apiVersion: ray.io/v1
kind: RayJob
metadata: {name: tune, labels: {team: ml}}
spec:
  submissionMode: HTTPMode
  entrypoint: ./gofsdp launch env:GOFSDP_CONFIG
  runtimeEnvYAML: |
    working_dir: s3://bucket/job.zip
    env_vars: {GOFSDP_CONFIG: "model: tiny", WAIT: "600"}
  rayClusterSpec:
    rayVersion: 2.58.0
    enableInTreeAutoscaling: false
    headGroupSpec:
      rayStartParams: {dashboard-host: 0.0.0.0, num-cpus: "0"}
      template:
        spec:
          containers:
            - name: head
              image: rayproject/ray:2.58.0
              ports: [{name: dashboard, containerPort: 8265}]
              resources: {limits: {cpu: 2, memory: 8Gi}}
              volumeMounts: [{name: results, mountPath: /tmp/ray}]
          volumes: [{name: results, emptyDir: {sizeLimit: 50Gi}}]
    workerGroupSpecs:
      - groupName: cpu-workers
        replicas: 1
        minReplicas: 1
        maxReplicas: 2
        template:
          metadata: {labels: {tier: batch}, annotations: {note: x}}
          spec:
            serviceAccountName: trainer
            nodeSelector: {pool: large}
            tolerations: [{key: spot, operator: Exists}]
            affinity:
              podAffinity:
                requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: {matchLabels: {app: ray}}}]
            containers:
              - name: worker
                image: rayproject/ray:2.58.0
                env: [{name: HF_TOKEN, valueFrom: {secretKeyRef: {name: hub, key: token}}}]
                resources: {requests: {memory: 200Mi}, limits: {cpu: 16, memory: 32Gi}}
                volumeMounts: [{name: scratch, mountPath: /tmp/ray}]
            volumes: [{name: scratch, emptyDir: {}}, {name: data, persistentVolumeClaim: {claimName: fsx}}]
    authOptions: {mode: token}
`

func TestLintFindsJobsThatCannotStart(t *testing.T) {
	w := Workload{
		Nodes: 1, RanksPerNode: 4, Threads: 4, StoragePath: "/tmp/ray/runs", HostMemory: 1 << 30, ResultBytes: 40e9, ExportBytes: 6e9,
	}
	for _, c := range [][]string{ // findings, then pairs of old and new text
		{""},
		{"7 error runtime-env", `"600"`, "600"},
		{"7 error runtime-env", `"600"`, "off"},
		{"7 error runtime-env", `"600"`, "~"},
		{"7 error runtime-env", "s3://bucket/job.zip", "."},
		{"7 error runtime-env", "s3://bucket/job.zip", "/fsx/job.zip"},
		{"", "s3://bucket/job.zip", ".", "HTTPMode", "K8sJobMode"},
		{"7 error runtime-env", "job.zip", "job/"},
		{"7 error runtime-env", "s3:", "ftp:"},
		{"", "job.zip", "job.tar.gz?version=1"},
		{"7 error runtime-env", "working_dir", "workingDir"},
		{"7 error runtime-env", "    env_vars", "    py_modules: [./lib]\n    env_vars"},
		{"6 error entrypoint", "working_dir: s3://bucket/job.zip", ""},
		{"6 error entrypoint", "{GOFSDP_CONFIG", "{CONFIG"},
		{"7 error entrypoint", "  entrypoint:", "  entrypointNumGpus: 1\n  entrypoint:"},

		{"25 error names", "cpu-workers", "cpu_workers"},
		{"25 error names", "cpu-workers", "workers-"},
		{"25 error names", "cpu-workers", strings.Repeat("w", 64)},
		{"", "cpu-workers", "CPU.Workers"},
		{"3 error names", "team: ml", "team: m l"},
		{"3 error names", "name: tune", "name: tune, namespace: My_Team"},
		{"18 error names", "name: head", "name: Head"},
		{"20 error names", "8265}", "8265}, {name: prometheus-metrics, containerPort: 9464}"},
		{"30 error names", "tier:", "a/b/c:"},
		{"30 error names", "note:", "a note:"},
		{"32 error names", "trainer", "Trainer"},
		{"33 error names", "pool: large", "pool: a/b"},
		{"34 error names", "Exists", "Exists, value: x"},
		{"37 error names", "app: ray", "app: -ray"},
		{"41 error names", "name: hub", "name: hf_hub"},
		{"41 error names", "HF_TOKEN", "A=B"},
		{"44 error names", "scratch", "ray_tmp"},
		{"44 error names", "name: data", "name: scratch"},
		{"44 error names", "claimName: fsx", "claimName: FSx"},

		{"21 error resources", "8Gi", "8m"},
		{"21 error resources", "8Gi", "8"},
		{"21 error resources", "8Gi", "300Mi"},
		{"21 error resources", "cpu: 2,", "cpu: 2m,"},
		{"21 error resources", "cpu: 2,", "cpus: 2,"},
		{"21 error resources", "cpu: 2,", "ephemeral-storage: 80m,"},
		{"21 error resources", "cpu: 2,", "example.com/fpga: 0.5,"},
		{"14 error resources", `"0"`, `"0", object-store-memory: 2Gi`},
		{"23 error resources", "50Gi", "50m"},
		{"42 error resources", "32Gi", "200Mi"},
		{"42 warning resources", "200Mi", "200m"},
		{"23 warning disk", "50Gi", "20Gi"},
		{"23 error disk", "50Gi", "2Gi"},
		{"21 warning disk", "cpu: 2,", "ephemeral-storage: 20Gi,"},

		{"26 error ranks", "cpu: 16", "cpu: 15"},
		{"26 error ranks", "eplicas: 1", "eplicas: 0"},
		{"", "eplicas: 1", "eplicas: 0", ": false", ": true"}, // waiting agents are demand for the autoscaler
		{"26 error ranks", "minReplicas: 1", "suspend: true"},
		{"27 error replicas", "minReplicas: 1", "minReplicas: 3"},

		{"14 error dashboard", "0.0.0.0", "127.0.0.1"},
		{"14 error dashboard", "0.0.0.0", "localhost", "HTTPMode", "K8sJobMode"},
		{"14 warning dashboard", "0.0.0.0", `"::1"`, "HTTPMode", "InteractiveMode"},
		{"14 error dashboard", "dashboard-host: 0.0.0.0", `include-dashboard: "false"`},
		{"14 error dashboard", "dashboard-host: 0.0.0.0", `dashboard-port: "9000"`},
		{"", "dashboard-host: 0.0.0.0", `dashboard-port: "9000"`, "8265", "9000"},
		{"20 error dashboard", "name: dashboard", "name: ui"},
	} {
		r := Lint([]byte(strings.NewReplacer(c[1:]...).Replace(startableJob)), LintOptions{Workload: &w})
		if got := summary(r); got != c[0] {
			t.Errorf("replacing %q: got %q, want %q in:\n%s", c[1:], got, c[0], Report{Findings: r.Findings}.Text("job.yaml"))
		}
	}
}
