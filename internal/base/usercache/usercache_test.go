package usercache

import (
	"errors"
	"os"
	"testing"
)

func TestDirIsPrivate(t *testing.T) {
	for name, prepare := range map[string]func(path string) error{
		"new":      func(string) error { return nil },
		"existing": func(path string) error { return errors.Join(os.MkdirAll(path, 0o755), os.Chmod(path, 0o775)) },
		"link": func(path string) error {
			target := path + "-target"
			return errors.Join(os.MkdirAll(target, 0o755), os.Chmod(target, 0o755), os.Symlink(target, path))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("HOME", t.TempDir())
			t.Setenv("XDG_CACHE_HOME", "")
			path, err := Path()
			if err == nil {
				err = prepare(path)
			}
			if err != nil {
				t.Fatal(err)
			}
			if dir, err := Dir(); err != nil || dir != path {
				t.Fatalf("Dir() = %q, %v; want %q", dir, err, path)
			}
			if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o700 {
				t.Errorf("the cache is %v (%v), want mode 0700", info, err)
			}
		})
	}
}
