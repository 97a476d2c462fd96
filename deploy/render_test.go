package deploy

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	"go.yaml.in/yaml/v3"
	"pgregory.net/rapid"
	kubeyaml "sigs.k8s.io/yaml"
)

const testPackage = "https://example.com/job.zip"

// testToken has the form of a Hugging Face token.
var testToken = "hf_" + strings.Repeat("x", 34)

func testWorkload(o Options) Workload {
	return Workload{
		Config: "model: tiny\n", Nodes: 2, RanksPerNode: 4, GPU: true, RequireEFA: true,
		StoragePath: o.StoragePath("runs"), HostMemory: 1 << 30, GPUMemory: 8 << 30,
		ResultBytes: 20 << 30, ExportBytes: 2 << 30, InputBytes: 3 << 30,
	}
}

// mustRender also reads the manifest back with the YAML library that kubectl uses.
func mustRender(t rapid.TB, w Workload, o Options) (Manifest, rayv1.RayJob) {
	t.Helper()
	m, err := Render(w, o)
	if err != nil {
		t.Fatal(err)
	}
	var job rayv1.RayJob
	if err := kubeyaml.UnmarshalStrict(m.YAML, &job); err != nil {
		t.Fatalf("%v\n%s", err, m.YAML)
	}
	if !o.TokenAuth && !o.Sidecar && !o.ReleaseWorkers {
		checkFitsOldestKubeRay(t, m.YAML)
	}
	return m, job
}

// checkFitsOldestKubeRay fails if a RayJob has a field that the CRD of KubeRay 1.4.0 lacks. The types are those of a later release.
func checkFitsOldestKubeRay(t rapid.TB, manifest []byte) {
	t.Helper()
	check := func(n *yaml.Node, known string) {
		for key := range entries(n) {
			if !slices.Contains(strings.Fields(known), key) {
				t.Errorf("KubeRay 1.4.0 has no field %s:\n%s", key, manifest)
			}
		}
	}
	objects, _ := parseObjects(manifest)
	spec := lookup(objects[0].node, "spec")
	check(spec, `activeDeadlineSeconds backoffLimit clusterSelector deletionPolicy entrypoint entrypointNumCpus entrypointNumGpus
		entrypointResources jobId managedBy metadata rayClusterSpec runtimeEnvYAML shutdownAfterJobFinishes submissionMode submitterConfig
		submitterPodTemplate suspend ttlSecondsAfterFinished`)
	cluster := lookup(spec, "rayClusterSpec")
	check(cluster, `autoscalerOptions enableInTreeAutoscaling gcsFaultToleranceOptions headGroupSpec headServiceAnnotations managedBy
		rayVersion suspend workerGroupSpecs`)
	check(lookup(cluster, "headGroupSpec"), "enableIngress headService rayStartParams serviceType template")
	for _, group := range lookup(cluster, "workerGroupSpecs").Content {
		check(group, "groupName idleTimeoutSeconds maxReplicas minReplicas numOfHosts rayStartParams replicas scaleStrategy suspend template")
	}
}

