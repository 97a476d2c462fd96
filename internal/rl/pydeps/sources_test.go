package pydeps

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFiles(t *testing.T, files map[string]string) {
	for name, content := range files {
		check(t, errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(content), 0o644)))
	}
}

func TestSourcesFollowImports(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFiles(t, map[string]string{
		"w/code/r.py":            "import os, a as x  # unused\n# import unused\ndef f():\n  from pkg import (\n    b,\n  )\ntry: import lib.e\nexcept: pass",
		"w/code/a.py":            "import r",
		"w/code/pkg/__init__.py": "from .c import *",
		"w/code/pkg/b.py":        "from . import name, \\\n d",
		"w/code/pkg/c.py":        "", "w/code/pkg/d.py": "", "w/code/unused.py": "", "w/os.txt": "", "w/lib/e.py": "",
	})
	got := strings.Join(Sources("w", []string{"json", "./code/r.py:f"}, []string{"lib"}), " ")
	if want := "code/r.py code/a.py code/pkg/__init__.py code/pkg/b.py lib/e.py code/pkg/c.py code/pkg/d.py"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestDigestFollowsContents(t *testing.T) {
	digest := func(changed string) string {
		dir := t.TempDir()
		writeFiles(t, map[string]string{dir + "/r.py": "import a", dir + "/a.py": "", dir + "/words/en": ""})
		writeFiles(t, map[string]string{dir + "/" + changed: "import a # changed"})
		sum, err := Digest([]string{dir + "/r.py:f"}, []string{dir + "/words"})
		check(t, err)
		return sum
	}
	original := digest("unused.py")
	for name, want := range map[string]bool{
		"r.py":                    true,
		"a.py":                    true,
		"words/en":                true,
		"words/.DS_Store":         false,
		"words/__pycache__/a.pyc": false,
	} {
		if got := digest(name) != original; got != want {
			t.Errorf("%s changes the digest: %t, want %t", name, got, want)
		}
	}
	if sum, err := Digest([]string{"answer"}, nil); sum != "" || err != nil {
		t.Errorf("built-in rewards have the digest %q, %v", sum, err)
	}
}
