package rayjob

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/cluster/checkreport"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/ray"
)

// checkUser runs deploy gpu-check against a standIn.
type checkUser struct {
	*user
	end         fakeJob // the check's final state
	submissions int
	// fault replaces the handling of a request, unless it is nil.
	fault func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc)
}

const passingCheck = `echo "loader: ok"; echo '{"parts": []}' >"$3/gpu-check.json"`

// newCheckUser runs the real collector on a gpu-check that is a shell script.
func newCheckUser(t *testing.T, script string) *checkUser {
	u := &checkUser{user: newUser(t, "head")}
	program := filepath.Join(u.dir, "script")
	check(t, os.WriteFile(program, []byte("#!/bin/sh\n[ $1 = doctor ] && exec echo 4 GPUs\n"+script), 0o755))
	var log strings.Builder
	code := exit.Code(t.Context(), checkreport.Collect(t.Context(), program, nil, time.Minute, &log))
	u.end = (fakeJob{Status: ray.Failed, ExitCode: &code, log: log.String()})
	if code == 0 {
		u.end.Status = ray.Succeeded
	}
	u.intercept = func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
		if u.fault != nil {
			u.fault(w, r, u.serveCheck)
		} else {
			u.serveCheck(w, r)
		}
	}
	return u
}

// serveCheck adds the check's Ray job to the stand-in. Its log first ends inside a line.
func (u *checkUser) serveCheck(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	var spec ray.JobSpec
	json.Unmarshal(body, &spec)
	if spec.ID != gpuCheckJobID || u.clusters[u.job().Status.RayClusterName].jobs[spec.ID] != nil {
		u.serve(w, r)
		return
	}
	u.submissions++
	if spec.GPUs != 4 || !strings.HasSuffix(spec.Entrypoint, "gpu-check collect --within=1m0s") {
		u.t.Errorf("submitted %+v", spec)
	}
	steps, rayJob := 0, &fakeJob{Status: ray.Running, log: u.end.log[:len(u.end.log)-3]}
	rayJob.step = func() {
		if steps++; steps == 4 {
			rayJob.Job, rayJob.log = u.end.Job, u.end.log
		}
	}
	u.clusters[u.job().Status.RayClusterName].jobs[spec.ID] = rayJob
	json.NewEncoder(w).Encode(object{"submission_id": spec.ID})
}

func (u *checkUser) gpuCheck(changes ...func(*GPUCheckRequest)) int {
	r := GPUCheckRequest{Render: u.options, Kubeconfig: u.kubeconfig, FetchOptions: fetchOptions, Within: time.Minute}
	r.Render.Name = jobName
	for _, change := range changes {
		change(&r)
	}
	defer u.locked(func() {
		u.fault = nil
		u.dead.Store(false)
	})
	return u.command(func(ctx context.Context, out *strings.Builder) error { return GPUCheck(ctx, r, out, out) })
}

// killWhen ends the next command once done holds, and rejects its further requests.
func (u *checkUser) killWhen(done func() bool) {
	u.fault = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
		if u.dead.Load() || done() {
			u.dead.Store(true)
			reject(w, http.StatusForbidden, "the client is dead")
		} else {
			serve(w, r)
		}
	}
}

// archive returns the files of the archive that the last command has named.
func (u *checkUser) archive() map[string]string {
	u.t.Helper()
	_, path, _ := strings.Cut(u.log, "archive for a bug report: ")
	path, _, _ = strings.Cut(path, "\n")
	packed, err := os.ReadFile(path)
	check(u.t, err)
	z, err := gzip.NewReader(bytes.NewReader(packed))
	check(u.t, err)
	files := map[string]string{}
	for r := tar.NewReader(z); ; {
		header, err := r.Next()
		if err == io.EOF {
			return files
		}
		check(u.t, err)
		content, err := io.ReadAll(r)
		check(u.t, err)
		files[filepath.Base(header.Name)] = string(content)
	}
}

func (u *checkUser) expectArchivedAndDeleted(file, content string) {
	u.t.Helper()
	if got := u.archive()[file]; !strings.Contains(got, content) || u.jobsLeft() > 0 {
		u.t.Errorf("%d RayJobs are left, and %s has %q, want %q", u.jobsLeft(), file, got, content)
	}
}

