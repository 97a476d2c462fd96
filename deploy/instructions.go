package deploy

import (
	"fmt"
	"strings"
	"text/template"

	"github.com/gofsdp/gofsdp/internal/provenance"
	"github.com/gofsdp/gofsdp/internal/text"
)

// header returns the comment at the top of a manifest.
func header(w Workload, o Options) string {
	device := "CPU rank"
	if w.GPU {
		device = "GPU rank"
	}
	lifetime := "The cluster keeps running after the job ends, until this RayJob is deleted."
	if o.RayCluster != "" {
		lifetime = "The job runs on the existing cluster " + o.RayCluster + "."
	} else if o.deletesCluster(w) {
		lifetime = "The cluster is deleted when the job ends. The results stay on " + storageName(w, o) + "."
	}
	return fmt.Sprintf("# Rendered by gofsdp deploy render: %s on %s.\n# %s\n",
		text.Count(w.Nodes*w.RanksPerNode, device), text.Count(w.Nodes, "worker pod"), lifetime)
}

// storageName names durable storage.
func storageName(w Workload, o Options) string {
	if isS3(w.StoragePath) {
		return "S3"
	}
	return "the claim " + o.VolumeClaim
}

func storageWarnings(w Workload, o Options) (warnings []string) {
	const cost = "the cluster keeps running, and costing money, until you delete the RayJob"
	switch {
	case isS3(w.StoragePath):
		if o.ServiceAccount == "" && o.RayCluster == "" {
			warnings = append(warnings, "the pods need credentials for run.storage_path; pass --service-account with an IAM role that can write there")
		}
	case o.RayCluster != "":
		return []string{fmt.Sprintf("unless %s is on a persistent volume, the results last only as long as the head pod of %s", w.StoragePath, o.RayCluster)}
	case o.VolumeClaim == "":
		return []string{"the results will exist only on the head pod, so " + cost + "; with --volume-claim it shuts down by itself"}
	case !o.onVolume(w.StoragePath):
		return []string{fmt.Sprintf("run.storage_path %s is outside the volume at %s, so the results will exist only on the head pod and %s", w.StoragePath, o.mountPath(), cost)}
	}
	if o.KeepCluster {
		warnings = append(warnings, cost)
	}
	return warnings
}

// The local port is not 8265, so that the commands never reach a Ray on the user's own
// machine. Copy and delete are one && chain, so that pasting everything cannot lose results.
var instructionsTemplate = template.Must(template.New("").Parse(`
{{- $kubectl := printf "kubectl -n %s" .Namespace}}{{$job := printf "rayjob/%s" .Name}}{{$address := "--address http://127.0.0.1:18265" -}}
{{if and .Package .NeedsFiles -}}
# The config has relative paths, so build the package with: gofsdp deploy package --working-dir .

{{end -}}
# After kubectl apply, wait for the cluster and connect to it:
{{$kubectl}} wait {{$job}} --timeout=1h --for=jsonpath={{if .Interactive}}'{.status.jobDeploymentStatus}'=Waiting{{else}}'{.status.jobStatus}'{{end}}
CLUSTER=$({{$kubectl}} get {{$job}} -o jsonpath='{.status.rayClusterName}')
HEAD=$({{$kubectl}} get raycluster "$CLUSTER" -o jsonpath='{.status.head.podName}')
{{$kubectl}} port-forward "$HEAD" 18265:8265 >/dev/null & FORWARD=$! ; sleep 5

{{if .Interactive -}}
# Upload the binary{{if .NeedsFiles}} and the current directory{{end}}, submit the job, and set spec.jobId. Nothing trains until then:
JOB={{.Name}}-$(date +%s)
DIGEST=$({{$kubectl}} get {{$job}} -o jsonpath='{.metadata.annotations.` + digestAnnotation + `}')
` + configVariable + `=$({{$kubectl}} get {{$job}} -o jsonpath='{.metadata.annotations.` + configAnnotation + `}') \
  gofsdp submit env:` + configVariable + ` {{$address}} --env ` + provenance.ManifestVariable + `="$DIGEST" --id "$JOB" --no-wait{{if .NeedsFiles}} --working-dir .{{end}} &&
  {{$kubectl}} patch {{$job}} --type merge -p '{"spec":{"jobId":"'"$JOB"'"}}'

{{end -}}
# Follow the run:
{{if not .Interactive -}}
JOB=$({{$kubectl}} get {{$job}} -o jsonpath='{.status.jobId}')
{{end -}}
gofsdp job logs "$JOB" {{$address}} --follow
kill "$FORWARD"

{{if .Resumes -}}
# If the job is retried or created again, it resumes {{printf "%q" .Resumes}}.
# After a retry, repeat the commands above. To train again from step 0, set another run.name.
{{end -}}
{{if .DeletesCluster -}}
# The cluster is deleted when the job ends. The results stay in {{.Results}} on {{.Storage}}.
{{else if .OnS3 -}}
# The results are in {{.Results}}. Delete the RayJob{{if not .RayCluster}} and its cluster{{end}}:
{{$kubectl}} wait {{$job}} --timeout=1m --for=jsonpath='{.status.endTime}' && {{$kubectl}} delete {{$job}}
{{else -}}
# Copy the results to runs/$JOB, then delete the RayJob{{if not .RayCluster}} and its cluster{{end}}:
{{$kubectl}} wait {{$job}} --timeout=1m --for=jsonpath='{.status.endTime}' &&
  {{$kubectl}} cp --retries=5 "$HEAD":{{.Results}} "runs/$JOB" && ls "runs/$JOB" &&
  {{$kubectl}} delete {{$job}}
{{end}}`))

// instructions returns shell commands. Names have been validated and need no quoting.
func instructions(w Workload, o Options) string {
	resumes := ""
	if o.resumable(w) && w.RunName != "" {
		resumes = strings.TrimSuffix(w.StoragePath, "/") + "/" + w.RunName
	}
	var out strings.Builder
	err := instructionsTemplate.Execute(&out, struct {
		Options
		Interactive, DeletesCluster, NeedsFiles, OnS3 bool
		Results, Storage, Resumes                     string
	}{o, o.interactive(), o.deletesCluster(w), len(w.RelativePaths) > 0, isS3(w.StoragePath), quotePath(w.StoragePath), storageName(w, o), resumes})
	if err != nil {
		panic(err) // a bug in the template
	}
	return out.String()
}

func quotePath(p string) string {
	if plainPath.MatchString(p) {
		return p
	}
	return "'" + strings.ReplaceAll(p, "'", `'\''`) + "'"
}
