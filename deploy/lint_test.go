package deploy

import (
	_ "embed"
	"errors"
	"fmt"
	"strings"
	"testing"

	kubeyaml "sigs.k8s.io/yaml"
)

//go:embed testdata/rayjob.yaml
var validJob string

var lintWorkload = Workload{
	Nodes: 2, RanksPerNode: 4, GPU: true, RequireEFA: true, StoragePath: "/fsx/runs", HostMemory: 2 << 30, GPUMemory: 30 << 30,
}

// summary lists findings as "LINE SEVERITY RULE".
func summary(r Report) string {
	var list []string
	for _, f := range r.Findings {
		list = append(list, fmt.Sprint(f.Line, " ", f.Severity, " ", f.Rule))
	}
	return strings.Join(list, ", ")
}

func TestLintRules(t *testing.T) {
	const (
		claim    = "persistentVolumeClaim: {claimName: fsx}"
		shutdown = "shutdownAfterJobFinishes: true"
		variable = "NCCL_SOCKET_IFNAME, value: eth0"
	)
	for _, c := range [][]string{ // findings, then pairs of old and new text
		{""},
		{"10 warning auth", "authOptions: {mode: token}", ""},
		{"47 warning auth", "mode: token", "mode: disabled"},
		{"11 error ray-version", "2.58.0", "2.56.0"},
		{"11 error ray-version, 47 error auth", "2.58.0", "2.46.0"},
		{"11 error ray-version", "name: worker", "image: rayproject/ray:2.9.0-gpu"},
		{"36 warning ray-version", "name: worker", "image: localhost:5000/ray:1.2.3"},
		{"10 warning auth, 10 warning ray-version", "rayVersion: 2.58.0", "", "authOptions: {mode: token}", ""},
		{"18 warning image-tag", "-v1.1.0", "-v1.1"},
		{"", "-v1.1.0", "@sha256:" + strings.Repeat("0", 64)},
		{"30 error num-gpus", `"4"`, `"8"`},
		{"", `num-gpus: "4"`, ""},
		{"29 error ranks", "replicas: 2", "replicas: 1"},
		{"29 error ranks, 30 error num-gpus", "gpu: 4", "gpu: 2"},
		{"29 warning ranks", "replicas: 2", "replicas: 3"},
		{"", "replicas: 2", "maxReplicas: 4", "rayVersion:", "enableInTreeAutoscaling: yes\n    rayVersion:"},
		{"42 error efa-resource", "vpc.amazonaws.com/efa: 1", ""},
		{"38 error efa-env", "value: efa", "value: tcp"},
		{"38 error efa-env", "value: efa", "value: ^efa"},
		{"37 warning efa-env", "FI_PROVIDER", "OTHER"},
		{"39 error efa-env", variable, "NCCL_NET, value: Socket"},
		{"39 error efa-env", "eth0", "lo"},
		{"9 error efa-env", shutdown, "runtimeEnvYAML: 'env_vars: {NCCL_NET_PLUGIN: none}'"},
		{"19 warning shm", "/dev/shm", "/other"},
		{"25 error shm", "medium: Memory, ", ""},
		{"25 error shm", "16Gi", "64Mi"},
		{"19 warning ray-tmp, 19 warning ray-tmp", "/tmp/ray", "/other"},
		{"43 error memory", "160Gi", "8Gi"},
		{"44 error memory", "g6e.", "g6."},
		{"44 warning memory", "node.kubernetes.io/instance-type", "pool"},
		{"41 error resources", "cpu: 40", "nvidia.com/gpu: 2"},
		{"36 error command", "name: worker", "command: [sleep, infinity]"},
		{"36 error command", "name: worker", "args: [ray start --block]"},
		{"7 error submission-mode", "K8sJobMode", "HttpMode"},
		{"7 warning submission-mode", "K8sJobMode", "SidecarMode"},
		{"9 error submission-mode", "K8sJobMode", "InteractiveMode", shutdown, "backoffLimit: 1"},
		{"8 error entrypoint", "run.yaml", "run.yaml && echo done"},
		{"8 error entrypoint", "run.yaml", `"$(date)"`},
		{"8 error entrypoint", "run.yaml", "it's"},
		{"8 warning entrypoint", "run.yaml", "$NAME", "K8sJobMode", "HTTPMode"},
		{"", "run.yaml", `'a; $(b)' "c; d" e\;`},
		{"9 error results", claim, "emptyDir: {}"},
		{"9 error results", "mountPath: /fsx", "mountPath: /fs"},
		{"9 error results", claim, "hostPath: {path: /a}", shutdown, "deletionStrategy: {onSuccess: {policy: DeleteCluster}}"},
		{"", claim, "emptyDir: {}", shutdown, ""},
		{"6 error shutdown", "name: train", "name: train\n  labels: {kueue.x-k8s.io/queue-name: q}", shutdown, ""},
		{"39 error secret", variable, "HF_TOKEN, value: " + testToken},
		{"5 error schema", "name: train", "name: Train_1"},
		{"9 error schema", "JobFinishes", "JobFinshes"},
		{"30 error num-gpus, 30 error schema", `"4"`, "8"},
		{"39 error schema", "eth0", "off"},
		{"43 error schema", "160Gi", "160GB"},
		{"9 error yaml", shutdown, "entrypoint: again"},
		{"9 error yaml", shutdown, "a: b: c"},
		{"7 error submission-mode", "K8sJobMode", "InteractiveMode", "name: train", "{name: train, labels: {kueue.x-k8s.io/queue-name: q}}"},
		{"7 warning submission-mode, 9 error submission-mode", "K8sJobMode", "SidecarMode", shutdown, "submitterConfig: {backoffLimit: 1}"},
		{"9 error schema", shutdown, "activeDeadlineSeconds: 0"},
		{"", shutdown, "preRunningDeadlineSeconds: 60"},
		{"11 error schema", "rayVersion:", "authOption: {mode: token}\n    rayVersion:"},
		{"47 warning auth, 47 error schema", "mode: token", "mode: Token"},
		{"1 error schema", "kind: RayJob", "kind: Job"},
	} {
		r := Lint([]byte(strings.NewReplacer(c[1:]...).Replace(validJob)), LintOptions{Workload: &lintWorkload})
		if got, text := summary(r), r.Text("job.yaml"); got != c[0] || strings.Contains(text, testToken) {
			t.Errorf("replacing %q: got %q, want %q and no secret in:\n%s", c[1:], got, c[0], text)
		}
	}
}

