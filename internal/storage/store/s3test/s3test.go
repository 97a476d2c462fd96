// Package s3test runs a real SeaweedFS on loopback for tests, behind a proxy that can
// inject failures. `make test-s3` installs it and runs all tests named TestS3*.
package s3test

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// The server's bucket and static keys. Both access keys have the same secret.
const (
	Bucket      = "s3://test"
	AccessKey   = "test-access-key"
	ReadOnlyKey = "test-read-only-key"
	SecretKey   = "test-secret-key"
)

// Server is a running SeaweedFS.
type Server struct {
	intercept atomic.Pointer[Interceptor]
}

// Interceptor handles a request, and may pass it to the real server.
type Interceptor func(w http.ResponseWriter, r *http.Request, server http.Handler)

// Intercept routes all requests through f; nil restores normal service.
func (s *Server) Intercept(f Interceptor) { s.intercept.Store(&f) }

// Outage is an Interceptor that drops every connection.
func Outage(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) }

// Start starts a server with an empty Bucket and points the process's environment at it.
// It skips the test unless GOFSDP_WEED names the weed program. Startup takes seconds, so
// subtests should share a server.
func Start(t testing.TB) *Server {
	t.Helper()
	weed := os.Getenv("GOFSDP_WEED")
	if weed == "" {
		t.Skip("needs SeaweedFS: run make test-s3")
	}
	dir := t.TempDir()
	s := &Server{}
	target := &url.URL{Scheme: "http", Host: startWeed(t, weed, dir)}
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorLog, proxy.Transport = log.New(io.Discard, "", 0), &http.Transport{DisableCompression: true}
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := s.intercept.Load(); f != nil && *f != nil {
			(*f)(w, r, proxy)
		} else {
			proxy.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(front.Close)
	setEnvironment(t, front.URL)
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(200 * time.Millisecond) {
		err := store.WriteFile(t.Context(), Bucket+"/ready", []byte("ready")) // an admin's write creates the bucket
		// The second write blocks until the master has warmed up, which must not delay a test's lease.
		if err == nil {
			err = store.WriteFile(t.Context(), Bucket+"/ready", []byte("warm"))
		}
		if err == nil {
			check(t, store.Delete(t.Context(), Bucket+"/ready"))
			return s
		}
		if time.Now().After(deadline) {
			output, _ := os.ReadFile(filepath.Join(dir, "log"))
			t.Fatalf("SeaweedFS did not start: %v\n%s", err, output)
		}
	}
}

// setEnvironment replaces the user's AWS settings, so that no request leaves the machine.
func setEnvironment(t testing.TB, endpoint string) {
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "") // restores it after the test
			os.Unsetenv(name)
		}
	}
	for name, value := range map[string]string{
		"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": AccessKey, "AWS_SECRET_ACCESS_KEY": SecretKey, "AWS_MAX_ATTEMPTS": "1",
		"AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
	} {
		t.Setenv(name, value)
	}
}

// startWeed returns the address of the S3 gateway.
func startWeed(t testing.TB, weed, dir string) (address string) {
	users := fmt.Appendf(nil, `{"identities": [
		{"name": "admin", "credentials": [{"accessKey": %q, "secretKey": %[3]q}], "actions": ["Admin", "Read", "List", "Write"]},
		{"name": "reader", "credentials": [{"accessKey": %[2]q, "secretKey": %[3]q}], "actions": ["Read", "List"]}]}`, AccessKey, ReadOnlyKey, SecretKey)
	check(t, os.WriteFile(filepath.Join(dir, "users.json"), users, 0o600))
	cmd := exec.Command(weed, "-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
		"-master.peers=none", // a single master needs no leader election
		"-master.volumeSizeLimitMB=1024", "-volume.max=32", "-volume.minFreeSpace=0", "-filer.localSocket=filer.sock",
		"-s3", "-s3.config=users.json", "-s3.ip.bind=127.0.0.1", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock")
	ports := reservePorts(t, 8)
	for _, service := range []string{"master", "volume", "filer", "s3"} {
		for _, flag := range []string{"port.grpc", "port"} {
			port := ports[0]
			ports, address = ports[1:], fmt.Sprint("127.0.0.1:", port)
			cmd.Args = append(cmd.Args, fmt.Sprintf("-%s.%s=%d", service, flag, port))
			t.Cleanup(func() { os.Remove(fmt.Sprintf("/tmp/seaweedfs-%s-grpc-%d.sock", service, port)) }) // it ignores TMPDIR
		}
	}
	output, err := os.Create(filepath.Join(dir, "log"))
	check(t, err)
	defer output.Close()
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir, "TMPDIR=" + dir}
	cmd.Stdout = output
	cmd.Stderr = output
	cmd.Env = append(cmd.Env, "WEED_MASTER_VOLUME_GROWTH_COPY_1=1")
	check(t, cmd.Start())
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	return address
}

// reservePorts returns n free ports. SeaweedFS binds them seconds later, so they are below
// the ephemeral range, and a listener on the preceding port keeps other tests out of the block.
func reservePorts(t testing.TB, n int) []int {
	listen := func(port int) (net.Listener, error) { return net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)) }
	const first, last = 21000, 22000
	for base := first; base+n <= last; base += n + 1 {
		lock, err := listen(base)
		if err != nil {
			continue
		}
		t.Cleanup(func() { lock.Close() })
		var ports []int
		for port := base + 1; port <= base+n; port++ {
			if l, err := listen(port); err == nil {
				l.Close()
				ports = append(ports, port)
			}
		}
		if len(ports) == n {
			return ports
		}
	}
	t.Fatalf("no %d consecutive free ports from %d to %d", n+1, first, last)
	return nil
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
