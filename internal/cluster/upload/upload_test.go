package upload

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/cluster/results"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// receiver starts the head's server.
func receiver(t testing.TB, dir string) results.Remote {
	r, w := io.Pipe()
	go func() { w.CloseWithError(Receive(t.Context(), "127.0.0.1", dir, results.TokenDigest("secret"), w)) }()
	var port int
	_, err := fmt.Fscanf(bufio.NewReader(r), results.ReadyLine, new(string), &port)
	check(t, err)
	return results.Remote{URL: fmt.Sprint("http://127.0.0.1:", port), HTTP: http.DefaultClient, Token: "secret"}
}

func noise(t testing.TB, sizes ...int64) *Manifest {
	var files []File
	for i, size := range sizes {
		f, err := os.Create(filepath.Join(t.TempDir(), "file"))
		check(t, err)
		_, err = io.CopyN(f, rand.NewChaCha8([32]byte{byte(i)}), size)
		check(t, errors.Join(err, f.Close()))
		files = append(files, File{Name: fmt.Sprint("a b/", i), Path: f.Name(), Size: size, Mode: 0o644})
	}
	m, err := NewManifest(t.Context(), t.TempDir(), files)
	check(t, err)
	return m
}

// enterNode changes to a new working directory of the job.
func enterNode(t testing.TB, m *Manifest) {
	t.Chdir(t.TempDir())
	content, err := json.Marshal(m)
	check(t, errors.Join(err, os.Mkdir(path.Dir(ManifestFile), 0o777), os.WriteFile(ManifestFile, content, 0o666)))
}

// offer uploads m and starts the launcher's server. It returns the listener for the launcher's own connections.
func offer(t testing.TB, m *Manifest) net.Listener {
	check(t, send(t, m, receiver(t, m.Dir)))
	enterNode(t, m)
	release, err := m.UnpackOnHead(t.Context())
	check(t, err)
	t.Cleanup(release)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	control, source := m.Serve(l, l.Addr().String())
	t.Cleanup(func() { control.Close() })
	t.Setenv(SourceVariable, source)
	return control
}

func send(t testing.TB, m *Manifest, server results.Remote) error {
	upload, err := m.NewUpload(t.Context(), server)
	if err != nil {
		return err
	}
	return upload.Send(t.Context(), func(int64) {})
}

// TestMain lets the test binary stand in for the cleaner and for an agent.
func TestMain(m *testing.M) {
	var err error
	switch os.Args[len(os.Args)-1] {
	case CleanupCommand:
		err = RemoveWhenUnused()
	case "agent":
		var release func()
		if release, err = Fetch(context.Background()); err == nil {
			fmt.Println("unpacked")
			_, err = io.Copy(io.Discard, os.Stdin)
			release()
		}
	default:
		os.Exit(m.Run())
	}
	if err != nil {
		log.Fatal(err)
	}
}

func TestKilledAgentLeavesNoFiles(t *testing.T) {
	m := noise(t, 5)
	offer(t, m)
	enterNode(t, m)
	self, err := os.Executable()
	check(t, err)
	agent := exec.Command(self, "agent")
	agent.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	_, inErr := agent.StdinPipe()
	out, outErr := agent.StdoutPipe()
	check(t, errors.Join(inErr, outErr, agent.Start()))
	_, err = bufio.NewReader(out).ReadString('\n')
	check(t, err)
	_, err = os.Stat(m.Files[0].Name)
	check(t, errors.Join(err, syscall.Kill(-agent.Process.Pid, syscall.SIGKILL)))
	_ = agent.Wait() // it was killed
	for err == nil { // if it never happens, the test's timeout ends the loop
		time.Sleep(10 * time.Millisecond)
		_, err = os.Stat(m.Files[0].Name)
	}
}

func TestPartsShareTheControlPort(t *testing.T) {
	m := noise(t, 5)
	control := offer(t, m)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "control") }))
	server.Listener.Close()
	server.Listener = control
	server.StartTLS()
	silent, err := net.Dial("tcp", control.Addr().String()) // must not hold up the others
	check(t, err)
	defer silent.Close()

	enterNode(t, m)
	release, err := Fetch(t.Context())
	check(t, err)
	release()
	var reply strings.Builder
	check(t, results.Remote{URL: server.URL, HTTP: server.Client()}.Do(t.Context(), http.MethodGet, "/", nil, &reply))
	if reply.String() != "control" {
		t.Errorf("a TLS client got %q", &reply)
	}
	server.Close()
	again, err := net.Listen("tcp", control.Addr().String()) // as a restart with run.processes.listen does
	check(t, err)
	again.Close()
}

func TestUploadChecksSpaceFirst(t *testing.T) {
	m := noise(t, 5)
	t.Chdir(t.TempDir()) // the server's working directory is on the same disk
	server := receiver(t, m.Dir)
	huge := &Manifest{Dir: m.Dir, Parts: m.Parts, Files: append(m.Files, File{Size: 1 << 60})}
	if err := send(t, huge, server); !errors.Is(err, ErrNoSpace) {
		t.Errorf("got %v, want a lack of space", err)
	}
	if stored, _ := os.ReadDir(m.Dir); len(stored) > 0 {
		t.Errorf("%v were stored", stored)
	}
	check(t, errors.Join(send(t, m, server), Discard(t.Context(), server)))
	if left, _ := filepath.Glob(m.Dir + "*"); len(left) > 0 {
		t.Errorf("%v are left", left)
	}
}

func TestFilesReachNode(t *testing.T) {
	m := noise(t, 0, 5, partSize-5, partSize+1, 0)
	offer(t, m)
	enterNode(t, m)
	release, err := Fetch(t.Context())
	check(t, err)
	for _, f := range m.Files {
		want, _ := os.ReadFile(f.Path)
		if got, err := os.ReadFile(f.Name); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s differs: %v", f.Name, err)
		}
	}
	release()
	if left, _ := os.ReadDir("a b"); len(left) > 0 {
		t.Errorf("%v are left", left)
	}
}

func TestAgentOnHeadKeepsLaunchersFiles(t *testing.T) {
	offer(t, noise(t, 5))
	release, err := Fetch(t.Context())
	check(t, err)
	release()
	_, err = os.Stat("a b/0")
	check(t, err)
}

func TestWrongTokenAndChangedContentFail(t *testing.T) {
	m := noise(t, 5)
	expect := func(err error, want string) {
		t.Helper()
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	offer(t, m)
	check(t, errors.Join(os.WriteFile(filepath.Join(m.Dir, m.Parts[0]), []byte("other"), 0o666),
		os.WriteFile(m.Files[0].Path, []byte("other"), 0o666)))
	enterNode(t, m)
	_, err := Fetch(t.Context())
	expect(err, "is damaged")
	server := receiver(t, t.TempDir())
	expect(send(t, m, server), "an input changed")
	server.Token = "wrong"
	expect(send(t, m, server), "wrong token")
}

// BenchmarkUploadMemory reports the memory of the client, the head and a node together, for 2 GiB.
func BenchmarkUploadMemory(b *testing.B) {
	for b.Loop() {
		m := noise(b, 2<<30)
		offer(b, m)
		enterNode(b, m)
		release, err := Fetch(b.Context())
		check(b, err)
		release()
	}
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	b.ReportMetric(float64(stats.Sys)/(1<<20), "peak-MiB")
}
