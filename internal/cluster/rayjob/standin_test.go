package rayjob

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/cluster/results"
	"github.com/gofsdp/gofsdp/internal/cluster/upload"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/ray"
)

// standIn is an API server, a KubeRay operator, Ray, a launcher and S3 on one loopback port.
// The operator follows KubeRay's rayjob_controller.go, and takes one step per request to the
// API server. The results server is the real one.
//
// Clients run in a synctest bubble, where sleeps take no time. The stand-in runs outside it
// and closes every connection, so the bubble's clock advances only between requests.
type standIn struct {
	t   *testing.T
	url string
	dir string // has s3/BUCKET, claim/PATH and CLUSTER/PATH

	// Settings.
	oldOperator  bool           // the CRD is that of KubeRay 1.4.0
	gateOff      bool           // the operator's feature gate for deletion rules is off
	rejectModel  bool           // S3 rejects the launcher's last upload
	failures     int            // of the next launches, after a checkpoint
	denied       string         // a resource that the user may not patch
	noCapacity   bool           // no worker is scheduled
	headNodeDisk int64          // what the head's node can allocate; 0 means no limit
	otherHead    bool           // another job's head has disk on that node
	noHeadNode   bool           // that node exists only if the head fits it, as with an autoscaler
	events       []string       // each object's, as a reason and an optional message
	headPod      corev1.PodSpec // in the spec of every RayCluster
	oldBinary    bool           // it exits when it is asked to receive inputs
	intercept    func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc)

	mu                 sync.Mutex
	jobs               map[string]object
	secrets            map[string]object
	clusters           map[string]*fakeCluster
	serial             int
	workers            int                 // the number of clusters with workers that were ever created
	model              string              // the content of the latest export
	launched           []config.Checkpoint // the settings of each training job
	fetchedWithWorkers bool                // the model was transferred while its cluster had workers
	servers            sync.WaitGroup
	ctx                context.Context
}

type object = map[string]any

type fakeCluster struct {
	name     string
	owner    string
	workers  bool   // it has a worker group
	group    object // that group's spec
	headDisk int64
	jobs     map[string]*fakeJob
}

// workerPods follows KubeRay's GetWorkerGroupDesiredReplicas.
func (c *fakeCluster) workerPods() int {
	group := convert[rayv1.WorkerGroupSpec](c.group)
	if group.Suspend != nil && *group.Suspend {
		return 0
	}
	return int(max(count(group.Replicas), count(group.MinReplicas)))
}

type fakeJob struct {
	ray.Job
	log  string
	step func() // advances a running job
}

// epoch is the time at which a synctest bubble starts.
var epoch = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

func newStandIn(t *testing.T) *standIn {
	c := &standIn{t: t, dir: t.TempDir(), jobs: map[string]object{}, clusters: map[string]*fakeCluster{}, ctx: t.Context()}
	c.secrets = map[string]object{}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.intercept != nil {
			c.intercept(w, r, c.serve)
		} else {
			c.serve(w, r)
		}
	}))
	server.Config.SetKeepAlivesEnabled(false)
	server.Config.ReadHeaderTimeout = 30 * time.Second // an unused connection would stop the clock
	server.Start()
	t.Cleanup(func() {
		server.Close()
		c.servers.Wait()
	})
	c.url = server.URL
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	for name, value := range map[string]string{
		"AWS_ENDPOINT_URL": c.url, "AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_CONFIG_FILE": os.DevNull,
		"AWS_SHARED_CREDENTIALS_FILE": filepath.Join(c.dir, "absent"), "AWS_EC2_METADATA_DISABLED": "true",
	} {
		t.Setenv(name, value)
	}
	return c
}

