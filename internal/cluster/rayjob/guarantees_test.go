package rayjob

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle/bundletest"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// user runs deploy commands in a project directory, against a standIn.
type user struct {
	*standIn
	options    deploy.Options
	settings   []string
	kubeconfig string
	dead       atomic.Bool // ends the running command
	log        string      // of the last command
}

const jobName = "gofsdp-bot"

func newUser(t *testing.T, storage string) *user {
	u := &user{standIn: newStandIn(t), settings: []string{"run.name=a", "scaling.device=cpu", "scaling.num_workers=2", "scaling.nodes=2", "data.path=rows.jsonl", "model=/image/model"}}
	u.kubeconfig, u.options.Image = kubeconfig(t, u.url), "image:1" // a model in the image saves planning and preparing the data
	t.Chdir(t.TempDir())
	u.write(".", "rows.jsonl", `{"text": "one"}`)
	u.write(".", "gofsdp", string(bundletest.Program{}.Bytes()))
	storage, generates := strings.CutSuffix(storage, generateSuffix)
	if generates {
		u.settings = append(u.settings, "train.inference=generate", "run.checkpoint.every=off")
	}
	switch storage {
	case "small head":
		u.useSmallHeadNode()
	case "large upload":
		writeNoise(t, "rows.jsonl")
	case "claim":
		u.options.VolumeClaim = "shared"
	case "s3":
		u.settings = append(u.settings, "run.storage_path=s3://bucket/runs")
	}
	return u
}

var fetchOptions = FetchOptions{Out: "runs", Binary: "gofsdp"}

// command runs f in a bubble and returns its exit code.
func (u *user) command(f func(context.Context, *strings.Builder) error) (code int) {
	synctest.Test(u.t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
		defer cancel()
		go func() { // only a goroutine of the bubble may cancel its context
			for !u.dead.Load() && progress.Sleep(ctx, time.Second+1) == nil { // never at the instant of a request
			}
			cancel()
		}()
		var out strings.Builder
		err := f(ctx, &out)
		code, u.log = exit.Code(ctx, err), fmt.Sprintf("%s%v\n", &out, err)
	})
	u.t.Logf("exit code %d after:\n%s", code, u.log)
	return code
}

func (u *user) run(changes ...func(*Request)) int {
	r := request(u.t, u.options, u.settings...)
	r.Kubeconfig, r.FetchOptions = u.kubeconfig, fetchOptions
	for _, change := range changes {
		change(&r)
	}
	return u.command(func(ctx context.Context, out *strings.Builder) error { return Run(ctx, r, out, out) })
}

func retry(r *Request)   { r.Retry = true }
func noCheck(r *Request) { r.NoCheck = true }

func (u *user) target() Target { return Target{Name: jobName, Kubeconfig: u.kubeconfig} }

func (u *user) fetch() int {
	return u.command(func(ctx context.Context, out *strings.Builder) error {
		return Fetch(ctx, u.target(), fetchOptions, out)
	})
}

func (u *user) delete(force bool) int {
	return u.command(func(ctx context.Context, out *strings.Builder) error { return Delete(ctx, u.target(), force, out) })
}

// runUntil ends deploy run at the first request after which done holds. Like a killed
// client, it then reaches the cluster no more.
func (u *user) runUntil(done func() bool, changes ...func(*Request)) {
	dead := false
	u.locked(func() {
		u.intercept = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
			if dead = dead || done(); dead {
				u.dead.Store(true)
				reject(w, http.StatusTeapot, "the client is dead")
			} else {
				serve(w, r)
			}
		}
	})
	u.run(changes...)
	u.locked(func() { u.intercept = nil })
	u.dead.Store(false)
}

func (u *user) job() *job { return convert[*job](u.jobs[jobName]) }

func (u *user) submitted() bool { return u.jobs[jobName] != nil && u.job().Spec.JobId != "" }

// idleWorkers reports whether a cluster has workers.
func (u *user) idleWorkers() (idle bool) {
	u.locked(func() {
		for _, cluster := range u.clusters {
			idle = idle || cluster.workerPods() > 0
		}
	})
	return idle
}

func (u *user) expect(got, want int, patterns ...string) {
	u.t.Helper()
	if got != want {
		u.t.Fatalf("exit code %d, want %d", got, want)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(u.log) {
			u.t.Fatalf("the output does not match %q", pattern)
		}
	}
}

