package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
)

func must(t *testing.T, err error) {
	t.Helper()
	wantIs(t, err, nil)
}

func wantIs(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("error %v, want %v", err, want)
	}
}

func wantContent(t *testing.T, name string, want []byte) {
	t.Helper()
	if got, err := store.ReadFile(t.Context(), name); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s has %.20q (%v), want %.20q", name, got, err, want)
	}
}

func TestJoin(t *testing.T) {
	for base, want := range map[string]string{"s3://b": "s3://b/x/y", "s3://b//p/": "s3://b/p/x/y", "/d/": "/d/x/y", "": "x/y"} {
		if got := store.Join(base, "x", "y"); got != want {
			t.Errorf("Join(%q) = %q, want %q", base, got, want)
		}
	}
}

func TestS3Store(t *testing.T) {
	server := s3test.Start(t)
	for name, test := range map[string]func(*testing.T, *s3test.Server, string){
		"Files": testFiles, "Multipart": testMultipart, "LostResponse": testLostResponse, "Errors": testErrors, "Contention": testContention,
		"EKSCredentials": testEKSCredentials, "LeaseExclusion": testLeaseExclusion, "LeaseExpiry": testLeaseExpiry,
	} {
		t.Run(name, func(t *testing.T) {
			defer server.Intercept(nil)
			test(t, server, store.Join(s3test.Bucket, name))
		})
	}
}

func testFiles(t *testing.T, _ *s3test.Server, uri string) {
	ctx, names := t.Context(), []string{"a.txt", "b c+é%20.txt", "sub/c.txt"}
	for i, name := range names {
		must(t, store.WriteFile(ctx, store.Join(uri, "old", name), bytes.Repeat([]byte("abc"), i)))
	}
	must(t, store.MoveDir(ctx, uri+"/old", uri+"/new", "a.txt"))
	read, err := store.Files(ctx, uri+"/new/")
	must(t, err)
	for i, name := range names {
		want := bytes.Repeat([]byte("abc"), i)
		file, size, err := store.Open(ctx, store.Join(uri, "new", name))
		must(t, err)
		must(t, iotest.TestReader(file, want))
		if got, err := read(name); err != nil || !bytes.Equal(got, want) || size != int64(len(want)) {
			t.Errorf("%s has %q and size %d (%v), want %q", name, got, size, err, want)
		}
	}
	entries, err := store.ReadDir(ctx, uri+"/new/")
	must(t, err)
	var listing string
	for _, e := range entries {
		listing += fmt.Sprintln(e.Name, e.IsDir)
	}
	if want := "a.txt false\nb c+é%20.txt false\nsub true\n"; listing != want {
		t.Errorf("ReadDir lists %q, want %q", listing, want)
	}
	_, err = store.ReadDir(ctx, uri+"/none")
	wantIs(t, err, fs.ErrNotExist)
	_, _, err = store.Open(ctx, uri+"/old/a.txt")
	wantIs(t, err, fs.ErrNotExist)
}

func testMultipart(t *testing.T, _ *s3test.Server, uri string) {
	ctx, data := t.Context(), make([]byte, 33<<20)
	rand.NewChaCha8([32]byte{}).Read(data)
	wantIs(t, store.Upload(ctx, uri, store.Always, func(w io.Writer) error {
		w.Write(data[:17<<20])
		return io.ErrClosedPipe
	}), io.ErrClosedPipe)
	_, err := store.Put(ctx, uri, store.IfAbsent, data)
	must(t, err)
	_, err = store.Put(ctx, uri, store.IfAbsent, data[:16<<20])
	wantIs(t, err, store.ErrConflict)
	o, err := store.Head(ctx, uri)
	if err != nil || !strings.HasSuffix(o.ETag, `-3"`) {
		t.Fatalf("%+v, %v; want the ETag of 3 parts", o, err)
	}
	local := filepath.Join(t.TempDir(), "copy")
	must(t, o.Download(ctx, local))
	wantContent(t, local, data)
	wantIs(t, store.ReadAt(ctx, uri, o.Size-1, make([]byte, 2)), io.ErrUnexpectedEOF)
	must(t, store.WriteFile(ctx, uri, []byte("replaced")))
	wantIs(t, o.Download(ctx, local), store.ErrConflict)
}

func testLostResponse(t *testing.T, server *s3test.Server, uri string) {
	t.Setenv("AWS_MAX_ATTEMPTS", "2")
	var puts, gets atomic.Int32
	server.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		switch {
		case r.Method == http.MethodPut && puts.Add(1) == 1:
			s3.ServeHTTP(httptest.NewRecorder(), r)
			w.WriteHeader(http.StatusInternalServerError)
		case r.Method == http.MethodGet && gets.Add(1) == 1:
			w.Header().Set("Content-Length", "5")
			io.WriteString(w, "fi")
		default:
			s3.ServeHTTP(w, r)
		}
	})
	_, err := store.Put(t.Context(), uri, store.IfAbsent, []byte("first"))
	must(t, err)
	_, err = store.Put(t.Context(), uri, store.IfAbsent, []byte("first"))
	wantIs(t, err, store.ErrConflict)
	wantContent(t, uri, []byte("first"))
}