// locked runs f between requests.
func (c *standIn) locked(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func convert[T any](from any) (to T) {
	text, _ := json.Marshal(from)
	json.Unmarshal(text, &to)
	return to
}

func mergePatch(target, patch object) {
	for key, value := range patch {
		if fields, ok := value.(object); ok {
			if target[key] == nil {
				target[key] = object{}
			}
			mergePatch(target[key].(object), fields)
		} else if value == nil {
			delete(target, key)
		} else {
			target[key] = value
		}
	}
}

func reject(w http.ResponseWriter, code int, message string) {
	w.WriteHeader(code)
	json.NewEncoder(w).Encode(object{"kind": "Status", "message": message})
}

var (
	objectPath = regexp.MustCompile(`^/apis?/(?:[^/]+/)?v1/namespaces/ray-train/(\w+)/?([^/]*)/?(.*)$`)
	podPort    = regexp.MustCompile(`^(.*)-head:(\d+)$`)
)

func (c *standIn) serve(w http.ResponseWriter, r *http.Request) {
	for _, cluster := range c.clusters {
		if (strings.Contains(r.URL.String(), "model.safetensors") || strings.Contains(r.URL.String(), "replies.jsonl")) &&
			cluster.workerPods() > 0 {
			c.fetchedWithWorkers = true
		}
	}
	if strings.HasPrefix(r.URL.Path, "/bucket") {
		s3test.Dir(filepath.Join(c.dir, "s3")).ServeHTTP(w, r)
		return
	}
	body, _ := io.ReadAll(r.Body)
	var in object
	json.Unmarshal(body, &in)
	reply := func(v any) { json.NewEncoder(w).Encode(v) }
	parts := objectPath.FindStringSubmatch(r.URL.Path)
	if parts == nil { // discovery or an access review
		reply(object{
			"status": object{"allowed": c.denied == "" || !strings.Contains(string(body), `"patch"`) || !strings.Contains(string(body), c.denied)},
		})
		return
	}
	resource, name, rest := parts[1], parts[2], parts[3]
	if resource == "rayjobs" && r.Method == http.MethodGet {
		c.reconcile(false)
	}
	stored, cluster := c.jobs[name], c.clusters[name]
	switch {
	case resource == "rayjobs" && r.Method == http.MethodPost:
		c.createJob(w, in, r.FormValue("dryRun") != "")
	case resource == "rayjobs" && stored != nil && r.Method == http.MethodDelete:
		c.deleteJob(name)
		reply(object{})
	case resource == "rayjobs" && stored != nil:
		if rest != "status" {
			delete(in, "status")
		}
		mergePatch(stored, in)
		reply(stored)
	case resource == c.denied && r.Method == http.MethodPatch:
		reject(w, http.StatusForbidden, "cannot patch "+resource)
	case resource == "rayclusters" && cluster != nil:
		for _, operation := range convert[[]object](json.RawMessage(body)) {
			cluster.group[path.Base(operation["path"].(string))] = operation["value"]
		}
		if (c.oldOperator || c.gateOff) && cluster.group["suspend"] == true {
			c.t.Error("this operator rejects a suspended worker group")
		}
		groups := []object{}
		if cluster.workers {
			groups = append(groups, cluster.group)
		}
		spec := object{"workerGroupSpecs": groups, "headGroupSpec": object{"template": object{"spec": c.headPod}}}
		reply(object{
			"metadata": object{"name": name}, "spec": spec,
			"status": object{"head": object{"podName": name + "-head"}, "readyWorkerReplicas": cluster.workerPods()},
		})
	case resource == "secrets" && r.Method == http.MethodPost:
		name := convert[corev1.Secret](in).Name
		if c.secrets[name] != nil {
			reject(w, http.StatusConflict, name+" already exists")
			return
		}
		c.secrets[name] = in
	case resource == "secrets" && c.secrets[name] != nil:
		reply(c.secrets[name])
	case resource == "events":
		var events []object
		for i, event := range slices.Backward(c.events) {
			reason, message, _ := strings.Cut(event, " ")
			events = append(events, object{"reason": reason, "message": message, "lastTimestamp": epoch.Add(time.Duration(i) * time.Second)})
		}
		reply(object{"items": events})
	case resource == "pods" && name == "":
		reply(object{"items": c.pods(r.FormValue("labelSelector"))})
	case resource == "pods" && podPort.MatchString(name) && c.clusters[podPort.FindStringSubmatch(name)[1]] != nil:
		at := podPort.FindStringSubmatch(name)
		r.URL.Path = strings.TrimPrefix(rest, "proxy")
		if at[2] == fmt.Sprint(dashboardPort) {
			c.serveRay(w, r, c.clusters[at[1]], body)
			return
		}
		proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "127.0.0.1:" + at[2]})
		proxy.Transport = &http.Transport{DisableKeepAlives: true}
		proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, err error) {
			reject(w, http.StatusServiceUnavailable, err.Error())
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		proxy.ServeHTTP(w, r)
	default:
		reject(w, http.StatusNotFound, r.URL.Path+" not found")
	}
}