// hasModel also accepts the replies of an inference job.
func hasModel(dir, want string) bool {
	got, err := os.ReadFile(filepath.Join(dir, "model", "model.safetensors"))
	if err != nil {
		got, err = os.ReadFile(filepath.Join(dir, "replies.jsonl"))
	}
	return err == nil && string(got) == want
}

func (u *user) expectModel(dir string) {
	u.t.Helper()
	u.locked(func() {
		if !hasModel(dir, u.model) {
			u.t.Errorf("%s does not have %q", dir, u.model)
		}
	})
}

func (u *user) jobsLeft() (n int) {
	u.locked(func() { n = len(u.jobs) })
	return n
}

type scenario struct {
	storage                  string
	oldOperator, rejectModel bool
}

func (s scenario) String() string {
	return fmt.Sprintf("%s,old=%t,rejected=%t", s.storage, s.oldOperator, s.rejectModel)
}

func (s scenario) start(t *testing.T) (_ *user, exitCode int) {
	u := newUser(t, s.storage)
	u.oldOperator = s.oldOperator
	u.rejectModel = s.rejectModel
	if s.rejectModel {
		return u, exit.Failure
	}
	return u, 0
}

// checkRelease checks that the workers were gone before the model was fetched. They stay only
// for a launcher that still runs, because it holds a rejected model.
func (s scenario) checkRelease(u *user) {
	u.t.Helper()
	if held := s.oldOperator && s.rejectModel; u.fetchedWithWorkers && !held {
		u.t.Error("the workers ran during the fetch")
	}
}

var scenarios = []scenario{
	{"head", false, false},
	{"head", true, false},
	{"claim", false, false},
	{"claim", true, false},
	{"s3", false, false},
	{"s3", true, false},
	{"s3", false, true},
	{"s3", true, true},
}

// TestFaultInjection fails each request of a deploy run in turn, or ends the client there.
// Without FULL=1 it takes a seeded sample of each scenario's cases.
func TestFaultInjection(t *testing.T) {
	testtier.Long(t)
	const sample = 1 // cases per scenario
	faults := []string{"401", "403", "429", "503", "lost", "killed"}
	random := rand.New(rand.NewPCG(testtier.Seed(t), 0))
	for _, s := range slices.Concat([]scenario{
		{"small head", false, false}, {"small head", true, false}, {"large upload", false, false},
	}, scenarios, inferenceScenarios) {
		large := s.storage == "large upload"
		if large {
			t.Run(fmt.Sprint(s, "/lost/part"), func(t *testing.T) {
				sentPart := false
				testFault(t, s, "lost", func(_ int, r *http.Request) bool {
					sentPart = strings.Contains(r.URL.Path, "/part/")
					return sentPart
				})
				if !sentPart {
					t.Error("no part was uploaded, so no reply was lost")
				}
			})
		}
		var requests []string
		t.Run(fmt.Sprint(s, "/undisturbed"), func(t *testing.T) {
			if large {
				testtier.Full(t) // each run takes seconds; without its requests, no faults are drawn below
			}
			u, code := s.start(t)
			u.intercept = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
				requests = append(requests, r.URL.String())
				serve(w, r)
			}
			u.expect(u.run(), code, `model: +runs/a/model\n|replies: runs/a/replies.jsonl\n`, `deleted RayJob`)
			u.expectModel("runs/a")
			s.checkRelease(u)
			if warned := strings.Count(u.log, "cannot release idle workers"); (warned == 1) != s.oldOperator {
				t.Errorf("%d warnings about the operator", warned)
			}
		})
		indices := withoutRepeatedPolls(requests)
		cases := random.Perm(len(indices) * len(faults))
		if os.Getenv("FULL") == "" {
			cases = cases[:min(sample, len(cases))]
		}
		for _, c := range cases {
			fault, index := faults[c%len(faults)], indices[c/len(faults)]
			t.Run(fmt.Sprint(s, "/", fault, "/", index), func(t *testing.T) {
				testFault(t, s, fault, func(i int, _ *http.Request) bool { return i >= index })
			})
		}
	}
}

// withoutRepeatedPolls returns the indices of requests, except for the middle of the minute in
// which the client repeats its check of the head.
func withoutRepeatedPolls(requests []string) (indices []int) {
	var checks []int
	for i, r := range requests {
		if strings.Contains(r, "/events?") {
			checks = append(checks, i)
		}
	}
	for i := range requests {
		if n := len(checks); n < 10 || i <= checks[0] || i >= checks[n-3] {
			indices = append(indices, i)
		}
	}
	return indices
}