func TestGPUCheckOutcomes(t *testing.T) {
	testtier.Long(t)
	for _, c := range []struct {
		name, script  string
		state         *ray.Job
		code          int
		file, content string
	}{
		{"passed", passingCheck, nil, 0, "gpu-check.json", "parts"},
		{"failed", passingCheck + "; exit 1", nil, exit.Failure, "gpu-check.json", "parts"},
		{"crashed", `echo Xid 79 >"$3/gpu-check.log"; kill -KILL $$`, nil, exit.Failure, "gpu-check.log", "Xid 79"},
		{"no GPU", "exit 3", nil, exit.NoResources, "output.log", "no GPU"},
		{"no report", "true", nil, exit.Lost, "output.log", "did not arrive"},
		{"lost worker", "echo", &ray.Job{Status: ray.Failed, Message: "the node died"}, exit.Lost, "output.log", "the node died"},
	} {
		t.Run(c.name, func(t *testing.T) {
			const secret = "only-the-client-knows-this"
			u := newCheckUser(t, "echo "+secret+"; "+c.script)
			t.Setenv("SOME_TOKEN", secret)
			if c.state != nil {
				u.end.Job = *c.state
			}
			u.expect(u.gpuCheck(), c.code, `1 worker pod with 4 GPUs`, `deleted RayJob`)
			u.expectArchivedAndDeleted(c.file, c.content)
			files := u.archive()
			if all := fmt.Sprint(files); strings.Contains(all, secret) || strings.Contains(all, u.url) || files["doctor.txt"] != "4 GPUs\n" {
				t.Errorf("the archive has %q", files)
			}
		})
	}
}

func TestGPUCheckTimeouts(t *testing.T) {
	testtier.Long(t)
	for want, message := range map[int]string{exit.Hung: "did not end within", exit.NoResources: "did not start within"} {
		t.Run(message, func(t *testing.T) {
			if want == exit.NoResources {
				testtier.Full(t) // 30 minutes of polling
			}
			pollRarely(t)
			u := newCheckUser(t, "echo")
			u.end.Job, u.noCapacity = ray.Job{Status: ray.Running}, want == exit.NoResources
			var deadline time.Duration
			u.fault = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
				if r.Method == http.MethodDelete {
					deadline = seconds(*u.job().Spec.ActiveDeadlineSeconds)
				}
				serve(w, r)
			}
			u.expect(u.gpuCheck(), want)
			u.expectArchivedAndDeleted("output.log", message)
			elapsed := map[int]time.Duration{exit.Hung: time.Minute + gpuCheckOverhead, exit.NoResources: startTimeout}[want]
			if (deadline - elapsed - gpuCheckLease).Abs() > time.Minute {
				t.Errorf("the deadline is %v after %v", deadline, elapsed)
			}
		})
	}
}

// Kueue suspends the check before its admission, and again when it preempts it.
func TestGPUCheckLeaseExcludesQueuedTime(t *testing.T) {
	u := newCheckUser(t, passingCheck)
	u.killWhen(func() bool { return u.submissions > 0 })
	u.gpuCheck()
	u.withSession(func(ctx context.Context, s *session) error {
		u.patchJob(object{"status": object{"jobDeploymentStatus": "Suspended"}})
		defer (&gpuChecker{session: s}).renewLease(ctx)()
		time.Sleep(time.Second) // so that no renewal is at the instant of a change
		for _, phase := range []struct {
			status        string
			length, limit time.Duration
		}{
			{"Suspended", time.Hour, gpuCheckLease},
			{"Running", 20 * time.Minute, 20*time.Minute + gpuCheckLease},
			{"Suspended", 5 * time.Minute, gpuCheckLease},
			{"Running", 3 * time.Minute, 3*time.Minute + gpuCheckLease},
		} {
			status := object{"jobDeploymentStatus": phase.status}
			if phase.status == "Running" {
				status["startTime"] = time.Now().Add(-time.Hour).UTC() // the operator's clock is behind
			}
			u.patchJob(object{"status": status})
			time.Sleep(phase.length)
			u.locked(func() {
				if got := seconds(*u.job().Spec.ActiveDeadlineSeconds); got != phase.limit {
					t.Errorf("%s for %v: the deadline is %v, want %v", phase.status, phase.length, got, phase.limit)
				}
			})
		}
		return nil
	})
}

func TestGPUCheckAfterLostClient(t *testing.T) {
	u := newCheckUser(t, passingCheck)
	abandon := func() {
		u.submissions = 0
		u.killWhen(func() bool { return u.submissions > 0 })
		u.gpuCheck()
	}
	abandon()
	u.expect(u.command(func(ctx context.Context, out *strings.Builder) error {
		return Status(ctx, u.target(), out)
	}), 0, `a GPU check, Running`)
	u.expect(u.fetch(), exit.Usage, `is a GPU check`)
	u.expect(u.gpuCheck(func(r *GPUCheckRequest) { r.Flags = []string{"--parts=nccl"} }), exit.Usage, `other flags`)
	u.expect(u.gpuCheck(), 0, `attached`)
	if u.submissions != 1 {
		t.Errorf("%d submissions", u.submissions)
	}
	abandon()
	u.expect(u.delete(false), 0, `deleted RayJob`)
	abandon()
	mergePatch(u.jobs[jobName], object{"status": object{"jobDeploymentStatus": "Failed", "reason": "DeadlineExceeded"}})
	u.expect(u.gpuCheck(), 0, `the previous check`, `created`)
}

