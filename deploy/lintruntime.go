package deploy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"
	kubeyaml "k8s.io/apimachinery/pkg/util/yaml"
)

// The schemes and archives that Ray 2.58 accepts for a package.
var (
	packageSchemes = []string{"https", "http", "s3", "gs", "azure", "abfss", "file", "gcs"}
	packageTypes   = []string{".zip", ".whl", ".tar.gz", ".tgz"}
)

// checkRuntimeEnv finds the values for which Ray rejects the job.
func (o *object) checkRuntimeEnv() {
	const rule, at = "runtime-env", "spec.runtimeEnvYAML"
	// KubeRay reads YAML 1.1, in which yes and off are booleans.
	var env map[string]any
	if o.job.SubmissionMode == rayv1.InteractiveMode || kubeyaml.Unmarshal([]byte(o.job.RuntimeEnvYAML), &env) != nil {
		return // unused, or reported by findObjects
	}
	variables, _ := env["env_vars"].(map[string]any)
	for name, value := range variables {
		if _, ok := value.(string); !ok {
			o.fail(rule, at, fmt.Sprintf("Ray rejects the job, because %s in env_vars is not a string", name), "put the value in quotes")
		}
	}
	if dir := env["working_dir"]; dir != nil {
		o.checkPackage("working_dir", dir)
	}
	modules, isList := env["py_modules"].([]any)
	if env["py_modules"] != nil && !isList {
		o.fail(rule, at, "Ray rejects the job, because py_modules is not a list", "write [URI, ...]")
	}
	for _, module := range modules {
		o.checkPackage("py_modules", module)
	}
	if env["pip"] != nil && env["conda"] != nil {
		o.fail(rule, at, "Ray rejects a job with both pip and conda", "list the pip packages inside conda")
	}
	for _, key := range []string{"working_dir", "env_vars", "py_modules"} {
		for name := range env {
			if name != key && isTypo(strings.ReplaceAll(name, "_", ""), strings.ReplaceAll(key, "_", "")) {
				o.fail(rule, at, fmt.Sprintf("Ray ignores the unknown field %q of runtimeEnvYAML", name), "rename it to "+key)
			}
		}
	}
	if s := o.job.EntrypointResources; s != "" && json.Unmarshal([]byte(s), new(map[string]float64)) != nil {
		o.fail(rule, "spec.entrypointResources", "entrypointResources is not a JSON object of numbers", `write '{"NAME": 1}'`)
	}
}

func (o *object) checkPackage(key string, value any) {
	const rule, at = "runtime-env", "spec.runtimeEnvYAML"
	const fix = "use the https:// or s3:// URL of a zip, such as one from gofsdp deploy package"
	location, isText := value.(string)
	u, err := url.Parse(location)
	switch {
	case !isText:
		o.fail(rule, at, fmt.Sprintf("Ray rejects the job, because %s has a value that is not a string", key), fix)
	case !strings.Contains(location, "://"):
		// In the other modes, ray job submit uploads the directory from the submitter.
		if o.job.SubmissionMode == rayv1.HTTPMode {
			o.fail(rule, at, fmt.Sprintf("%s is the local path %q, which nothing uploads in HTTPMode", key, location), fix)
		}
	case err != nil: // Python's parser is more lenient
	case !slices.Contains(packageSchemes, u.Scheme):
		o.fail(rule, at, fmt.Sprintf("Ray cannot download %s from %s://", key, u.Scheme), fix)
	case !slices.ContainsFunc(packageTypes, func(ext string) bool { return strings.HasSuffix(u.Host+u.Path, ext) }):
		o.fail(rule, at, fmt.Sprintf("Ray rejects the job, because %s does not end in %s", key, strings.Join(packageTypes, ", ")), fix)
	}
}

