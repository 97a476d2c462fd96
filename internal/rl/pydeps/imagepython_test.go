package pydeps

import (
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// pythonMinor returns the minor version of python3, or skips the test.
func pythonMinor(t *testing.T) int {
	output, err := exec.Command("python3", "-S", "-c", "import sys; print(sys.version_info[1], end='')").Output()
	if err != nil {
		t.Skip("needs python3")
	}
	minor, err := strconv.Atoi(string(output))
	check(t, err)
	return minor
}

// versionProblems returns what VersionProblems says of each source, without the file's name.
func versionProblems(t *testing.T, sources []string) []string {
	files := map[string]string{}
	for i, source := range sources {
		files[fmt.Sprint(i, ".py")] = source
	}
	writeFiles(t, files)
	found := make([]string, len(sources))
	for _, p := range VersionProblems(slices.Collect(maps.Keys(files))) {
		i, _ := strconv.Atoi(strings.TrimSuffix(p.File, ".py"))
		found[i] += fmt.Sprintf("%d %t %s", p.Line, p.Certain, p.Message)
	}
	return found
}

func TestVersionProblemsOfSyntax(t *testing.T) {
	t.Chdir(t.TempDir())
	minor := pythonMinor(t)
	cases := []struct {
		since     int // the first Python that parses it
		code, fix string
	}{
		{14, "except A, B: pass", "write except (A, B):"},
		{14, "except* A, B: pass", "write except (A, B):"},
		{14, "finally: t'{a}'", "use an f-string"},
		{15, "finally: pass\nlazy import a", "remove lazy"},
		{15, "finally: pass\nlazy from a import b", "remove lazy"},
		{15, "finally: [*a for a in b]", "a second for clause"},
		{15, "finally: {*a for a in b}", "a second for clause"},
		{15, "finally: {**a for a in b}", "a second for clause"},
		{15, "finally: f(*a for a in b)", "a second for clause"},
		{15, "finally: pass\nmatch a:\n case [+1]: pass", "a plus sign"},
		{13, "finally: return", "outside function"},
	}
	var sources []string
	for _, c := range cases {
		sources = append(sources, "try: pass\n"+c.code)
	}
	for i, got := range versionProblems(t, sources) {
		c := cases[i]
		switch refused := strings.HasPrefix(got, fmt.Sprint(strings.Count(sources[i], "\n")+1, " true")); {
		case minor < 13 && got != "":
			t.Errorf("%q: Python 3.%d cannot know what the image accepts, but got %q", c.code, minor, got)
		case minor >= 13 && !refused, minor >= c.since && !strings.Contains(got, c.fix):
			t.Errorf("%q: got %q, want its last line refused with %q", c.code, got, c.fix)
		}
	}
}

func TestVersionProblemsOfNames(t *testing.T) {
	t.Chdir(t.TempDir())
	pythonMinor(t)
	cases := [][2]string{
		{"from compression import zstd", "1 true the module compression.zstd"},
		{"import os, annotationlib as a", "1 true the module annotationlib"},
		{"from string.templatelib import Template", "1 true the module string.templatelib"},
		{"def f():\n import concurrent.interpreters", "2 false the module concurrent.interpreters"},
		{"try: import annotationlib\nexcept ImportError: pass", ""},
		{"if new: import annotationlib", ""},
		{"import compression, string\nfrom . import annotationlib", ""},
		{"a = frozendict()", "1 true the builtin frozendict"},
		{"def f(): return sentinel('a')", "1 false the builtin sentinel"},
		{"from frozendict import frozendict\na = frozendict()\ndef f(sentinel): return sentinel", ""},

		{"if typing.TYPE_CHECKING: from a import B\ndef f(*b: list[B]): ...", "2 true B is not defined"},
		{"class A:\n def f(self) -> A: ...", "2 true A is not defined"},
		{"class A:\n b: B | None = None\nclass B: ...", "2 true B is not defined"},
		{"from __future__ import annotations\ndef f(b: B): ...", ""},
		{"if TYPE_CHECKING: from a import B\nelse: B = int\ndef f(b: B): ...", ""},
		{"import a.b\nclass A:\n class B: ...\n def f(self, b: B, c: a.b.C) -> 'A':\n  d: D = 1", ""},
		{"from a import *\ndef f(b: B): ...", ""},
		{"def load():\n global B\n B = int\nload()\nb: B", ""},
		{"from typing import Annotated\na: Annotated[int, lambda v: v, [i for i in 'a']]", ""},
		{"def f[T](a: T): ...\nclass A[U]:\n u: U\ntype B = C\nb: B", ""},
	}
	var sources []string
	for _, c := range cases {
		sources = append(sources, c[0])
	}
	for i, got := range versionProblems(t, sources) {
		if want := cases[i][1]; !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("%q: got %q, want %q", sources[i], got, want)
		}
	}
	writeFiles(t, map[string]string{"r.py": "from compression import gzip", "compression.py": "import gzip"})
	if got := VersionProblems([]string{"r.py", "compression.py"}); len(got) > 0 {
		t.Errorf("a local module is taken for a standard one: %v", got)
	}
}

func TestLazyImportsAreFound(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFiles(t, map[string]string{"r.py": "lazy import nltk\nlazy from helper import f\n", "helper.py": "lazy from jieba import cut\n"})
	if got, want := fmt.Sprint(MissingImports(".", []string{"r.py:f"}, nil, nil)), "[{nltk r.py} {jieba helper.py}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
