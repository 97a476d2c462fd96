package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// A writer that starts between another's rename and its cleanup must not lose its temporary file.
func TestWriteSharedStartsDuringCleanup(t *testing.T) {
	dir := t.TempDir()
	for i := range 50 {
		path := filepath.Join(dir, strconv.Itoa(i))
		first := make(chan error, 1)
		go func() { first <- WriteShared(path, 0o600, writing("content")) }()
		for _, err := os.Stat(path); err != nil && len(first) == 0; {
			_, err = os.Stat(path)
		}
		if err := WriteShared(path, 0o600, func(*os.File) error { return <-first }); err != nil {
			t.Fatal(err)
		}
	}
}

func TestConcurrentWritersNeverReplaceTheFile(t *testing.T) {
	for name, write := range map[string]func(string) error{
		"CreateShared":  func(path string) error { return CreateShared(path, 0o600, writing("content")) },
		"EnsureContent": func(path string) error { return EnsureContent(path, []byte("content"), 0o600) },
	} {
		for range 20 {
			path := filepath.Join(t.TempDir(), "file")
			var seen [8]os.FileInfo
			var writers sync.WaitGroup
			for i := range seen {
				writers.Go(func() {
					if err := write(path); err != nil {
						t.Errorf("%s: %v", name, err)
					}
					seen[i], _ = os.Stat(path)
				})
			}
			writers.Wait()
			for _, info := range seen {
				if !os.SameFile(info, seen[0]) {
					t.Fatalf("%s replaced a complete file", name)
				}
			}
			checkOnlyFile(t, path, "content")
		}
	}
}

func TestEnsureContentReplacesOtherContent(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for _, content := range []string{"", "damaged", "content"} {
		if err := EnsureContent(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		checkOnlyFile(t, path, content)
	}
}

func TestWriteSharedExplainsAnotherWritersFullDisk(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	err := WriteShared(path, 0o600, func(*os.File) error {
		if err := WriteShared(path, 0o600, func(*os.File) error { return syscall.ENOSPC }); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("got %v, want ENOSPC", err)
		}
		return nil
	})
	if err == nil || !strings.Contains(err.Error(), "the disk was full") {
		t.Errorf("got %v, want the probable cause", err)
	}
}