func testFault(t *testing.T, s scenario, fault string, due func(index int, r *http.Request) bool) {
	u, want := s.start(t)
	requests, code, injected := 0, -1, false
	if fault == "killed" {
		u.runUntil(func() bool { requests++; return due(requests-1, nil) })
	} else {
		u.intercept = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
			if requests++; injected || !due(requests-1, r) {
				serve(w, r)
				return
			}
			injected = true
			t.Logf("%s: %s %s", fault, r.Method, r.URL)
			status := map[string]int{"401": 401, "403": 403, "429": 429, "503": 503}[fault]
			switch {
			case fault == "lost":
				serve(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler)
			case strings.HasPrefix(r.URL.Path, "/bucket"):
				http.Error(w, "<Error><Code>Injected</Code></Error>", status)
				fault = "S3"
			default:
				reject(w, status, "injected")
			}
		}
		code = u.run()
		u.locked(func() { u.intercept = nil })
		if code != want && fault != "403" && fault != "S3" {
			t.Errorf("exit code %d, want %d: the request should have been repeated", code, want)
		}
	}
	if code == 0 && (u.jobsLeft() > 0 || !hasModel("runs/a", u.model)) {
		t.Fatalf("exit code 0 with %d RayJobs left, or without the model", u.jobsLeft())
	}
	if code > 0 && u.jobs[jobName] != nil && !strings.Contains(u.log, "the same command attaches") {
		t.Error("the output does not say how to continue")
	}

	denied := fault == "403" && (!s.oldOperator || strings.Contains(u.log, "the workers keep their nodes"))
	u.settle()
	if u.model != "" && !s.oldOperator && u.submitted() && u.idleWorkers() {
		t.Error("the job has ended, but its workers run")
	}
	trained := u.model
	if trained == "" || u.jobsLeft() > 0 || !hasModel("runs/a", trained) {
		u.expect(u.run(), want)
	}
	u.expectModel("runs/a")
	if trained != "" && trained != u.model {
		t.Error("the model was trained again instead of being recovered")
	}
	if !denied {
		s.checkRelease(u)
	}
	if n := u.jobsLeft(); n > 0 {
		t.Errorf("%d RayJobs are left", n)
	}
}

func TestFetchAndDeleteWithoutClient(t *testing.T) {
	testtier.Long(t)
	for _, s := range scenarios {
		t.Run(s.String(), func(t *testing.T) {
			u, _ := s.start(t)
			u.runUntil(u.submitted)
			u.settle()
			if s.storage == "head" || s.rejectModel {
				u.expect(u.delete(false), exit.Usage, `only on its head pod`)
			}
			u.expect(u.fetch(), 0, `model: +runs/a/model`)
			u.expectModel("runs/a")
			s.checkRelease(u)
			u.expect(u.delete(false), 0)
			if u.jobsLeft() > 0 {
				t.Error("a RayJob is left")
			}
		})
	}
}

func TestUnattendedJobHoldsRejectedModel(t *testing.T) {
	u := newUser(t, "s3")
	u.rejectModel, u.options.Package = true, "https://example.test/job.zip" // with a backoffLimit
	u.expect(u.run(), exit.Failure, `came from the head pod`, `deleted RayJob`)
	u.expectModel("runs/a")
}

// The run on S3 is unfinished, so the same command resumes it and exports another model.
func TestResumeKeepsRescuedModel(t *testing.T) {
	testtier.Long(t)
	u := newUser(t, "s3")
	u.rejectModel = true
	u.expect(u.run(), exit.Failure)
	rescued := u.model
	u.rejectModel = false
	u.expect(u.run(), 0)
	u.expectModel("runs/a-2")
	if !hasModel("runs/a", rescued) {
		t.Error("the rescued model was overwritten")
	}
}

func TestUsedName(t *testing.T) {
	testtier.Long(t)
	for _, storage := range []string{"claim", "s3"} {
		t.Run(storage, func(t *testing.T) {
			u := newUser(t, storage)
			u.expect(u.run(), 0)
			first := u.model
			u.expect(u.run(), exit.Usage, `run.name: .* has finished`)
			if u.workers != 1 || u.jobsLeft() > 0 {
				t.Errorf("%d clusters had workers, and %d RayJobs are left", u.workers, u.jobsLeft())
			}
			// The stand-in's clock stands still, so only another name shows that the job is another.
			u.expect(u.run(noCheck, func(r *Request) { r.Render.Name = "other" }), exit.Usage, `the run of another job`)
			if strings.Contains(u.log, "model:") {
				t.Error("the earlier run's model was printed")
			}
			check(t, os.RemoveAll(filepath.Join(u.dir, storage)))
			u.expect(u.run(), 0, `model: +runs/a-2/model`)
			u.expectModel("runs/a-2")
			if !hasModel("runs/a", first) {
				t.Error("the first model was overwritten")
			}
		})
	}
}

