package bundle

import (
	"maps"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestGitignoreAgreesWithGit(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	t.Chdir(t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", "none")
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	check(t, exec.Command("git", "init", "-q").Run())
	for name := range strings.FieldsSeq("a.py n1.txt na.txt {a}.txt data/a.json data/b.py data/raw/c.json src/data/d.py src/raw src/e/f.txt") {
		write(t, name, "")
	}
	for _, name := range []string{"src/n2.txt", "src/nB.txt", "src/n|.txt", "src/n!.txt", "src/ng.txt"} {
		write(t, name, "")
	}
	patterns := strings.Fields(`* */ ** /** *.py /*.py *.json data data/ /data data/* data/** data/**/ data/**.json /data/raw/ /data/raw/**
		**/raw raw/ src/**/ src/**/*.txt n[!a].txt n[0-9].txt n?.txt {a}.txt e/f.txt #a.py src/e /src/*.txt
		n[[:digit:]].txt n[![:alpha:]].txt n[a[:upper:][:digit:]].txt n[[:punct:]].txt n[[:graph:]].txt n[:digit:].txt`)
	random := rand.New(rand.NewPCG(1, 2))
	draw := func(n int) (lines string) {
		for range n {
			lines += []string{"", "!"}[random.IntN(2)] + patterns[random.IntN(len(patterns))] + "\n"
		}
		return lines
	}
	for range 100 {
		private, top, nested := draw(1), draw(5), draw(2)
		write(t, ".git/info/exclude", private)
		write(t, ".gitignore", top)
		write(t, "src/.gitignore", nested)
		for _, dir := range []string{".", "src"} {
			if dir != "." && exec.Command("git", "check-ignore", "-q", dir).Run() == nil {
				continue
			}
			listed, err := exec.Command("git", "-C", dir, "ls-files", "--others", "--exclude-standard", "--", ":!*.gitignore").Output()
			check(t, err)
			if got, want := bundledNames(t, dir), strings.Fields(string(listed)); !slices.Equal(got, want) {
				t.Fatalf("%s with %q, %q, and %q in src: got %q, want %q", dir, private, top, nested, got, want)
			}
		}
	}
}

func bundledNames(t *testing.T, dir string) []string {
	t.Helper()
	b, err := NewWithoutBinary(Options{WorkingDir: dir})
	check(t, err)
	return slices.Sorted(maps.Keys(b.Sizes()))
}

func TestIgnoredWorkingDirAndRayignore(t *testing.T) {
	t.Chdir(t.TempDir())
	for name := range strings.FieldsSeq("job/a.py job/b.log job/c.txt") {
		write(t, name, "")
	}
	write(t, ".gitignore", "*\n*.log\n")
	write(t, "job/.rayignore", "*.txt\n")
	write(t, "job/.gitignore", "!c.txt\n")
	if got := bundledNames(t, "job"); !slices.Equal(got, []string{"a.py", "b.log"}) {
		t.Errorf("outside a repository: got %q", got)
	}
	write(t, ".git", "gitdir: elsewhere\n")
	if got := bundledNames(t, "job"); !slices.Equal(got, []string{"a.py"}) {
		t.Errorf("in a repository that ignores the directory: got %q", got)
	}
}
