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
	patterns := strings.Fields(`* */ ** /** *.py /*.py *.json data data/ /data data/* data/** data/**/ data/**.json /data/raw/ /data/raw/**
		**/raw raw/ src/**/ src/**/*.txt n[!a].txt n[0-9].txt n?.txt {a}.txt e/f.txt #a.py`)
	random := rand.New(rand.NewPCG(1, 2))
	draw := func(n int) (lines string) {
		for range n {
			lines += []string{"", "!"}[random.IntN(2)] + patterns[random.IntN(len(patterns))] + "\n"
		}
		return lines
	}
	for range 100 {
		top, nested := draw(5), draw(2)
		write(t, ".gitignore", top)
		write(t, "src/.gitignore", nested)
		listed, err := exec.Command("git", "ls-files", "--others", "--exclude-standard", "--", ":!*.gitignore").Output()
		check(t, err)
		b, err := NewWithoutBinary(Options{WorkingDir: "."})
		check(t, err)
		if got, want := slices.Sorted(maps.Keys(b.Sizes())), strings.Fields(string(listed)); !slices.Equal(got, want) {
			t.Fatalf("with %q, and %q in src: got %q, want %q", top, nested, got, want)
		}
	}
}