func TestLintFileForms(t *testing.T) {
	broken := strings.Replace(validJob, "K8sJobMode", "Wrong", 1)
	asJSON, err := kubeyaml.YAMLToJSON([]byte(broken))
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct{ file, want string }{
		"documents": {"kind: ConfigMap\n---\n---\n" + broken + "---\n" + broken, "10 error submission-mode, 58 error submission-mode"},
		"Windows":   {"\ufeff" + strings.ReplaceAll(broken, "\n", "\r\n"), "7 error submission-mode"},
		"JSON list": {`{"kind": "List", "items": [` + "\n" + string(asJSON) + "]}", "2 error submission-mode"},
		"empty":     {"", "1 error schema"},
		"cycle":     {"&a {kind: List, items: [*a]}", "1 error yaml"},
	} {
		if got := summary(Lint([]byte(c.file), LintOptions{Workload: &lintWorkload})); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestLintChecksSelectedClusterAgainstEmbeddedConfig(t *testing.T) {
	_, spec, _ := strings.Cut(validJob, "rayClusterSpec:")
	cluster := "apiVersion: ray.io/v1\nkind: RayCluster\nmetadata: {name: c, namespace: ray-train}\nspec:" + spec
	m, _ := mustRender(t, testWorkload(Options{}), Options{RayCluster: "c"})
	file := []byte(cluster + "---\n" + string(m.YAML))
	w := lintWorkload
	w.Nodes = 3
	for want, err := range map[string]error{"23 error ranks": nil, "51 error config": errors.New("unknown key")} {
		if got := summary(Lint(file, LintOptions{ParseConfig: func([]byte) (Workload, error) { return w, err }})); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestLintResultsWithoutConfig(t *testing.T) {
	for want, file := range map[string]string{
		"9 warning results": validJob,
		"9 error results":   strings.Replace(validJob, "persistentVolumeClaim: {claimName: fsx}", "emptyDir: {}", 1),
	} {
		if got := summary(Lint([]byte(file), LintOptions{})); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestLintListsAlternativeFixes(t *testing.T) {
	for _, c := range []struct{ from, to, fix, text string }{
		{"eth0", "lo", "set it to eth0", "\n  fix: set it to eth0\n"},
		{
			`"4"`, `"8"`, `set num-gpus to "4", or change the nvidia.com/gpu limit`,
			"\n  fix:\n    - set num-gpus to \"4\"\n    - or change the nvidia.com/gpu limit\n",
		},
		{
			"2.58.0", `"2\e"`, "set rayVersion to 2.58.0, or pin an image with Ray 2\x1b",
			`    - or "pin an image with Ray 2\x1b"`,
		},
	} {
		r := Lint([]byte(strings.ReplaceAll(validJob, c.from, c.to)), LintOptions{Workload: &lintWorkload})
		if text := r.Text("job.yaml"); len(r.Findings) == 0 || r.Findings[0].Fix != c.fix || !strings.Contains(text, c.text) {
			t.Errorf("got %+v, want the fix %q, and %q in:\n%s", r.Findings, c.fix, c.text, text)
		}
	}
}

func FuzzLint(f *testing.F) {
	f.Add(validJob)
	for line := range strings.Lines(startableJob) { // each field missing in turn
		f.Add(strings.Replace(startableJob, line, "", 1))
	}
	f.Add("kind: RayJob\nspec: {rayClusterSpec: {workerGroupSpecs: [~, 1, {}]}}")
	f.Add("kind: RayCluster\n<<: &a {kind: List, spec: {<<: *a}}\nspec: 1")
	f.Add("kind: RayCluster\n<<: {1: &a {<<: *a}}\n1: 1")
	f.Fuzz(func(t *testing.T, file string) {
		for _, finding := range Lint([]byte(file), LintOptions{Workload: &lintWorkload}).Findings {
			if finding.Line < 1 || finding.Reason == "" || finding.Fix == "" {
				t.Errorf("incomplete finding: %+v", finding)
			}
		}
	})
}