func TestRenderDefaultsFollowPublishedExample(t *testing.T) {
	m, _ := mustRender(t, testWorkload(Options{}), Options{})
	got := map[string]string{}
	for _, d := range Lint(m.YAML, LintOptions{}).Differences {
		got[d.Setting] = d.Value
	}
	want := map[string]string{
		"kind": "RayJob", "head image": defaultImage, "worker image": defaultImage,
		"head env RAY_AUTH_MODE": "token", "worker env RAY_AUTH_MODE": "token",
		"head env RAY_AUTH_TOKEN": "valueFrom", "worker env RAY_AUTH_TOKEN": "valueFrom",
		"head cpu": "4 (request 2)", "head memory": "16Gi (request 8Gi)", "head num-cpus": "0",
		"head nodeSelector": "kubernetes.io/arch=amd64,role=system", "worker nodeSelector": "kubernetes.io/arch=amd64,role=gpu-worker",
		"worker env RAY_memory_monitor_refresh_ms": "0",
		"worker mount /dev/shm":                    "emptyDir in memory", "head ephemeral-storage": "no limit (request 21Gi)", "worker ephemeral-storage": "no limit (request 4Gi)",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestRenderBinaryRoutes(t *testing.T) {
	for _, c := range []struct {
		options            Options
		binary, workingDir string // both empty for InteractiveMode
	}{
		{Options{}, "", ""},
		{Options{RayCluster: "c"}, "", ""},
		{Options{Package: testPackage}, "./gofsdp", testPackage},
		{Options{Package: "gcs://a_b.zip", RayCluster: "c"}, "./gofsdp", "gcs://a_b.zip"},
		{Options{Package: "/fsx/job.zip", VolumeClaim: "v"}, "./gofsdp", "file:///fsx/job.zip"},
		{Options{BinaryPath: "/fsx/gofsdp", VolumeClaim: "v"}, "/fsx/gofsdp", ""},
	} {
		w := testWorkload(c.options)
		m, job := mustRender(t, w, c.options)
		var env runtimeEnv
		if err := kubeyaml.UnmarshalStrict([]byte(job.Spec.RuntimeEnvYAML), &env); err != nil {
			t.Fatal(err)
		}
		binary, _, _ := strings.Cut(job.Spec.Entrypoint, " ")
		interactive := c.binary == ""
		got := []any{
			binary, env.WorkingDir, env.EnvVars[configVariable] + job.Annotations[configAnnotation], job.Spec.ClusterSelector[clusterLabel],
			job.Spec.SubmissionMode == rayv1.InteractiveMode, strings.Contains(m.Instructions, "gofsdp deploy run"),
			Lint(m.YAML, LintOptions{Workload: &w}).Findings,
		}
		diff := cmp.Diff([]any{c.binary, c.workingDir, w.Config, c.options.RayCluster, interactive, interactive, []Finding{}}, got)
		if diff != "" {
			t.Errorf("%+v: %s", c.options, diff)
		}
	}
}

func TestRenderDeletesClusterOnlyWithDurableResults(t *testing.T) {
	for _, c := range []struct {
		options  Options
		storage  string
		shutdown bool
	}{
		{Options{}, "runs", false},
		{Options{}, "/fsx/runs", false},
		{Options{VolumeClaim: "v"}, "runs", true},
		{Options{VolumeClaim: "v", Queue: "q", Package: testPackage, MountPath: "/data/"}, "/data", true},
		{Options{VolumeClaim: "v"}, "../runs", false},
		{Options{VolumeClaim: "v"}, "/fsx2/runs", false},
		{Options{VolumeClaim: "v", KeepCluster: true}, "runs", false},
	} {
		w := testWorkload(c.options)
		w.StoragePath = c.options.StoragePath(c.storage)
		m, job := mustRender(t, w, c.options)
		warned := strings.Contains(strings.Join(m.Warnings, "\n"), "costing money")
		announced := strings.Contains(m.Instructions, "The cluster is deleted")
		if job.Spec.ShutdownAfterJobFinishes != c.shutdown || warned == c.shutdown || announced != c.shutdown {
			t.Errorf("%+v: shutdown %t, cost warning %t, announced %t", c, job.Spec.ShutdownAfterJobFinishes, warned, announced)
		}
		c.options.Attended = true
		if attended, _ := mustRender(t, w, c.options); len(attended.Warnings) > 0 || string(attended.YAML) != string(m.YAML) {
			t.Errorf("%+v: got the warnings %q or another manifest", c, attended.Warnings)
		}
	}
}

func TestReleaseAdviceNamesOnlyNeededChanges(t *testing.T) {
	const list = ":\n  - put the results on --volume-claim or s3://\n  - or pass --release-workers, which needs KubeRay 1.6"
	for want, o := range map[string]Options{
		list:                               {},
		", omit --keep-cluster":            {KeepCluster: true, VolumeClaim: "v"},
		", omit --keep-cluster and" + list: {KeepCluster: true},
		", omit --ray-cluster and" + list:  {RayCluster: "c"},
	} {
		w := Workload{StoragePath: o.StoragePath("runs")}
		if got := releaseAdvice(w, o); !strings.HasSuffix(got, "the job ends"+want) {
			t.Errorf("got %q, want it to end in %q", got, want)
		}
	}
}

func TestRenderReleasesWorkersAndKeepsUnstoredResults(t *testing.T) {
	const workers, cluster, shutdown, headKept = "policy: DeleteWorkers", "policy: DeleteCluster", "shutdownAfterJobFinishes: true", "GOFSDP_HEAD_KEPT"
	digest := regexp.MustCompile(`gofsdp-manifest-digest: .*`)
	for _, c := range []struct {
		options Options
		storage string
		want    []string
	}{
		{Options{}, "runs", []string{workers}},
		{Options{VolumeClaim: "v"}, "runs", []string{shutdown}},
		{Options{}, "s3://b/runs", []string{workers, cluster, headKept}},
		{Options{Package: testPackage, BackoffLimit: new(int32(0))}, "s3://b/runs", []string{workers, cluster, headKept}},
		{Options{Package: testPackage}, "s3://b/runs", []string{shutdown}}, // a retry would delete the head
	} {
		w := testWorkload(c.options)
		w.StoragePath = c.options.StoragePath(c.storage)
		w.RunName = "a"
		w.Checkpoints = true
		portable, _ := mustRender(t, w, c.options)
		c.options.ReleaseWorkers = true
		m, err := Render(w, c.options)
		if err != nil {
			t.Fatal(err)
		}
		for _, field := range []string{workers, cluster, shutdown, headKept} {
			if has := strings.Contains(string(m.YAML), field); has != slices.Contains(c.want, field) {
				t.Errorf("%+v: %s is set: %t", c, field, has)
			}
		}
		if !strings.Contains(string(m.YAML), "preRunningDeadlineSeconds: 1800") ||
			digest.FindString(string(m.YAML)) != digest.FindString(string(portable.YAML)) {
			t.Errorf("%+v: no deadline, or another digest:\n%s", c, m.YAML)
		}
	}
}

func TestRenderSettings(t *testing.T) {
	digest := "sha256:" + strings.Repeat("ab", 32)
	o := Options{
		Name: "on", Namespace: "123", Image: digest, ServiceAccount: "trainer", HFTokenSecret: "hf", VolumeClaim: "fsx",
		Package: testPackage, Queue: "gpus", WorkerMemory: "1Ti", EFA: new(4), WorkerNodeSelector: "pool=p5,spot=no", HeadNodeSelector: anyNode,
	}
	_, job := mustRender(t, testWorkload(o), o)
	head, pod := job.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec, job.Spec.RayClusterSpec.WorkerGroupSpecs[0].Template.Spec
	c := pod.Containers[0]
	got := []any{
		job.Name, job.Namespace, c.Image, pod.ServiceAccountName,
		c.Env[6].ValueFrom.SecretKeyRef.Name, head.Volumes[1].PersistentVolumeClaim.ClaimName,
		job.Labels[queueLabel], c.Resources.Limits.Memory().String(),
		group{container: c}.limit(efaResource), pod.NodeSelector, len(head.NodeSelector),
	}
	want := []any{
		"on", "123", "public.ecr.aws/deep-learning-containers/ray@" + digest, "trainer", "hf", "fsx",
		"gpus", "1Ti", int64(4),
		map[string]string{"pool": "p5", "spot": "no", "kubernetes.io/arch": "amd64"},
		1,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestRenderCPUWorkloadRequestsNoDevices(t *testing.T) {
	w := testWorkload(Options{})
	w.GPU = false
	_, job := mustRender(t, w, Options{})
	pod := job.Spec.RayClusterSpec.WorkerGroupSpecs[0].Template.Spec
	if limits := pod.Containers[0].Resources.Limits; len(limits) != 2 || len(pod.NodeSelector) != 1 { // the architecture
		t.Errorf("limits %v, node selector %v", limits, pod.NodeSelector)
	}
}

func TestRenderKeepsValuesAsText(t *testing.T) {
	pieces := rapid.SampledFrom([]string{"a", " ", "\n", "\r", "\t", `"`, "'", `\`, "$(A)", "`", ": ", "#", "---", "no", "1e3", "~", "<<", "=", "é", "\u2028", "\u0085"})
	rapid.Check(t, func(t *rapid.T) {
		value := strings.Join(rapid.SliceOfN(pieces, 0, 5).Draw(t, "value"), "")
		o := Options{Env: []string{"NOTE=" + value}}
		_, job := mustRender(t, testWorkload(o), o)
		got := job.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec.Containers[0].Env[3].Value
		if want := strings.ReplaceAll(value, "$", "$$"); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	})
}

func TestRenderRejectsBadOptions(t *testing.T) {
	for want, o := range map[string]Options{
		"--name: ":                             {Name: "a$(b)"},
		"at most 47":                           {Name: strings.Repeat("a", 48)},
		"--namespace: ":                        {Namespace: "a\nb"},
		"--service-account: ":                  {ServiceAccount: "a b"},
		"--volume-claim: ":                     {VolumeClaim: `"`},
		"--image: ":                            {Image: "sha256:abc"},
		"--ray-version: ":                      {RayVersion: "new"},
		"has Ray 2.58.0":                       {RayVersion: "2.9.0"},
		"--worker-memory: ":                    {WorkerMemory: "160GB"},
		"4 ranks and Ray need":                 {WorkerMemory: "4Gi"},
		"--worker-node-selector: ":             {WorkerNodeSelector: "gpu"},
		"scaling.nccl.require is efa":          {EFA: new(0)},
		"--mount-path: needs":                  {MountPath: "/data"},
		"--mount-path: /tmp overlaps":          {MountPath: "/tmp", VolumeClaim: "v"},
		"--backoff-limit: a retry needs":       {BackoffLimit: new(int32(1))},
		"--queue: Kueue's preemption":          {Queue: "q", VolumeClaim: "v"},
		"token authentication needs Ray":       {TokenAuth: true, Image: "rayproject/ray:2.51.0"},
		"only 160 bytes of memory":             {WorkerMemory: "160"},
		"--sidecar: needs":                     {Sidecar: true},
		"remove --sidecar, --token-auth":       {RayCluster: "c", Package: testPackage, Sidecar: true, TokenAuth: true},
		"--active-deadline: ":                  {ActiveDeadline: -1},
		"--head-disk: ":                        {HeadDisk: "100"},
		"--worker-disk: ":                      {WorkerDisk: "1GB"},
		"the key is empty":                     {Tolerations: []string{":NoSchedule"}},
		`the effect "Never"`:                   {Tolerations: []string{"a=b:Never"}},
		`the value "b c"`:                      {Tolerations: []string{"a=b c"}},
		"--allow-from: needs":                  {AllowFrom: []string{"monitoring"}},
		"neither a namespace nor a CIDR":       {NetworkPolicy: true, AllowFrom: []string{"10.0.0.1"}},
		"--queue: Kueue deletes":               {Queue: "q"},
		"remove --image, --queue":              {RayCluster: "c", Image: "a:1", Queue: "q"},
		"--package: the pods cannot fetch":     {Package: "job.zip"},
		"must end in .zip":                     {Package: "https://example.com/job.tar"},
		"percent-encode":                       {Package: "https://example.com/$(a).zip"},
		"--package: a gcs://":                  {Package: "gcs://a.zip"},
		"is not on a volume":                   {Package: "/home/job.zip"},
		"--binary-path: cannot be combined":    {Package: testPackage, BinaryPath: "/fsx/gofsdp"},
		`--binary-path: "/fsx/a;b" must`:       {BinaryPath: "/fsx/a;b", VolumeClaim: "v"},
		"the URL contains credentials":         {Package: "https://user:xxxxxxxx@example.com/job.zip"},
		"or a signature":                       {Package: testPackage + "?X-Amz-Signature=xxxxxxxx"},
		"--hf-token-secret: expected the name": {HFTokenSecret: testToken},
		"--env: WANDB_API_KEY looks like":      {Env: []string{"WANDB_API_KEY=xxxxxxxx"}},
		"--env: NOTE looks like":               {Env: []string{"NOTE=" + testToken}},
		"write NAME=VALUE":                     {Env: []string{testToken}},
	} {
		_, err := Render(testWorkload(o), o)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "xxxxxxxx") {
			t.Errorf("got error %v, want one with %q and without the secret", err, want)
		}
	}
}

func TestRenderRejectsBadWorkloads(t *testing.T) {
	for want, change := range map[string]func(*Workload){
		`"name" contains a credential`:  func(w *Workload) { w.Config = "run:\n  name: " + testToken },
		"Ray would expand":              func(w *Workload) { w.Config = "model: $HOME" },
		"carries at most":               func(w *Workload) { w.Config = strings.Repeat("\n", 1<<16) },
		"run.storage_path: ":            func(w *Workload) { w.StoragePath = "/a\nb" },
		"ships no working directory":    func(w *Workload) { w.RelativePaths = []string{"train.csv"} },
		"outside the working directory": func(w *Workload) { w.RelativePaths = []string{"../train.csv"} },
	} {
		o := Options{BinaryPath: "/fsx/gofsdp", VolumeClaim: "v"}
		w := testWorkload(o)
		change(&w)
		if _, err := Render(w, o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want one with %q", err, want)
		}
	}
}
