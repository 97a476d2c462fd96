package pydeps

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

func TestParsePackage(t *testing.T) {
	for entry, name := range map[string]string{
		"math_verify":                     "math-verify",
		"Math.Verify[antlr4_13_2]==0.9.0": "math-verify",
		"a [x, y] >=1.0, !=1.2.*, <2":     "a",
		"a (~=1.0rc1)":                    "a",
		`a==1; python_version < "3.14" and (sys_platform=='linux' or "arm" not in platform_machine)`: "a",
		"a @ git+https://example.com/o/b.git@v1#subdirectory=c":                                      "a",
		"a@https://example.com/b.zip ; os_name == 'posix'":                                           "a",
		"git+ssh://git@example.com/o/Math-Verify.git@main":                                           "math-verify",
		"https://example.com/my_b-1.0-py3-none-any.whl":                                              "my-b",
		"/fsx/my_b-1.0+cpu-1-cp313-abi3-manylinux_2_28_x86_64.whl":                                   "my-b",
	} {
		if p, err := ParsePackage(entry); err != nil || p.Name != name || p.RayRequirement() != entry {
			t.Errorf("%s: got %+v and %v, want the name %s", entry, p, err, name)
		}
	}
	got := RayRequirements([]string{"./dist//b-1.0-py3-none-any.whl[x]", "a"})
	if want := []string{"${RAY_RUNTIME_ENV_CREATE_WORKING_DIR}/dist/b-1.0-py3-none-any.whl[x]", "a"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestParsePackageRejectsWhatPipWouldInterpret(t *testing.T) {
	for want, entries := range map[string][]string{
		"options are not accepted": {"-r r.txt", "--index-url=https://example.com", " -e .", "-b-1-py3-none-any.whl"},
		"expected one requirement": {
			"", "a b", "a\n--pre", "a\n", "a\r-e .", "a\u2028b", "a\x0cb", "a\\", "a --hash=sha256:00", "a== --pre", "a # b", "a=1", "<2", ".", "./src",
			"a==${V}", "a @ https://${TOKEN}@example.com/b.zip --pre", "a @ https://example.com/b --no-deps", `a; os_name == " --pre "`, "a; `id`",
		},
		"only files that can be listed are wheels": {"requirements.txt", "dist/b-1.0.tar.gz"},
		"original file name":                       {"graders.whl"},
		"may have only letters":                    {"my wheels/b-1-py3-none-any.whl", "dist/*.whl", "~/b-1-py3-none-any.whl"},
		"has a credential":                         {"a @ https://me:planted@example.com/a.zip", "git+https://planted@example.com/a", "https://example.com/a.zip?sig=planted", "-i https://me:planted@example.com"},
	} {
		for _, entry := range entries {
			if _, err := ParsePackage(entry); !strings.Contains(fmt.Sprint(err), want) || strings.Contains(fmt.Sprint(err), "planted") {
				t.Errorf("%q: got %v, want %q", entry, err, want)
			}
		}
	}
}

func TestCheckWheel(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFiles(t, map[string]string{"w/lfs-1-py3-none-any.whl": "version https://git-lfs"})
	for file, want := range map[string]string{
		"a-1-py3-none-any.whl":                      "<nil>",
		"a-1-cp313-cp313-manylinux_2_28_x86_64.whl": "<nil>",
		"a-1-cp313-cp313-macosx_11_0_arm64.whl":     "built for macosx_11_0_arm64",
		"lfs-1-py3-none-any.whl":                    "not a valid zip file",
	} {
		if file[0] == 'a' {
			check(t, hubmodel.WriteWheel("w/"+file, ""))
		}
		if err := ParsePackages([]string{file})[0].CheckWheel("w"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", file, err, want)
		}
	}
}

func TestImportedModules(t *testing.T) {
	got := importedModules(`"""Usage:
import docstring
"""
import a.x as y, b  # import comment
from c.d import (e,
    f)
from . import relative
from .sibling import g
s = "x; import string#"; import h
if typing.TYPE_CHECKING:
    import hint

    import hint2
else:
    import i
def f():
    try: import j
    except ImportError: pass
import k, \
    l
if __name__ == '__main__':
    import script
`)
	if want := "a b c h i j k l"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestMissingImports(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFiles(t, map[string]string{
		"w/rl/r.py":                    "import json, __future__, numpy, yaml, helper, space.part, graders, scales, bs4, Listed_Name, trl, unknown, math_verify\nimport trl",
		"w/rl/helper.py":               "import nltk",
		"w/rl/space/part.py":           "",
		"w/rl/math_verify.py":          "from math_verify import parse",
		"w/rl/unused.py":               "import unreached",
		"w/vendor/graders/__init__.py": "from graders import x",
		"w/plugin.py":                  "import jieba",
	})
	check(t, hubmodel.WriteWheel("w/scales-1-py3-none-any.whl", ""))
	specs, files := []string{"answer", "rl/r.py:f"}, []string{"vendor/graders", "plugin.py"}
	packages := []string{"scales-1-py3-none-any.whl", "beautifulsoup4>4", "listed.name"}
	got := fmt.Sprint(MissingImports("w", specs, files, packages))
	if want := "[{trl rl/r.py} {unknown rl/r.py} {math_verify rl/r.py} {nltk rl/helper.py} {jieba plugin.py}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	warnings := PackageWarnings("w", specs, files, packages)
	if len(warnings) != 5 || !strings.Contains(warnings[1], "add its package to") || !strings.Contains(warnings[2], "add math-verify to") {
		t.Errorf("got the warnings %q", warnings)
	}
	if warnings := PackageWarnings("w", specs[:1], nil, packages); len(warnings) != 1 ||
		!strings.Contains(warnings[0], "all rewards are built in") {
		t.Errorf("without Python rewards, got the warnings %q", warnings)
	}
}

func TestKnownPackagesAreNotInTheImage(t *testing.T) {
	present := slices.Concat(tableWords(standardModules), tableWords(imageModules))
	for module, name := range knownPackages() {
		if p, err := ParsePackage(name); err != nil || p.Name != name || slices.Contains(present, module) {
			t.Errorf("%s is in the image, or its package %s is not a normalized name (%v)", module, name, err)
		}
	}
}

func TestWheelTags(t *testing.T) {
	for tags, want := range map[string]bool{
		"py3-none-any": true, "py2.py3-none-any": true, "cp39-abi3-manylinux_2_17_x86_64.manylinux2014_x86_64": true, "cp313-cp313-linux_x86_64": true, "1-py311-none-any": true,
		"cp311-cp311-manylinux2014_x86_64": false, "cp313-cp313-manylinux2014_aarch64": false, "cp313-cp313-musllinux_1_2_x86_64": false,
		"cp313-cp313t-linux_x86_64": false, "cp314-abi3-linux_x86_64": false, "py2-none-any": false,
	} {
		if err := (Package{Wheel: "dist/a-1.0-" + tags + ".whl"}).CheckTags(13); (err == nil) != want {
			t.Errorf("%s: %v", tags, err)
		}
	}
}

func TestInstallAdvice(t *testing.T) {
	if got := InstallAdvice("py", "math_verify", nil); !strings.HasSuffix(got, "py -m pip install math-verify") {
		t.Errorf("for a known package, got %q", got)
	}
	if got := InstallAdvice("py", "numpy", []string{"b"}); !strings.HasSuffix(got, "py -m pip install numpy") {
		t.Errorf("for a package of the image, got %q", got)
	}
	t.Setenv("RAY_JOB_CONFIG_JSON_ENV_VAR", "{}")
	if got, want := InstallAdvice("py", "math_verify", nil), "add math-verify to "+PackagesKey; got != want {
		t.Errorf("under Ray, got %q, want %q", got, want)
	}
}