func TestAttachComparesInputs(t *testing.T) {
	testtier.Long(t)
	u := newUser(t, "head")
	u.settings = append(u.settings, "data.validation=s3://bucket/held/*.jsonl", "run.checkpoint.resume_from=s3://bucket/earlier")
	earlier := filepath.Join(u.dir, "s3", "bucket", "earlier")
	u.write(earlier, "manifest.json", "one")
	held := filepath.Join(u.dir, "s3", "bucket", "held")
	u.write(held, "a.jsonl", "one")
	u.runUntil(u.submitted)

	u.write(".", "rows.jsonl", `{"text": "two"}`)
	u.expect(u.run(), exit.Usage, `other inputs .*the uploaded files`)
	u.settle()
	u.expect(u.run(retry), exit.Usage, `other inputs`) // the job has succeeded
	u.write(".", "rows.jsonl", `{"text": "one"}`)
	u.write(held, "a.jsonl", "two")
	u.expect(u.run(), exit.Usage, `other inputs .*s3://bucket/held`)

	u.write(held, "a.jsonl", "one")
	u.write(earlier, "manifest.json", "two")
	u.expect(u.run(), exit.Usage, `other inputs .*s3://bucket/earlier`)

	u.write(earlier, "manifest.json", "one")
	u.write(held, "notes.txt", "no input")
	u.write(".", "gofsdp", string(bundletest.Program{}.Bytes())+"a later release")
	u.expect(u.run(), 0, `attached`)
}

func TestAttachAfterOperatorUpgrade(t *testing.T) {
	testtier.Long(t)
	u := newUser(t, "head")
	u.oldOperator = true
	u.runUntil(u.submitted)
	u.oldOperator = false
	u.expect(u.run(), 0, `attached`, `deleted RayJob`)
	if strings.Contains(u.log, "other flags") {
		t.Error("the manifest's digest depends on the operator")
	}
	u.expectModel("runs/a")
}

func TestRetry(t *testing.T) {
	for _, old := range []bool{false, true} {
		t.Run(fmt.Sprint("old=", old), func(t *testing.T) {
			u := newUser(t, "head")
			u.oldOperator, u.failures = old, 2
			u.expect(u.run(), exit.Lost, `so the cluster is kept`)
			if u.idleWorkers() {
				t.Error("the workers of the failed job run")
			}
			u.expect(u.delete(false), exit.Usage)
			u.denied = "rayclusters"
			u.expect(u.run(retry), exit.Usage, `patch rayclusters.*gofsdp deploy rbac`)
			u.denied = ""

			// KubeRay releases the workers of a retry too.
			u.runUntil(func() bool { return u.failures == 0 || !old && strings.Contains(u.job().Spec.JobId, "retry") }, retry)
			u.settle()
			if u.failures != 0 || u.idleWorkers() != old {
				t.Errorf("%d launches are missing; workers run: %t", u.failures, u.idleWorkers())
			}
			u.expect(u.delete(false), exit.Usage)
			u.write(".", "rows.jsonl", `{"text": "corrected"}`)
			u.expect(u.run(retry), 0, `deleted RayJob`)
			u.expectModel("runs/a")
		})
	}
}

func TestRetryKeepsTheRunsLocation(t *testing.T) {
	testtier.Long(t)
	for _, setting := range []string{"run.name=b", "run.storage_path=/elsewhere"} {
		u := newUser(t, "head")
		u.failures = 1
		u.expect(u.run(), exit.Lost)
		u.settings = append(u.settings, setting)
		u.expect(u.run(retry), exit.Usage, `run.name and run.storage_path cannot change`)
		u.expect(u.delete(false), exit.Usage, `only on its head pod`)
	}
}

func TestRetryRefusesClusterThatIsAboutToBeDeleted(t *testing.T) {
	u := newUser(t, "claim")
	u.failures = 1
	u.runUntil(func() bool { return u.jobs[jobName] != nil && u.job().ended() })
	u.expect(u.run(retry), exit.Usage, `about to delete the cluster`)
}

