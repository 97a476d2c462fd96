package reward

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// enterProjectWithPackages is enterProject with a few installed packages.
func enterProjectWithPackages(t *testing.T, source string) {
	files := map[string]string{
		"r.py": source,
		"site/from_wheel-1.0.dist-info/direct_url.json": `{"url": "https://me:planted@example.com/a.whl", "archive_info": {"hash": "sha256=0123456789abcdef"}}`,
		"site/damaged-1.0.dist-info/METADATA":           "",
	}
	for name, fields := range map[string]string{
		"Eager":       "Version: 1.0+cpu\nRequires-Dist: de_pendency>=1\nRequires-Dist: unused; extra == 'all'\nRequires-Dist: absent",
		"lazy":        "Version: 2.0",
		"listed":      "Version: 3.0",
		"from_wheel":  "Version: 1.0",
		"de_pendency": "Version: 4.0\nRequires-Dist: eager",
		"unused":      "Version: 5.0",
	} {
		module := "mod_" + strings.ToLower(name) + ".py"
		files["site/"+module] = ""
		files["site/"+name+"-1.0.dist-info/METADATA"] = "Name: " + name + "\n" + fields + "\n"
		files["site/"+name+"-1.0.dist-info/RECORD"] = module + ",,\n"
	}
	enterProject(t, files)
	site, err := filepath.Abs("site")
	check(t, err)
	t.Setenv("PYTHONPATH", site)
}

func TestVersions(t *testing.T) {
	testtier.Long(t)
	enterProjectWithPackages(t, "import mod_eager, mod_from_wheel\ndef f(completions):\n    import mod_lazy\n    return [1]")
	var log strings.Builder
	s := open(t, Options{
		Packages: []string{"listed==3.1", "eager==1"},
		Log:      func(format string, args ...any) { fmt.Fprintf(&log, format, args...) },
	}, "r.py:f")
	check(t, s.Try(t.Context(), twoGroups[0]))
	v, err := s.Versions(t.Context())
	check(t, err)
	if want := "map[de-pendency:4.0 eager:1.0+cpu from-wheel:1.0 (0123456789ab) lazy:2.0 listed:3.0]"; fmt.Sprint(v.Packages) != want || !strings.HasPrefix(v.Python, "3.") {
		t.Errorf("got %v, want %s", v, want)
	}
	if strings.Count(log.String(), "warning") != 1 || !strings.Contains(log.String(), "lists listed==3.1, but python3 has 3.0") {
		t.Errorf("got the log %q", &log)
	}
}

func TestIdentifyPackages(t *testing.T) {
	testtier.Long(t)
	enterProjectWithPackages(t, "open('imported', 'w')\nimport mod_eager, mod_from_wheel, word2number, nowhere")
	listed, unknown := pydeps.IdentifyPackages(t.Context(), pydeps.MissingImports(".", []string{"r.py:f"}, nil, nil))
	if got, want := fmt.Sprint(listed, unknown), "[eager==1.0 word2number] [{mod_from_wheel r.py} {nowhere r.py}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestMissingPackageNamesTheCommand(t *testing.T) {
	enterProject(t, map[string]string{"r.py": "import word2number.w2n\nf = 1"})
	_, err := Open(t.Context(), Options{Specs: []string{"r.py:f"}, Packages: []string{"word2number>=1", "b"}, Output: io.Discard})
	wantError(t, err, `No module named 'word2number'.* so run: /\S+ -m pip install 'word2number>=1' b$`)
}

func TestMissingSubmoduleIsAVersionMismatch(t *testing.T) {
	testtier.Long(t)
	enterProject(t, map[string]string{
		"old.py": "from swift.plugin.orm import ORM\nf = 1", "other.py": "import swift.llm\nf = 1", "swift/__init__.py": "",
	})
	for entry, want := range map[string]string{"old.py:f": `pip install 'ms-swift<4'$`, "other.py:f": "this version of swift lacks it"} {
		_, err := Open(t.Context(), Options{Specs: []string{entry}, Packages: []string{"ms-swift"}, Output: io.Discard})
		wantError(t, err, want)
	}
	got, _ := pydeps.IdentifyPackages(t.Context(), []pydeps.Import{{Module: "swift", File: "old.py"}, {Module: "swift", File: "other.py"}})
	if len(got) != 2 || got[0] != "ms-swift<4" {
		t.Errorf("got the requirements %q", got)
	}
}

func TestTrialFindsUndeclaredPackages(t *testing.T) {
	enterProjectWithPackages(t, "import mod_eager\ndef f(completions):\n    return [mod_eager.score()]")
	const eager = "import mod_de_pendency, mod_from_wheel\ndef score():\n    import mod_lazy\n    return 1"
	check(t, os.WriteFile("site/mod_eager.py", []byte(eager), 0o666))
	s := open(t, Options{}, "r.py:f")
	check(t, s.Try(t.Context(), twoGroups[0]))
	var trial pydeps.Installation
	s.RecordTrial(WithTrial(t.Context(), &trial))
	got := fmt.Sprint(trial.Undeclared(".", []string{"r.py:f"}, nil, []string{"eager==1.0"}))
	if want := "[lazy==2.0] [from-wheel]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