// pods returns the pods that match a label selector.
func (c *standIn) pods(selector string) (pods []object) {
	for _, cluster := range c.clusters {
		if strings.Contains(selector, clusterLabel) && !strings.Contains(selector, cluster.name) {
			continue
		}
		pod := object{"spec": object{"nodeName": "node"}, "status": object{"conditions": []object{{"type": "Ready", "status": "True"}}}}
		if !strings.HasSuffix(selector, "=worker") {
			head := pod
			if !c.headFits(cluster) {
				rejection := "1 Insufficient ephemeral-storage."
				if c.noHeadNode {
					rejection = "1 node(s) didn't match Pod's node affinity/selector."
				}
				head = object{
					"metadata": object{"name": cluster.name + "-head", "labels": object{clusterLabel: cluster.name}},
					"spec":     podSpec("", cluster.headDisk),
					"status":   object{"conditions": []object{{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/1 nodes are available: " + rejection}}},
				}
			}
			pods = append(pods, head)
		}
		if c.noCapacity {
			pod = object{}
		}
		if !strings.HasSuffix(selector, "=head") {
			pods = append(pods, slices.Repeat([]object{pod}, cluster.workerPods())...)
		}
	}
	if c.otherHead && !strings.Contains(selector, clusterLabel) {
		pods = append(pods, object{"spec": podSpec("node", 1<<30)})
	}
	return pods
}

func podSpec(node string, disk int64) object {
	return object{
		"nodeName":   node,
		"containers": []object{{"resources": object{"requests": object{"ephemeral-storage": fmt.Sprint(disk>>30, "Gi")}}}},
	}
}

func (c *standIn) headFits(cluster *fakeCluster) bool {
	return c.headNodeDisk == 0 || cluster.headDisk <= c.headNodeDisk
}

// lacksToken reports whether the job's pods wait for their Secret.
func (c *standIn) lacksToken(j *job) bool {
	return j.hasProxy() && c.secrets[deploy.TokenSource(j.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec).Name] == nil
}

func (c *standIn) createJob(w http.ResponseWriter, in object, dryRun bool) {
	j := convert[*job](in)
	hasAuthOptions := j.Spec.RayClusterSpec != nil && j.Spec.RayClusterSpec.AuthOptions != nil
	switch {
	case c.oldOperator && (j.releasesWorkers() || j.hasStartDeadline() || hasAuthOptions):
		reject(w, http.StatusBadRequest, "strict decoding error: unknown field")
	case c.jobs[j.Name] != nil:
		reject(w, http.StatusConflict, j.Name+" already exists")
	case !dryRun:
		c.serial++
		mergePatch(in, object{"metadata": object{"namespace": "ray-train", "uid": fmt.Sprintf("%08d", c.serial), "creationTimestamp": epoch}, "status": object{}})
		c.jobs[j.Name] = in
	}
}

func (c *standIn) deleteJob(name string) {
	delete(c.jobs, name)
	c.deleteCluster(name)
	for other, stored := range c.jobs {
		if owners := convert[*job](stored).OwnerReferences; len(owners) > 0 && owners[0].Name == name {
			c.deleteJob(other)
		}
	}
}

func (c *standIn) deleteCluster(owner string) {
	for name, cluster := range c.clusters {
		if cluster.owner == owner {
			delete(c.clusters, name)
			os.RemoveAll(filepath.Join(c.dir, name))
		}
	}
}

// settle lets everything run to its end without a client, and lets every TTL expire.
func (c *standIn) settle() {
	c.locked(func() {
		for range 10 {
			c.reconcile(true)
		}
	})
}

func (c *standIn) reconcile(ttlExpired bool) {
	for _, name := range slices.Sorted(maps.Keys(c.jobs)) {
		j := convert[*job](c.jobs[name])
		set := func(status object) { mergePatch(c.jobs[name], object{"status": status}) }
		cluster := c.clusters[j.Status.RayClusterName]
		if cluster != nil {
			for _, rayJob := range cluster.jobs {
				if rayJob.step != nil && !rayJob.Status.Done() {
					rayJob.step()
				}
			}
		}
		switch status := j.Status.JobDeploymentStatus; {
		case status == "" && c.gateOff && j.releasesWorkers():
			set(object{"jobDeploymentStatus": "ValidationFailed", "reason": "ValidationFailed", "message": "the feature gate must be enabled"})
		case status == "" && !j.ownsCluster():
			set(object{"jobDeploymentStatus": "Waiting", "dashboardURL": "head", "rayClusterName": j.Spec.ClusterSelector[clusterLabel]})
		case status == "":
			cluster = &fakeCluster{
				name:    name + "-" + string(j.UID),
				owner:   name,
				workers: len(j.Spec.RayClusterSpec.WorkerGroupSpecs) > 0,
				jobs:    map[string]*fakeJob{},
			}
			cluster.headDisk = diskRequest(j.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec).Value()
			c.clusters[cluster.name] = cluster
			if cluster.workers {
				c.workers++
				group := j.Spec.RayClusterSpec.WorkerGroupSpecs[0]
				cluster.group = object{"replicas": group.Replicas, "minReplicas": group.MinReplicas}
			}
			set(object{"jobDeploymentStatus": "Initializing", "rayClusterName": cluster.name, "startTime": epoch})
		case status == "Initializing" && (c.noCapacity || !c.headFits(cluster) || c.lacksToken(j)):
		case status == "Initializing" && j.interactive():
			set(object{"jobDeploymentStatus": "Waiting", "dashboardURL": "head"})
		case status == "Initializing":
			set(object{"jobDeploymentStatus": "Running", "dashboardURL": "head", "jobId": name + "-abcde"})
			if j.configText() != "" {
				c.launch(cluster, name+"-abcde")
			}
		case status == "Waiting" && j.Spec.JobId != "":
			set(object{"jobDeploymentStatus": "Running", "jobId": j.Spec.JobId})
		case status == "Running" && cluster.jobs[j.Status.JobId] != nil:
			rayJob := cluster.jobs[j.Status.JobId]
			set(object{
				"jobStatus":           rayJob.Status,
				"jobDeploymentStatus": cmp.Or(map[ray.Status]string{ray.Succeeded: "Complete", ray.Failed: "Failed"}[rayJob.Status], "Running"),
			})
		case rayv1.IsJobDeploymentTerminal(status) && cluster != nil:
			c.applyDeletion(j, cluster, ttlExpired)
		}
	}
}

func (c *standIn) applyDeletion(j *job, cluster *fakeCluster, ttlExpired bool) {
	type rule struct {
		Policy    string
		Condition struct {
			JobStatus           rayv1.JobStatus
			JobDeploymentStatus rayv1.JobDeploymentStatus
			TTLSeconds          int
		}
	}
	for _, r := range convert[struct{ DeletionRules []rule }](j.Spec.DeletionStrategy).DeletionRules {
		matches := r.Condition.JobStatus != "" && r.Condition.JobStatus == j.Status.JobStatus ||
			r.Condition.JobDeploymentStatus == j.Status.JobDeploymentStatus
		if due := matches && (r.Condition.TTLSeconds == 0 || ttlExpired); due && r.Policy == "DeleteWorkers" {
			cluster.group["suspend"] = true
		} else if due {
			c.deleteCluster(j.Name)
		}
	}
	if j.Spec.ShutdownAfterJobFinishes && ttlExpired {
		c.deleteCluster(j.Name)
	}
}

func (c *standIn) serveRay(w http.ResponseWriter, r *http.Request, cluster *fakeCluster, body []byte) {
	reply := func(v any) { json.NewEncoder(w).Encode(v) }
	id, verb, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/api/jobs/"), "/")
	var spec ray.JobSpec
	json.Unmarshal(body, &spec)
	switch rayJob := cluster.jobs[cmp.Or(spec.ID, id)]; {
	case !strings.HasPrefix(r.URL.Path, "/api/jobs/"): // the version, or a package that it has
		reply(object{"ray_version": "2.58.0"})
	case spec.ID != "" && rayJob != nil:
		http.Error(w, "ValueError: Job with submission_id "+spec.ID+" already exists.", http.StatusBadRequest)
	case strings.HasPrefix(spec.Entrypoint, "rm -rf "):
		os.RemoveAll(c.path(cluster, strings.TrimPrefix(spec.Entrypoint, "rm -rf ")))
		reply(object{"submission_id": spec.ID})
	case c.oldBinary && strings.Contains(spec.Entrypoint, "receive-inputs"):
		cluster.jobs[spec.ID] = &fakeJob{Status: ray.Failed, Message: "unexpected argument receive-inputs"}
		reply(object{"submission_id": spec.ID})
	case strings.Contains(spec.Entrypoint, "--token-digest"):
		c.serveResults(cluster, spec)
		reply(object{"submission_id": spec.ID})
	case spec.ID != "":
		c.launch(cluster, spec.ID)
		reply(object{"submission_id": spec.ID})
	case rayJob == nil:
		http.Error(w, "no such job", http.StatusNotFound)
	case verb == "logs":
		reply(object{"logs": rayJob.log})
	default:
		if rayJob.step != nil && !rayJob.Status.Done() {
			rayJob.step()
		}
		reply(rayJob.Job)
	}
}

// path returns the local path of a path or URI in a cluster's head pod.
func (c *standIn) path(cluster *fakeCluster, name string) string {
	if key, ok := strings.CutPrefix(name, "s3://"); ok {
		return filepath.Join(c.dir, "s3", key)
	} else if strings.HasPrefix(name, "/fsx") {
		return filepath.Join(c.dir, "claim", name)
	}
	return filepath.Join(c.dir, cluster.name, name)
}

func (c *standIn) serveResults(cluster *fakeCluster, spec ray.JobSpec) {
	flag := func(name string) string {
		return regexp.MustCompile(`--` + name + `=([^ ']*)`).FindStringSubmatch(spec.Entrypoint)[1]
	}
	r, w := io.Pipe()
	c.servers.Go(func() {
		switch {
		case strings.Contains(spec.Entrypoint, "receive-inputs"):
			upload.Receive(c.ctx, "127.0.0.1", c.path(cluster, flag("dir")), flag("token-digest"), w)
		case strings.Contains(spec.Entrypoint, "--work-dir"):
			results.Serve(c.ctx, "127.0.0.1", results.FindWorkDir(c.path(cluster, "/tmp"), flag("name"), flag("job")), flag("token-digest"), w)
		default:
			results.Serve(c.ctx, "127.0.0.1", results.FindRun(c.path(cluster, flag("storage")), flag("name"), flag("job")), flag("token-digest"), w)
		}
	})
	line := make([]byte, 256)
	n, _ := r.Read(line)
	cluster.jobs[spec.ID] = &fakeJob{Status: ray.Running, log: string(line[:n])}
}

func (c *standIn) write(dir, name string, content any) {
	text, ok := content.(string)
	if !ok {
		encoded, _ := json.Marshal(content)
		text = string(encoded)
	}
	path := filepath.Join(dir, name)
	if err := cmp.Or(os.MkdirAll(filepath.Dir(path), 0o777), os.WriteFile(path, []byte(text), 0o666)); err != nil {
		c.t.Error(err)
	}
}

// launch starts a Ray job that saves a checkpoint in its first step and ends in its third.
func (c *standIn) launch(cluster *fakeCluster, id string) {
	j := convert[*job](c.jobs[cluster.owner])
	l, rayJob := j.location(), &fakeJob{Status: ray.Running}
	cluster.jobs[id] = rayJob
	checkpoints := j.config().Run.Checkpoint
	c.launched = append(c.launched, checkpoints)
	exit := func(code int, line string) {
		rayJob.Status = ray.Failed
		rayJob.ExitCode = &code
		rayJob.log = rayJob.log + line + "\n"
		if code == 0 {
			rayJob.Status = ray.Succeeded
		}
	}
	dir := c.path(cluster, l.path())
	c.serial++
	run, err := record.At(dir).ReadRun()
	if err != nil {
		run = record.NewRun()
		run.Started, run.Resumable = epoch.Add(time.Duration(c.serial)), true
	} else if !run.Resumable {
		exit(2, "the run directory exists and is not empty")
		return
	}
	run.Deployment = record.Known(record.Deployment{Ray: record.Known(record.Ray{JobID: id})})
	run.Attempts = append(run.Attempts, record.Attempt{Began: run.Started})
	steps := 0
	rayJob.step = func() {
		switch steps++; {
		case steps == 1:
			c.write(dir, "run.json", run)
			if checkpoints.Every != "off" {
				c.write(dir, "checkpoint_000001/shard", "state")
			}
		case steps != 3:
		case cluster.workerPods() == 0:
			exit(3, "no workers")
		case c.failures > 0:
			c.failures--
			exit(5, "a rank was lost")
		default:
			unstored := l.onS3() && c.rejectModel
			if unstored {
				dir = c.path(cluster, "/tmp/"+store.WorkDirPrefix+id+"/"+l.name)
			}
			c.model = "the weights of " + id
			run.Resumable = false
			run.End(record.Outcome{State: record.Succeeded})
			if j.config().Train.Infers() {
				c.write(dir, "replies.jsonl", c.model)
			} else {
				run.ExportedStep = 3
				c.write(dir, "model/model.safetensors", c.model)
				c.write(dir, "model/config.json", "{}")
			}
			c.write(dir, "run.json", run)
			if !unstored {
				exit(0, "done")
			} else if strings.Contains(fmt.Sprint(convert[object](j.Spec.RayClusterSpec)), provenance.HeadKeptVariable) {
				exit(1, "the results were not uploaded")
			} else {
				rayJob.log += text.HeldPrefix + "the model exists only here\n"
			}
		}
	}
}
