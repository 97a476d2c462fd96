package upload

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/cluster/results"
)

// SourceVariable gives an agent the URL and the token of the launcher's server.
const SourceVariable = "GOFSDP_INPUTS_TOKEN"

// unpackedFile marks a working directory that has all files.
const unpackedFile = ManifestFile + ".unpacked"

// UnpackOnHead unpacks the files from the parts on this machine. They stay until release is called.
func (m *Manifest) UnpackOnHead(ctx context.Context) (release func(), _ error) {
	return m.unpack(ctx, m.readPart)
}

func (m *Manifest) readPart(name string, w io.Writer) error {
	part, err := fs.ReadFile(os.DirFS(m.Dir), name)
	if err == nil {
		_, err = w.Write(part)
	}
	return err
}

// Serve serves the parts on the TCP listener l, which nodes reach at address, until rest is closed.
// rest gets the TLS connections of l. source is the value of SourceVariable.
func (m *Manifest) Serve(l net.Listener, address string) (rest net.Listener, source string) {
	token := rand.Text()
	routes := results.Routes{
		"GET /part/{digest}": func(w http.ResponseWriter, r *http.Request) error { return m.readPart(r.PathValue("digest"), w) },
	}
	server := routes.Server(results.TokenDigest(token), func(int) {})
	rest, plain := splitByProtocol(l)
	go func() {
		_ = server.Serve(plain) // the agents report a failure
		_ = server.Close()
	}()
	return rest, fmt.Sprintf("http://%s %s", address, token)
}

// Fetch unpacks the job's large inputs on a node, if it has any. They stay until release is called.
func Fetch(ctx context.Context) (release func(), _ error) {
	const attempts = 5
	url, token, offered := strings.Cut(os.Getenv(SourceVariable), " ")
	if !offered {
		return func() {}, nil
	}
	m, err := ReadManifest()
	if err = cmp.Or(err, os.Unsetenv(SourceVariable)); err != nil || m == nil {
		return func() {}, err
	}
	// A pod's HTTP_PROXY is for outside traffic.
	server := results.Remote{URL: url, Token: token, HTTP: &http.Client{Transport: &http.Transport{}}}
	defer server.HTTP.CloseIdleConnections()
	var part bytes.Buffer
	return m.unpack(ctx, func(name string, w io.Writer) (err error) {
		for attempt := 0; attempt < attempts && progress.Sleep(ctx, time.Duration(attempt)*time.Second) == nil; attempt++ {
			part.Reset()
			if err = server.Do(ctx, http.MethodGet, "/part/"+name, nil, &part); err == nil {
				_, err = part.WriteTo(w)
				return err
			}
		}
		return cmp.Or(ctx.Err(), err)
	})
}

// unpack writes the files into the working directory, unless an earlier process of the job has. The last
// process to call remove deletes them, since Ray's cache of working directories does not count their size.
func (m *Manifest) unpack(ctx context.Context, read func(name string, w io.Writer) error) (remove func(), _ error) {
	lock, err := os.Open(ManifestFile)
	if err != nil {
		return nil, err
	}
	remove = func() {
		_ = m.removeFiles(lock, syscall.LOCK_EX|syscall.LOCK_NB) // fails while another process uses them
		lock.Close()
	}
	if err = flock(lock, syscall.LOCK_SH); err == nil {
		_ = startCleaner() // the job works without it
	}
	if _, missing := os.Stat(unpackedFile); err == nil && missing != nil {
		err = m.writeFiles(ctx, read)
	}
	if err != nil {
		remove()
		return nil, fmt.Errorf("unpacking the uploaded inputs: %w", err)
	}
	return remove, nil
}

func (m *Manifest) writeFiles(ctx context.Context, read func(name string, w io.Writer) error) error {
	r, w := io.Pipe()
	defer r.Close()
	go func() {
		var err error
		for i := 0; i < len(m.Parts) && err == nil; i++ {
			var part bytes.Buffer
			if err = cmp.Or(ctx.Err(), read(m.Parts[i], &part)); err == nil && digest(part.Bytes()) != m.Parts[i] {
				err = fmt.Errorf("part %d in %s is damaged; delete the RayJob, and start again", i+1, m.Dir)
			} else if err == nil {
				_, err = part.WriteTo(w)
			}
		}
		w.CloseWithError(err)
	}()
	for _, f := range m.Files {
		if err := os.MkdirAll(filepath.Dir(f.Name), 0o777); err != nil {
			return err
		}
		file, err := os.OpenFile(f.Name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, f.Mode)
		if err != nil {
			return err
		}
		_, err = io.CopyN(file, r, f.Size)
		if err = errors.Join(err, file.Close()); err != nil {
			return err
		}
	}
	return os.WriteFile(unpackedFile, nil, 0o666)
}
