package rayjob

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/cluster/upload"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// useSharedCluster makes the user's jobs run on an existing cluster.
func (u *user) useSharedCluster() {
	u.options = deploy.Options{RayCluster: "shared"}
	u.clusters["shared"] = &fakeCluster{name: "shared", jobs: map[string]*fakeJob{}}
}

func (u *user) storedParts() []string {
	found, _ := filepath.Glob(filepath.Join(u.dir, "*", partsRoot, "*", "[0-9a-f]*"))
	return found
}

func parsePod(t *testing.T, text string) (pod corev1.PodSpec) {
	check(t, yaml.UnmarshalStrict([]byte(text), &pod))
	return pod
}

// TestHopelessUploadEnds checks that the client gives up, says why, and leaves neither parts nor a RayJob.
func TestHopelessUploadEnds(t *testing.T) {
	testtier.Long(t)
	// A fault is called for each part once the head has stored three. It reports whether it has answered.
	type fault func(*user, http.ResponseWriter) bool
	respond := func(code int, message string) fault {
		return func(_ *user, w http.ResponseWriter) bool {
			http.Error(w, message, code)
			return true
		}
	}
	evict := func(u *user, w http.ResponseWriter) bool {
		for _, part := range u.storedParts() {
			os.Remove(part)
		}
		w.WriteHeader(http.StatusNotFound)
		return true
	}
	full := respond(http.StatusUnprocessableEntity, upload.ErrNoSpace.Error()+": the disk is full")
	for _, c := range []struct {
		name           string
		shared, sample bool
		fault          fault
		servers, code  int
		want           string
	}{
		{"full shared disk", true, true, full, 1, exit.Usage, `the disk is full; free that disk; .*\naws s3 cp rows.jsonl`},
		{"evicted shared head", true, true, evict, 2, exit.Lost, `may have been evicted`},
		{"old binary", false, true, nil, 1, exit.Usage, `unexpected argument receive-inputs\n.*--binary`},
		{"full disk", false, false, full, 1, exit.Usage, `raise --head-disk`},
		{"proxy's limit", false, false, respond(http.StatusRequestEntityTooLarge, "too large"), 1, exit.Usage, `HTTP 413`},
		{"evicted head", false, false, evict, 3, exit.Lost, `may have been evicted`},
		{"lasting outage", true, false, respond(http.StatusBadGateway, "no route"), maxUploadFailures, exit.Lost, `6 times without`},
	} {
		t.Run(c.name, func(t *testing.T) {
			if !c.sample {
				testtier.Full(t)
			}
			u := newUser(t, "large upload")
			if c.shared {
				u.useSharedCluster()
			}
			u.oldOperator = true
			u.oldBinary = c.fault == nil
			failing := "" // the server whose head has met the fault
			u.intercept = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
				server, _, isPart := strings.Cut(r.URL.Path, "/part/")
				if isPart && (server == failing || len(u.storedParts()) >= 3) && c.fault(u, w) {
					failing = server
					return
				}
				serve(w, r)
			}
			u.expect(u.run(), c.code, c.want, `deleted RayJob`)
			if n := strings.Count(u.log, "of inputs to"); n != c.servers {
				t.Errorf("%d attempts, want %d", n, c.servers)
			}
			if u.jobsLeft() > 0 || u.idleWorkers() || len(u.storedParts()) > 0 || len(u.launched) > 0 {
				t.Errorf("%d RayJobs and %d parts are left, after %d launches", u.jobsLeft(), len(u.storedParts()), len(u.launched))
			}
		})
	}
}

func TestRejectedPackageEndsUpload(t *testing.T) {
	testtier.Long(t)
	for status, want := range map[int]int{http.StatusRequestEntityTooLarge: exit.Usage, http.StatusInsufficientStorage: exit.Lost} {
		u := newUser(t, "head")
		u.intercept = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
			if !strings.Contains(r.URL.Path, "/api/packages/") {
				serve(w, r)
			} else if r.Method == http.MethodPut {
				w.WriteHeader(status)
			} else {
				w.WriteHeader(http.StatusNotFound)
			}
		}
		u.expect(u.run(), want, `deleted RayJob`)
	}
}

func TestSharedHeadLimitIsCheckedBeforeCreation(t *testing.T) {
	testtier.Long(t)
	u := newUser(t, "large upload")
	u.useSharedCluster()
	u.headPod = parsePod(t, `containers: [{name: ray, resources: {limits: {ephemeral-storage: 128Mi}}}]`)
	u.expect(u.run(), exit.Usage, `two copies, 200 MiB in all, .* ephemeral-storage limit of 128 MiB`,
		`aws s3 cp rows.jsonl .*\n.*\nThe cluster's pods need AWS credentials`)
	if u.serial > 0 {
		t.Error("a RayJob was created")
	}
}

func TestDiskLimit(t *testing.T) {
	const pod = `{containers: [{name: ray, resources: {limits: {ephemeral-storage: %q}}, volumeMounts: [{name: v, mountPath: %s}]}],
  volumes: [{name: v, %s}]}`
	for _, c := range []struct {
		limit, mount, volume string
		want                 int64
	}{
		{"0", "/tmp/ray", "emptyDir: {}", 0},
		{"8", "/tmp/ray", "emptyDir: {}", 8},
		{"8", "/tmp", "emptyDir: {sizeLimit: '4'}", 4},
		{"8", "/tmp/ray/", "emptyDir: {sizeLimit: '16'}", 8},
		{"8", "/tmp/ray", "emptyDir: {medium: Memory, sizeLimit: '16'}", 16},
		{"8", "/tmp/ra", "emptyDir: {sizeLimit: '4'}", 8},
		{"8", "/tmp/ray", "hostPath: {path: /mnt}", 0},
	} {
		if got, _ := diskLimit(parsePod(t, fmt.Sprintf(pod, c.limit, c.mount, c.volume)), partsRoot); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
