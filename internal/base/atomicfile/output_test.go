package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

var page = Kind{Name: "a page", Signature: "<html>"}

func mustSucceed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func modeOf(t *testing.T, path string) fs.FileMode {
	t.Helper()
	info, err := os.Lstat(path)
	mustSucceed(t, err)
	return info.Mode()
}

func TestWriteKeepsPermissionsWithinLimit(t *testing.T) {
	for _, c := range []struct{ old, perm, want fs.FileMode }{{0o600, 0o666, 0o600}, {0o666, 0o666, 0o666}, {0o644, 0o600, 0o600}} {
		path := filepath.Join(t.TempDir(), "file")
		mustSucceed(t, os.WriteFile(path, nil, 0o600), os.Chmod(path, c.old), Write(path, []byte("new"), c.perm))
		if got := modeOf(t, path); got != c.want {
			t.Errorf("%v written with %v became %v, want %v", c.old, c.perm, got, c.want)
		}
	}
}

func TestWriteOutputFollowsLinks(t *testing.T) {
	t.Chdir(t.TempDir())
	mustSucceed(t, os.MkdirAll("a/b", 0o777), os.Mkdir("a/c", 0o777), os.Symlink("a/b", "short"))
	mustSucceed(t, os.Symlink("../c/file", "a/b/inner"), os.Symlink("short/inner", "outer"))
	for _, content := range []string{"<HTML>creates the target", "<html>replaces it"} {
		mustSucceed(t, WriteOutput("outer", page, writing(content)))
		checkOnlyFile(t, "a/c/file", content)
	}
	if modeOf(t, "outer").Type() != fs.ModeSymlink || modeOf(t, "a/b/inner").Type() != fs.ModeSymlink {
		t.Error("a link was replaced")
	}
	mustSucceed(t, os.Symlink("loop", "loop"))
	if err := WriteOutput("loop", page, writing("")); !errors.Is(err, syscall.ELOOP) {
		t.Errorf("a loop of links gives %v", err)
	}
}

func TestWriteOutputWritesThroughPipe(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pipe")
	mustSucceed(t, syscall.Mkfifo(path, 0o600))
	reader, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	mustSucceed(t, err)
	defer reader.Close()
	mustSucceed(t, WriteOutput(path, page, writing("text")))
	got := make([]byte, 10)
	if n, err := reader.Read(got); string(got[:n]) != "text" || modeOf(t, path).Type() != fs.ModeNamedPipe {
		t.Errorf("read %q (%v), and the mode is %v", got[:n], err, modeOf(t, path))
	}
}

func TestWriteOutputKeepsDevice(t *testing.T) {
	var null syscall.Stat_t
	mustSucceed(t, syscall.Stat(os.DevNull, &null))
	path := filepath.Join(t.TempDir(), "null")
	if err := syscall.Mknod(path, syscall.S_IFCHR|0o600, int(null.Rdev)); err != nil {
		t.Skipf("cannot create a device: %v", err)
	}
	if err := WriteOutput(path, page, writing("text")); !errors.Is(err, fs.ErrPermission) { // as on a nodev mount
		mustSucceed(t, err)
	}
	if mode := modeOf(t, path); mode&fs.ModeCharDevice == 0 {
		t.Errorf("the device became %v", mode)
	}
}

func TestWriteOutputRefusesOtherKinds(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "rows.jsonl")
	mustSucceed(t, os.WriteFile(path, []byte("{}"), 0o600))
	for path, want := range map[string]string{path: "is not a page", dir: "is not a file"} {
		if err := WriteOutput(path, page, writing("<html>")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	checkOnlyFile(t, path, "{}")
	mustSucceed(t, os.Truncate(path, 0), WriteOutput(path, page, writing("<html>"))) // as after mktemp
	checkOnlyFile(t, path, "<html>")
}
