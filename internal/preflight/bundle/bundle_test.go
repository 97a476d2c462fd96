package bundle

import (
	"archive/zip"
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/preflight/bundle/bundletest"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, path, content string) string {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(path), 0o755))
	check(t, os.WriteFile(path, []byte(content), 0o644))
	return path
}

var gofsdp = string(bundletest.Program{}.Bytes())

func build(t *testing.T, o Options) (archive []byte, digest string) {
	t.Helper()
	b, err := New(o)
	check(t, err)
	var out bytes.Buffer
	digest, err = b.WriteZip(t.Context(), &out)
	check(t, err)
	if quick, err := b.Digest(t.Context()); quick != digest {
		t.Errorf("Digest = %q, %v; WriteZip returned %q", quick, err, digest)
	}
	return out.Bytes(), digest
}

func TestZipContents(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"w/data/a é.txt", "w/data/runs/kept", "w/.git/HEAD", "w/sub/.git", "w/runs/1/model", "w/gofsdp", "outside/b.txt"} {
		write(t, name, name)
	}
	for link, target := range map[string]string{"w/linked": "../outside", "w/data/cycle": "..", "w/dangling": "nowhere", "w/alias": "runs"} {
		check(t, os.Symlink(target, link))
	}
	archive, _ := build(t, Options{
		Binary: write(t, "w/bin/program", gofsdp), WorkingDir: "w",
		Exclude: []string{"./runs/", "absent"}, Files: map[string][]byte{"run.yaml": nil},
	})
	r, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	check(t, err)
	var got []string
	for _, f := range r.File {
		got = append(got, f.Mode().String()[:4]+" "+f.Name)
	}
	want := []string{"-rw- data/a é.txt", "-rw- data/runs/kept", "-rwx gofsdp", "-rw- linked/b.txt", "-rw- run.yaml"}
	if !slices.Equal(got, want) {
		t.Errorf("archive has %q, want %q", got, want)
	}
}

func TestZipDependsOnContentOnly(t *testing.T) {
	t.Chdir(t.TempDir())
	o := Options{Binary: write(t, "program", gofsdp), WorkingDir: "."}
	write(t, "a", "one")
	first, digest := build(t, o)
	check(t, os.Chtimes("a", time.Time{}, time.Unix(1e9, 0)))
	if again, _ := build(t, o); !bytes.Equal(first, again) {
		t.Error("a modification time changed the archive")
	}
	write(t, "a", "two")
	if _, changed := build(t, o); changed == digest {
		t.Error("new content kept the digest")
	}
}

func TestNewRejectsBadInput(t *testing.T) {
	t.Chdir(t.TempDir())
	good := write(t, "good", gofsdp)
	write(t, "w/gofsdp/main.go", "")
	for want, o := range map[string]Options{
		"script is not a linux/amd64": {Binary: write(t, "script", "#!/bin/sh")},
		"--binary: ":                  {Binary: "absent"},
		"--working-dir: ":             {Binary: good, WorkingDir: "absent"},
		"good is not a directory":     {Binary: good, WorkingDir: good},
		"a directory named gofsdp":    {Binary: good, WorkingDir: "w"},
	} {
		if _, err := New(o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("New(%+v) = %v, want %q", o, err, want)
		}
	}
}
