package bundle

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var projectFiles = []string{"a.py", "data/b.py", "data/x[1].txt", "logs/a", "runs/1/model", "sub/logs"}

var hiddenFiles = []string{".aws/credentials", ".data/.key", ".data/a", ".data/b", ".env", "data/.hidden", "sub/.env"}

func project(t *testing.T) Options {
	t.Chdir(t.TempDir())
	for _, name := range slices.Concat(projectFiles, hiddenFiles) {
		write(t, "w/"+name, name)
	}
	return Options{Binary: write(t, "program", gofsdp), WorkingDir: "w"}
}

func TestExclude(t *testing.T) {
	o := project(t)
	root, err := filepath.Abs("w")
	check(t, err)
	for _, c := range []struct{ exclude, leftOut, warning string }{
		{"a.py", "a.py", ""},
		{"*.py", "a.py data/b.py", ""},
		{"/*.py", "a.py", ""},
		{"./*.py", "a.py", ""},
		{"data/*.py", "data/b.py", ""},
		{root + "/data/*.py", "data/b.py", ""},
		{root + "/a.py", "a.py", ""},
		{"/logs/**", "logs/a", ""},
		{"log?/", "logs/a", ""},
		{"**/logs", "logs/a sub/logs", ""},
		{"**/.env", "", ""},
		{"*.{py,txt}", "a.py data/b.py data/x[1].txt", ""},
		{"data/x[1].txt", "data/x[1].txt", ""},
		{"./logs", "logs/a", ""},
		{"c.py", "", "--exclude c.py matches nothing"},
		{"*.go", "", "--exclude *.go matches nothing"},
		{"../program", "", "matches nothing"},
		{"", "", "matches nothing"},
	} {
		o.Exclude = []string{c.exclude}
		b, err := New(o)
		check(t, err)
		leftOut := strings.Join(slices.DeleteFunc(slices.Clone(projectFiles), b.Contains), " ")
		warnings := strings.Join(b.Warnings, "\n")
		if leftOut != c.leftOut || !strings.Contains(warnings, c.warning) || (warnings == "") != (c.warning == "") {
			t.Errorf("--exclude %s left out %q with the warning %q; want %q and %q", c.exclude, leftOut, warnings, c.leftOut, c.warning)
		}
	}
	for exclude, want := range map[string]string{
		"!a.py": "negated patterns", "[a": "nor a valid pattern",
		"logs": "would still upload sub/logs; write '**/logs' for any depth, or ./logs", "b.py": "would still upload data/b.py",
	} {
		o.Exclude = []string{exclude}
		if _, err := New(o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("--exclude %s: %v, want %q", exclude, err, want)
		}
	}
}

func TestOnly(t *testing.T) {
	o := project(t)
	o.Omit = []string{"runs"}
	for _, c := range []struct {
		only, exclude []string
		want          string
	}{
		{[]string{}, nil, "gofsdp"},
		{[]string{"data", "sub/.env"}, nil, "data/b.py data/x[1].txt gofsdp sub/.env"},
		{[]string{"."}, []string{"*.py", "data"}, "gofsdp logs/a sub/logs"},
		{[]string{"runs/1"}, nil, "gofsdp runs/1/model"},
		{[]string{"runs/1", "a.py"}, []string{"runs"}, "a.py gofsdp"},
	} {
		o.Only, o.Exclude = c.only, c.exclude
		b, err := New(o)
		check(t, err)
		if got := strings.Join(slices.Sorted(maps.Keys(b.files)), " "); got != c.want {
			t.Errorf("only %q without %q: got %q, want %q", c.only, c.exclude, got, c.want)
		}
	}
}

func TestHiddenFilesNeedToBeNamed(t *testing.T) {
	o := project(t)
	for _, c := range []struct{ include, want, leftOut string }{
		{"", "", ".aws, .data, .env, data/.hidden, sub/.env"},
		{"data sub", "", ".aws, .data, .env, data/.hidden, sub/.env"},
		{"sub/.env .data/a", ".data/a sub/.env", ".aws, .env, data/.hidden"},
		{".data", ".data/a .data/b", ".aws, .data/.key, .env, data/.hidden, sub/.env"},
	} {
		o.Include = strings.Fields(c.include)
		b, err := New(o)
		check(t, err)
		got := strings.Join(slices.DeleteFunc(slices.Clone(hiddenFiles), func(name string) bool { return !b.Contains(name) }), " ")
		if got != c.want || b.HiddenNote() != "left out hidden files: "+c.leftOut {
			t.Errorf("including %q: got %q and %q, want %q without %s", c.include, got, b.HiddenNote(), c.want, c.leftOut)
		}
	}
}

func TestLinksToHiddenFilesNeedToBeNamed(t *testing.T) {
	o := project(t)
	write(t, "w/.cache/blob", "weights")
	links := map[string]string{"env": ".env", "aws": "./.aws", "sub/key": "../.aws/credentials", "sub/code": "../a.py", "weights": ".cache/blob"}
	for link, target := range links {
		check(t, os.Symlink(target, "w/"+link))
	}
	for include, want := range map[string]string{"": "sub/code weights", "env": "env sub/code weights"} {
		o.Include = strings.Fields(include)
		b, err := New(o)
		check(t, err)
		got := slices.DeleteFunc([]string{"aws/credentials", "env", "sub/code", "sub/key", "weights"}, func(name string) bool { return !b.Contains(name) })
		if strings.Join(got, " ") != want {
			t.Errorf("including %q: got %q, want %q", include, got, want)
		}
	}
}

func TestDeadLinks(t *testing.T) {
	o := project(t)
	for link, target := range map[string]string{"data/gone": "../nowhere", "loop": "loop", ".#lock": "user@host", "known": "nowhere"} {
		check(t, os.Symlink(target, "w/"+link))
	}
	o.Exclude = []string{"known"}
	b, err := New(o)
	check(t, err)
	if got, want := b.DeadLinks(), []string{"data/gone", "loop"}; !slices.Equal(got, want) || len(b.Warnings) > 0 {
		t.Errorf("dead links %q and warnings %q, want %q and none", got, b.Warnings, want)
	}
}