func TestGPUCheckKeepsTrainingJob(t *testing.T) {
	u := newCheckUser(t, passingCheck)
	u.runUntil(u.submitted)
	u.settle()
	u.expect(u.gpuCheck(), exit.Usage, `is not a GPU check`)
	if u.jobsLeft() != 1 {
		t.Error("the training job was deleted")
	}
}

func TestGPUCheckRejectsBadFlags(t *testing.T) {
	u := newCheckUser(t, passingCheck)
	for want, change := range map[string]func(*GPUCheckRequest){
		`--hardware: "cpu"`:   func(r *GPUCheckRequest) { r.Hardware = "cpu" },
		`--gpus: must be 1`:   func(r *GPUCheckRequest) { r.GPUs = new(0) },
		`--out: cannot write`: func(r *GPUCheckRequest) { r.Out = "rows.jsonl/x" },
		`--env: HF_TOKEN`:     func(r *GPUCheckRequest) { r.Render.Env = []string{"HF_TOKEN=abcdefgh"} },
		`g6.xlarge has 1`: func(r *GPUCheckRequest) {
			r.GPUs, r.Render.WorkerNodeSelector = new(2), "node.kubernetes.io/instance-type=g6.xlarge"
		},
	} {
		u.expect(u.gpuCheck(change), exit.Usage, want)
		if u.workers > 0 {
			t.Fatal("a cluster was created")
		}
	}
}

// TestGPUCheckFaultInjection fails each request of a deploy gpu-check in turn, or ends the
// client there. Without FULL=1 it takes a seeded sample.
func TestGPUCheckFaultInjection(t *testing.T) {
	testtier.Long(t)
	const sample = 2 // requests per fault
	requests, u := 0, newCheckUser(t, passingCheck)
	u.fault = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
		requests++
		serve(w, r)
	}
	u.expect(u.gpuCheck(), 0)
	random := rand.New(rand.NewPCG(testtier.Seed(t), 0))
	for _, fault := range []string{"401", "403", "429", "503", "lost", "interrupted", "killed"} {
		indexes := random.Perm(requests)
		if os.Getenv("FULL") == "" {
			indexes = indexes[:sample]
		}
		for _, index := range indexes {
			t.Run(fmt.Sprint(fault, "/", index), func(t *testing.T) { testGPUCheckFault(t, fault, index) })
		}
	}
}

func testGPUCheckFault(t *testing.T, fault string, index int) {
	requests, u := 0, newCheckUser(t, passingCheck)
	u.oldOperator = true
	due := func() bool { requests++; return requests == index+1 }
	u.fault = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
		if !due() {
			serve(w, r)
			return
		}
		switch t.Logf("%s: %s %s", fault, r.Method, r.URL); fault {
		case "interrupted":
			u.dead.Store(true)
			serve(w, r)
		case "lost":
			serve(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		default:
			reject(w, map[string]int{"401": 401, "403": 403, "429": 429, "503": 503}[fault], "injected")
		}
	}
	if fault == "killed" {
		u.killWhen(due)
	}
	code := u.gpuCheck()
	switch {
	case fault == "interrupted":
		u.expectArchivedAndDeleted("output.log", "created")
	case fault != "403" && fault != "killed" && (code != 0 || u.submissions != 1):
		t.Errorf("exit code %d after %d submissions: the request should have been repeated", code, u.submissions)
	case u.jobsLeft() > 0:
		spec := u.job().Spec
		limit := seconds(count(spec.ActiveDeadlineSeconds))
		if u.job().interactive() || !spec.ShutdownAfterJobFinishes || limit == 0 || limit > gpuCheckLease+time.Minute {
			t.Errorf("KubeRay would not free the GPUs of %+v", spec)
		}
		if !strings.Contains(u.log, "gofsdp deploy delete") {
			t.Error("the output does not say how to delete the RayJob")
		}
	}
	if code != 0 {
		u.expect(u.gpuCheck(), 0)
	}
	u.expectArchivedAndDeleted("gpu-check.json", "parts")
}