// checkLaunch checks that a job's entrypoint finds its files and resources on a cluster.
func (o *object) checkLaunch(cluster *object, w *Workload) {
	if o.job.SubmissionMode == rayv1.InteractiveMode {
		return
	}
	const rule, at = "entrypoint", "spec.entrypoint"
	groups, words := cluster.groups(), strings.Fields(o.job.Entrypoint)
	head := groups[0]
	_, inPod := head.env(configVariable)
	// An invalid runtime environment has its own finding.
	embedded := slices.Contains(words, "env:"+configVariable) && !slices.ContainsFunc(o.findings, func(f Finding) bool {
		return f.Severity == SeverityError && f.Line == o.lines["spec.runtimeEnvYAML"]
	})
	if embedded && o.runtimeEnv.EnvVars[configVariable]+inPod == "" && len(head.container.EnvFrom) == 0 {
		o.fail(rule, at, "the entrypoint reads its config from "+configVariable+", which is not set", "add it to env_vars in runtimeEnvYAML")
	}
	// An image of Ray or AWS has none of the user's files.
	bare := o.runtimeEnv.WorkingDir == "" && rayVersionOf(head.container.Image) != "" && head.container.WorkingDir == ""
	if embedded && bare && (words[0] == "./gofsdp" || w != nil && len(w.RelativePaths) > 0) {
		o.fail(rule, at, "the job has relative paths, but no working_dir that holds them", "set working_dir in runtimeEnvYAML to the URL of a zip from gofsdp deploy package")
	}
	cpus, gpus := float64(o.job.EntrypointNumCpus), float64(o.job.EntrypointNumGpus)
	fits := func(g group) bool {
		have, known := g.cpus()
		_, custom := cluster.lines[g.path+".resources"] // KubeRay 1.5 can declare Ray's resources there
		declared, _ := strconv.ParseFloat(g.params["num-gpus"], 64)
		return g.pods > 0 && (custom || (!known || float64(have) >= cpus) && max(declared, float64(g.gpus())) >= gpus)
	}
	if !slices.ContainsFunc(groups, fits) {
		o.fail(rule, at, fmt.Sprintf("the entrypoint reserves %g CPUs and %g GPUs, which no pod has, so it never starts", cpus, gpus), "lower or remove entrypointNumCpus and entrypointNumGpus")
	}
}

// checkDashboard checks that the operator reaches the dashboard of a cluster through the
// head's Service. It needs that to submit a job, and in every mode to see the job end.
func (o *object) checkDashboard(mode rayv1.JobSubmissionMode) {
	const rule = "dashboard"
	head := o.groups()[0]
	params := head.path + ".rayStartParams."
	if strings.EqualFold(head.params["include-dashboard"], "false") {
		o.fail(rule, params+"include-dashboard", "the head has no dashboard, through which Ray's jobs are submitted", "remove include-dashboard")
	}
	ports := head.container.Ports
	if len(ports) == 0 {
		ports = rayPorts
	}
	if o.cluster.HeadGroupSpec.HeadService != nil && slices.ContainsFunc(o.cluster.HeadGroupSpec.HeadService.Spec.Ports,
		func(p corev1.ServicePort) bool { return p.Name == "dashboard" }) {
		return // it may lead to any port or proxy
	}
	i := slices.IndexFunc(ports, func(p corev1.ContainerPort) bool { return p.Name == "dashboard" })
	if i < 0 {
		o.fail(rule, head.field("ports"), "the head declares ports, but none named dashboard, so KubeRay never starts the job", "add {name: dashboard, containerPort: 8265}")
		return
	}
	served, host := cmp.Or(head.params["dashboard-port"], strconv.Itoa(dashboardPort)), head.params["dashboard-host"]
	severity, effect := SeverityError, "cannot submit the job"
	if mode == rayv1.InteractiveMode || mode == rayv1.SidecarMode {
		severity, effect = SeverityWarning, "never sees the job end"
	}
	switch exposed := fmt.Sprint(ports[i].ContainerPort); {
	case served != exposed && (len(head.pod.Containers) > 1 || strings.Contains(served, "$")): // a proxy may listen there
	case served != exposed:
		o.report(severity, rule, params+"dashboard-port", fmt.Sprintf("the dashboard listens on port %s, but the head's Service leads to %s, so KubeRay %s", served, exposed, effect),
			"give dashboard-port and the container port named dashboard the same number")
	case host == "localhost" || net.ParseIP(strings.Trim(host, "[]")).IsLoopback():
		o.report(severity, rule, params+"dashboard-host", fmt.Sprintf("the dashboard listens only on %s, so KubeRay %s", host, effect),
			"set dashboard-host to 0.0.0.0, and restrict access with authOptions or a NetworkPolicy")
	}
}