func TestDeleteNeedsForceWhileLastUploadFails(t *testing.T) {
	u := newUser(t, "s3")
	u.runUntil(u.submitted)
	u.pauseJob("warning: 403; retrying (the results are in /tmp/a" + text.UploadPending + ")\n")
	u.expect(u.delete(false), exit.Usage, `only on its head pod`)
	u.pauseJob("step 1\n")
	u.expect(u.delete(false), 0)
}

// pauseJob keeps the training job running with this log.
func (u *user) pauseJob(log string) {
	u.locked(func() {
		rayJob := u.clusters[u.job().Status.RayClusterName].jobs[u.job().Spec.JobId]
		rayJob.step()
		rayJob.step, rayJob.log = func() {}, log
	})
}

func TestOnlyFetchOfEndedJobPostponesShutdown(t *testing.T) {
	testtier.Long(t)
	u := newUser(t, "claim")
	u.runUntil(u.submitted)
	u.pauseJob("")
	ttl := u.job().Spec.TTLSecondsAfterFinished
	u.expect(u.fetch(), 0, `has not ended`)
	if u.job().Spec.TTLSecondsAfterFinished != ttl {
		t.Errorf("a fetch during training keeps the GPUs for %d s after it", u.job().Spec.TTLSecondsAfterFinished)
	}

	u = newUser(t, "s3")
	u.oldOperator, u.failures = true, 1
	u.runUntil(func() bool { return u.jobs[jobName] != nil && u.job().ended() })
	u.expect(u.fetch(), 0)
	if seconds(u.job().Spec.TTLSecondsAfterFinished) < fetchGrace {
		t.Errorf("KubeRay may delete the head %d s after the job, during the fetch", u.job().Spec.TTLSecondsAfterFinished)
	}
}

func TestNameOfLiveRunIsRefused(t *testing.T) {
	u := newUser(t, "s3")
	u.failures = 1
	u.expect(u.run(), exit.Lost)
	renewals := 0
	u.intercept = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
		renewals++
		u.write(filepath.Join(u.dir, "s3/bucket/runs/a"), store.RunLockFile,
			object{"holder": "a colleague", "ttl_ns": time.Minute, "renewals": renewals})
		serve(w, r)
	}
	u.expect(u.run(), exit.Usage, `another job is training in .*a colleague`)
	if u.workers != 1 {
		t.Errorf("%d clusters had workers", u.workers)
	}
}

func TestStartDeadlineWaitsForCapacity(t *testing.T) {
	u := newUser(t, "head")
	u.noCapacity = true
	u.runUntil(func() bool {
		if j := u.jobs[jobName]; j != nil {
			mergePatch(j, object{"status": object{"startTime": epoch.Add(-startTimeout / 2)}})
		}
		return u.jobs[jobName] != nil && u.job().startLimit() > startTimeout
	})
	if got := u.job().startLimit(); got <= startTimeout || got > 2*startTimeout {
		t.Errorf("the deadline is %v", got)
	}
}

func TestOperatorWithoutFeatureGate(t *testing.T) {
	u := newUser(t, "head")
	u.gateOff = true
	u.expect(u.run(), 0, `without deletion rules`, `cannot release idle workers`)
	u.expectModel("runs/a")
}

func TestRayJobVanishesDuringS3Fetch(t *testing.T) {
	testtier.Long(t)
	for name, when := range map[string]string{"before": "/rayclusters/", "during": "/bucket"} {
		t.Run(name, func(t *testing.T) {
			u := newUser(t, "s3")
			u.intercept = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
				if u.model != "" && strings.Contains(r.URL.Path, when) {
					u.deleteJob(jobName)
				}
				serve(w, r)
			}
			u.expect(u.run(), 0)
			u.expectModel("runs/a")
		})
	}
}

func TestClusterTextIsNoPath(t *testing.T) {
	testtier.Long(t)
	for name, patch := range map[string]object{
		"run.name":   {"metadata": object{"annotations": object{configAnnotation: "run: {name: ../../x}"}}},
		"annotation": {"metadata": object{"annotations": object{configAnnotation: "model: tiny", directoryAnnotation: ".."}}},
		"job name":   {"metadata": object{"name": "../x", "annotations": object{configAnnotation: "model: tiny"}}},
	} {
		t.Run(name, func(t *testing.T) {
			u := newUser(t, "head")
			u.runUntil(u.submitted)
			u.settle()
			mergePatch(u.jobs[jobName], patch)
			u.expect(u.fetch(), exit.Usage, `not the name of a single directory`)
		})
	}
}