func testErrors(t *testing.T, server *s3test.Server, uri string) {
	want := func(err error, text string) {
		t.Helper()
		t.Log(err)
		if !store.IsRequestError(err) || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), s3test.SecretKey) {
			t.Errorf("error %v, want %q", err, text)
		}
	}
	write := func() error { return store.WriteFile(t.Context(), uri, nil) }
	_, _, err := store.Open(t.Context(), "s3://missing/file")
	want(err, "the bucket does not exist")
	_, err = store.List(t.Context(), "s3://key:"+s3test.SecretKey+"@test/runs")
	want(err, "invalid bucket name")
	for key, text := range map[string]string{s3test.ReadOnlyKey: "needs s3:PutObject", "unknown": "rejected the credentials", "": "no AWS credentials"} {
		t.Setenv("AWS_ACCESS_KEY_ID", key)
		want(write(), text)
	}
	t.Setenv("AWS_ACCESS_KEY_ID", s3test.AccessKey)
	server.Intercept(s3test.Outage)
	want(write(), "S3 is unreachable")
	server.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { // SeaweedFS has no regions
		w.Header().Set("X-Amz-Bucket-Region", "eu-west-1")
		w.WriteHeader(http.StatusMovedPermanently)
		io.WriteString(w, "<Error><Code>PermanentRedirect</Code></Error>")
	})
	want(write(), "set AWS_REGION to eu-west-1")
}

// testEKSCredentials sets the variables that EKS injects, with mocks of STS and the Pod Identity agent.
func testEKSCredentials(t *testing.T, _ *s3test.Server, uri string) {
	var failure atomic.Int32
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if status := failure.Load(); status != 0 {
			w.WriteHeader(int(status))
			return
		}
		switch "pod-token" {
		case r.FormValue("WebIdentityToken"):
			fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>%s</AccessKeyId>
				<SecretAccessKey>%s</SecretAccessKey><SessionToken></SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>
				</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`, s3test.AccessKey, s3test.SecretKey)
		case r.Header.Get("Authorization"):
			fmt.Fprintf(w, `{"AccessKeyId": %q, "SecretAccessKey": %q}`, s3test.AccessKey, s3test.SecretKey)
		default:
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer issuer.Close()
	token := filepath.Join(t.TempDir(), "token")
	must(t, os.WriteFile(token, []byte("pod-token"), 0o600))
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	for name, variables := range map[string]map[string]string{
		"IRSA":        {"AWS_WEB_IDENTITY_TOKEN_FILE": token, "AWS_ROLE_ARN": "arn:aws:iam::123456789012:role/test", "AWS_ENDPOINT_URL_STS": issuer.URL},
		"PodIdentity": {"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": token, "AWS_CONTAINER_CREDENTIALS_FULL_URI": issuer.URL},
	} {
		t.Run(name, func(t *testing.T) {
			for variable, value := range variables {
				t.Setenv(variable, value)
			}
			for status, outage := range map[int32]bool{http.StatusForbidden: false, http.StatusNotImplemented: true} {
				failure.Store(status)
				if err := store.WriteFile(t.Context(), uri, nil); err == nil || store.IsOutage(err) != outage {
					t.Errorf("status %d: IsOutage(%v) is not %v", status, err, outage)
				}
			}
			failure.Store(0)
			must(t, store.WriteFile(t.Context(), uri, []byte(name)))
			wantContent(t, uri, []byte(name))
		})
	}
}

func testLeaseExclusion(t *testing.T, _ *s3test.Server, uri string) {
	winners := make(chan *store.Lease, 4)
	var racers sync.WaitGroup
	for range cap(winners) {
		racers.Go(func() {
			l, err := store.Acquire(t.Context(), uri, store.LeaseOptions{
				TTL: 9 * time.Second, OnWait: func(string, time.Duration) {}, OnLost: func() {},
			})
			if err == nil {
				winners <- l
			} else if !errors.Is(err, store.ErrLeaseHeld) {
				t.Error(err)
			}
		})
	}
	racers.Wait()
	if len(winners) != 1 {
		t.Fatalf("%d holders", len(winners))
	}
	(<-winners).Release()
	_, err := store.Head(t.Context(), uri)
	wantIs(t, err, fs.ErrNotExist)
}

func testLeaseExpiry(t *testing.T, server *s3test.Server, uri string) {
	var lost atomic.Bool
	o := store.LeaseOptions{TTL: time.Second, OnWait: func(string, time.Duration) {}, OnLost: func() { lost.Store(true) }}
	server.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) { // drops all renewals
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		if len(body) > 0 && !bytes.Contains(body, []byte(`"renewals":1}`)) {
			s3test.Outage(w, r, s3)
		}
		s3.ServeHTTP(w, r)
	})
	began := time.Now()
	stale, err := store.Acquire(t.Context(), uri, o)
	must(t, err)
	next, err := store.Acquire(t.Context(), uri, o)
	must(t, err)
	defer next.Release()
	if time.Since(began) < o.TTL {
		t.Error("the lease was taken before it expired")
	}
	server.Intercept(nil)
	wantIs(t, stale.Renew(t.Context()), store.ErrLeaseLost)
	wantIs(t, store.CheckLease(t.Context(), uri, stale.ID()), store.ErrLeaseLost)
	stale.Release()
	if !lost.Load() {
		t.Error("OnLost was not called")
	}
	must(t, next.Renew(t.Context()))
}
