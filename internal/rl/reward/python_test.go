package reward

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// enterProject changes to a new directory with the given files, or skips the test without Python.
func enterProject(t *testing.T, files map[string]string) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	t.Chdir(t.TempDir())
	writeFiles(t, files)
}

func specsIn(file, functions string) (specs []string) {
	for name := range strings.FieldsSeq(functions) {
		specs = append(specs, file+":"+name)
	}
	return specs
}

var twoGroups = []Completion{
	{Where: "q.jsonl:1", Prompt: `"One?"`, Row: `{"n": 1}`, Text: "1", IDs: []int32{7}},
	{Where: "q.jsonl:1", Prompt: `"One?"`, Row: `{"n": 1}`, Text: "22", IDs: []int32{7, 7}},
	{Where: "q.jsonl:2", Prompt: `"Two?"`, Row: `{"n": 2}`, Text: "333", IDs: []int32{7, 7, 7}},
	{Where: "q.jsonl:2", Prompt: `"Two?"`, Row: `{"n": 2}`, Text: "four", IDs: []int32{7, 7, 7, 7}},
}

func TestCSVCellsActAsTextAndAsValues(t *testing.T) {
	enterProject(t, map[string]string{"r.py": `
import copy, json, math
def f(completions, a, b, price, flag, name, **_):
    assert a[1] != 3 and type(name[0]) is str
    a, b, price, flag = a[0], b[0], price[0], flag[0]
    assert a == "3" and a == 3 and 3.0 == a and not a != 3 and a != "03" and a in {"3"} and a.strip() == "3"
    assert (a + b, a * b, 1 - a, a / 2, b % a, -a, sum([a, b]), max(a, b)) == (13, 30, -2, 1.5, 1, -3, 13, "10")
    assert (a + "!", "#" + a, "x" * a, "%s %d" % (a, b), "%s" % price) == ("3!", "#3", "xxx", "3 10", "1.50")
    assert (f"{price} {price:.1f}", json.dumps(a), list(range(a)), copy.deepcopy(a)) == ("1.50 1.5", '"3"', [0, 1, 2], 3)
    assert math.isclose(price, 1.5) and round(price, 1) == 1.5 and not flag and flag == "False" and flag == False
    return [1, 1]
`})
	row := `{"a": "3", "b": "10", "price": "1.50", "flag": "False", "name": "fig"}`
	got := scoresOf(t, open(t, Options{}, "r.py:f"), 0, []Completion{{Prompt: `"Hi"`, Row: row, HasCells: true}, {Prompt: `"Hi"`, Row: row}})
	if got != "[[1 1]]" {
		t.Errorf("got %s", got)
	}
}

func TestNonFiniteFloatsActAsValues(t *testing.T) {
	enterProject(t, map[string]string{"r.py": `
import math
def f(completions, x, y, **_):
    return [math.isnan(x[0]) and x[0] != x[0] and x[0] == "nan" and y[0] < -1e308]
`})
	if got := scoresOf(t, open(t, Options{}, "r.py:f"), 0, []Completion{{Prompt: `"Hi"`, Row: `{"x": "nan", "y": "-inf"}`}}); got != "[[1]]" {
		t.Errorf("got %s", got)
	}
}

func TestSearchForTextInMessagesFails(t *testing.T) {
	enterProject(t, map[string]string{"r.py": `
import copy, json, pickle
def f(completions, **_):
    c = completions[0]
    assert c[0] in c and c != "" and c == copy.deepcopy(c) == pickle.loads(pickle.dumps(c)) == json.loads(json.dumps(c))
    try:
        return ["fig" in c]
    except TypeError as error:
        return [2 * ('completion[-1]["content"]' in str(error))]
`})
	chat := Completion{Prompt: `[{"role": "user", "content": "Hi"}]`, Text: "fig"}
	if got := scoresOf(t, open(t, Options{}, "r.py:f"), 0, []Completion{chat}); got != "[[2]]" {
		t.Errorf("got %s", got)
	}
}

func TestPythonArguments(t *testing.T) {
	enterProject(t, map[string]string{"r.py": `
import os, sys
def f(prompts, completions, completion_ids, trainer_state, log_extra, log_metric, **columns):
    assert prompts == ["Hi", [{"role": "user", "content": "Hi"}]]
    assert completions == ["é\ufffd", [{"role": "assistant", "content": ""}]]
    assert completion_ids == [[5, 2], []]
    assert columns == {"id": [2**63 + 1, None], "meta": [None, {"a": [1.5]}], "rare": [None, None]}
    assert (trainer_state.global_step, trainer_state.max_steps, trainer_state.epoch) == (3, 12, 0.5)
    assert os.environ["CUDA_VISIBLE_DEVICES"] == "" and "GOFSDP_JOIN" not in os.environ and sys.stdin.read() == ""
    log_extra("column", [1, 2])
    log_metric("name", 1)
    print('{"values": [9, 9]}')
    prompts.clear()
    return [0.1, None]
`})
	t.Setenv("GOFSDP_JOIN", "token")
	var output, log strings.Builder
	s := open(t, Options{
		Output: &output, Log: func(format string, args ...any) { fmt.Fprintf(&log, format, args...) },
	}, "r.py:f", "json", "r.py:f")
	s.Describe(Run{Steps: 12, StepsPerEpoch: 6, Columns: []string{"prompt", "rare"}})
	got := scoresOf(t, s, 3, []Completion{
		{Prompt: `"Hi"`, Row: `{"prompt": "Hi", "completion": "withheld", "id": 9223372036854775809}`, Text: "é\xff", IDs: []int32{5, 2}},
		{Prompt: `[{"role": "user", "content": "Hi"}]`, Row: `{"meta": {"a": [1.5]}}`},
	}) + scoresOf(t, s, 3, nil)
	s.Close()
	if got != "[[0.1 NaN] [0 0] [0.1 NaN]][[] [] []]" ||
		strings.Count(output.String(), "[9, 9]") != 2 || strings.Count(log.String(), "not recorded") != 1 {
		t.Errorf("got %s, the output %q and the warnings %q", got, &output, &log)
	}
}

// Before 3.14, such annotations need the import from __future__.
func TestPythonAnnotationsWithUndefinedNames(t *testing.T) {
	enterProject(t, map[string]string{"r.py": `
import sys
header = "from __future__ import annotations" if sys.version_info < (3, 14) else ""
exec(header + "\ndef f(completions: list[Text], **_) -> numpy.ndarray: return map(len, completions)")
`})
	if got := scoresOf(t, open(t, Options{}, "r.py:f"), 0, twoGroups); got != "[[1 2 3 4]]" {
		t.Errorf("got %s", got)
	}
}

func TestPythonLogMetric(t *testing.T) {
	enterProject(t, map[string]string{"r.py": `
def f(completions, log_metric, trainer_state, **_):
    for text in completions:
        log_metric('size, in "bytes"', len(text))
    log_metric(name="flag", value=True)
    for value in (None, float("nan"), float("inf"), "high"):
        log_metric("flag", value)
    for i in range(100 * trainer_state.global_step):
        log_metric(i, i)
    return [0] * len(completions)
`})
	var log strings.Builder
	s := open(t, Options{Log: func(format string, args ...any) { fmt.Fprintf(&log, format, args...) }}, "r.py:f", "r.py:f")
	for range 2 {
		scoresOf(t, s, 0, twoGroups)
		if got, want := fmt.Sprint(s.Logged()), "map[flag:{2 2} size__in__bytes_:{20 8}]"; got != want {
			t.Errorf("logged %s, want %s", got, want)
		}
	}
	scoresOf(t, s, 1, twoGroups)
	if len(s.Logged()) != 32 || strings.Count(log.String(), "not a finite number") != 1 ||
		strings.Count(log.String(), "more than 32 names") != 1 {
		t.Errorf("logged %v, with the warnings %q", s.Logged(), &log)
	}
}

func TestPythonCallables(t *testing.T) {
	testtier.Long(t)
	enterProject(t, map[string]string{"r.py": `
import asyncio, functools, multiprocessing, signal
loops = set()
def size(text): return len(text)
def plain(completions):
    signal.signal(signal.SIGALRM, signal.SIG_DFL)  # only the main thread may
    return tuple(map(size, completions))
def generator(completions, **_):
    yield from plain(completions)
async def coroutine(completions, **_):
    loops.add(asyncio.get_running_loop())
    assert len(loops) == 1
    return await asyncio.gather(*(asyncio.sleep(0, len(c)) for c in completions))
def own_loop(completions, **_): return asyncio.run(asyncio.sleep(0, plain(completions)))
class Judge:
    async def __call__(self, **arguments): return await coroutine(**arguments)
    def method(self, completions, **_): return plain(completions)
judge = Judge()
@functools.wraps(size)
def decorated(**arguments): return plain(arguments["completions"])
def pooled(completions, method, **_):
    with multiprocessing.get_context(method).Pool(1) as pool: return pool.map(size, completions)
forked, spawned = (functools.partial(pooled, method=m) for m in ("fork", "spawn"))
if __name__ == "__main__": raise SystemExit("the training script ran")
`})
	specs := specsIn("r.py", "plain generator coroutine own_loop judge judge.method decorated forked spawned")
	if got := scoresOf(t, open(t, Options{}, specs...), 0, twoGroups); strings.Count(got, "[1 2 3 4]") != len(specs) {
		t.Errorf("got %s for %s", got, specs)
	}
}

func TestScoreMatchesTRL(t *testing.T) {
	if os.Getenv("GOFSDP_TRL") == "" {
		t.Skip("run with make test-trl")
	}
	t.Setenv("PATH", filepath.Dir(os.Getenv("GOFSDP_PYTHON"))+":"+os.Getenv("PATH"))
	t.Setenv("PYTHONPATH", os.Getenv("GOFSDP_TRL"))
	t.Setenv("HF_HUB_OFFLINE", "1")
	enterProject(t, map[string]string{"r.py": `
import numpy, torch
from trl.rewards import get_soft_overlong_punishment, think_format_reward
overlong = get_soft_overlong_punishment(max_completion_len=10, soft_punish_cache=2)
def array(**_): return numpy.array([0.5, numpy.nan])
def tensor(**_): return torch.tensor([0.5, 2], dtype=torch.bfloat16, requires_grad=True)
def scalars(**_): return [numpy.bool_(True), torch.tensor([3])]
def noise(**_): return [numpy.random.rand(), torch.rand(())]
model = torch.nn.Linear(1, 1)
`})
	s := open(t, Options{MaxCompletionLength: 10}, append([]string{"length"}, specsIn("r.py", "overlong think_format_reward array tensor scalars noise")...)...)
	batch := []Completion{{Prompt: "[]", Text: "<think>a</think>b", IDs: make([]int32, 9)}, {Prompt: "[]", Text: "b", IDs: make([]int32, 8)}}
	got, again := scoresOf(t, s, 0, batch), scoresOf(t, s, 0, batch)
	if want := "[[-0.5 0] [-0.5 0] [1 0] [0.5 NaN] [0.5 2] [1 3] "; !strings.HasPrefix(got, want) || got != again {
		t.Errorf("got %s and %s, want %s and equal noise", got, again, want)
	}
	wantError(t, s.add(t.Context(), "r.py:model"), "reward models are not supported")
}

func TestPythonRandomnessDependsOnStep(t *testing.T) {
	testtier.Long(t)
	enterProject(t, map[string]string{"r.py": "import random\nbase = random.random()\ndef f(completions): return [base + random.random() + hash(c) % 99 for c in completions]"})
	whole, resumed := open(t, Options{}, "r.py:f"), open(t, Options{}, "r.py:f")
	first, second := scoresOf(t, whole, 0, twoGroups), scoresOf(t, whole, 1, twoGroups)
	if got := scoresOf(t, resumed, 1, twoGroups); got != second || got == first {
		t.Errorf("steps 0 and 1 give %s and %s, and step 1 alone %s", first, second, got)
	}
}

func TestPythonFailuresNameFunctionAndRow(t *testing.T) {
	testtier.Long(t)
	const last, all = `q.jsonl:2 \(completion "four"\): `, `q.jsonl:1, q.jsonl:2: `
	for result, want := range map[string]string{
		`[int(c) for c in completions]`:              last + `ValueError: invalid literal .* \(r.py, line 2\)$`,
		`[int(completions[i | 1]) for i in indices]`: `q.jsonl:2: ValueError`, // needs whole groups
		`[0, 0, 0, "1"]`:                             last + `it returned '1'; expected a finite number or None`,
		`[0, 0, 0, -1e999]`:                          last + `it returned -inf`,
		`[0, 0, 0, [1]]`:                             last + `it returned \[1\]`,
		`[1 for c in completions if c.isdigit()]`:    last + `it returned a list of length 3 for 4 completions`,
		`None`:                    `q.jsonl:1 .*it returned None; expected a list`,
		`dict.fromkeys(indices)`:  `q.jsonl:1 .*expected a list`,
		`lambda completions: [0]`: `q.jsonl:1 .*it returned a function; call it once in the file`,
		`sys.exit("stop")`:        `q.jsonl:1 .*SystemExit: stop`,
		`os._exit(3)`:             all + `python3 exited with code 3`,
		`os.kill(os.getpid(), 9)`: all + `python3 was killed by signal 9`,
	} {
		enterProject(t, map[string]string{"r.py": "import os, sys\ndef f(completions): indices = range(len(completions)); return " + result})
		_, err := open(t, Options{Output: io.Discard}, "r.py:f").Score(t.Context(), 0, twoGroups)
		wantError(t, err, "^reward r.py:f failed on "+want)
	}
}

func TestPythonErrorsBeforeTraining(t *testing.T) {
	testtier.Long(t)
	for source, want := range map[string]string{
		"def g(): pass":                    `r.py does not define f`,
		"# f":                              `has no attribute 'f'`,
		"\ndef f(:":                        `SyntaxError: .*\(r.py, line 2\)`,
		"from absent_module import f":      `No module named 'absent_module' \(r.py, line 1\); install its package with /.* -m pip install PACKAGE .*reward_files`,
		"f = open('words.txt')":            `words.txt.*list it in train.grpo.reward_files`,
		"f = 'org/model'":                  `reward models are not supported`,
		"class f: pass":                    `name a function or a callable instance`,
		"def f(solution, **_): return [1]": `trial call.*q.jsonl:1.*'solution' is not a column; it can take n, prompts`,
	} {
		enterProject(t, map[string]string{"r.py": source})
		s, err := Open(t.Context(), Options{Specs: []string{"r.py:f"}, Output: io.Discard})
		if err == nil {
			err = s.Try(t.Context(), twoGroups[:2]...)
			s.Close()
		}
		wantError(t, err, want)
		if exit.Code(t.Context(), err) != exit.Usage {
			t.Errorf("%v is not a usage error", err)
		}
	}
}

func TestPythonImportsLocalModules(t *testing.T) {
	testtier.Long(t)
	const f = "\ndef f(**_): return [value]"
	enterProject(t, map[string]string{
		"a/r.py": "import os; os.chdir('/')\nfrom sibling import value" + f, "a/sibling.py": "value = 1",
		"b/r.py":          "value = 2" + f,
		"b/math.py":       "import math\nvalue = math.floor(math.pi)" + f,
		"pkg/__init__.py": "", "pkg/r.py": "from .util import value" + f, "pkg/util.py": "value = 4",
		"c/v1.0.py": "from lib.x import value" + f, "vendor/lib/x.py": "value = 5",
	})
	s := open(t, Options{Files: []string{"vendor/lib/"}}, "a/r.py:f", "b/r.py:f", "b/math.py:f", "pkg/r.py:f", "c/v1.0.py:f")
	if got := scoresOf(t, s, 0, twoGroups[:1]); got != "[[1] [2] [3] [4] [5]]" {
		t.Errorf("got %s", got)
	}
	if _, err := os.Stat("a/__pycache__"); err == nil {
		t.Error("Python wrote bytecode beside the user's files")
	}
}

func TestPythonImportsPackagesWithoutInitFiles(t *testing.T) {
	testtier.Long(t)
	const f = "\ndef f(**_): return [value]"
	for source, files := range map[string][]string{
		"from examples.rewards.util import value":                  nil,
		"from rewards import util\nvalue = util.value":             nil,
		"import examples.rewards.util as util\nvalue = util.value": nil,
		"from vendor.graders.util import value":                    {"vendor"},
	} {
		enterProject(t, map[string]string{"examples/rewards/r.py": source + f, "examples/rewards/util.py": "value = 1", "vendor/graders/util.py": "value = 1"})
		specs := []string{"examples/rewards/r.py:f"}
		if got := scoresOf(t, open(t, Options{Files: files}, specs...), 0, twoGroups[:1]); got != "[[1]]" {
			t.Errorf("%s: got %s", source, got)
		}
		sources, missing := pydeps.Sources(".", specs, files), pydeps.MissingImports(".", specs, files, nil)
		if len(sources) != 2 || missing != nil {
			t.Errorf("%s: uploads %q, and lacks %v", source, sources, missing)
		}
	}
}

// The working directory may hold a model's or a dataset's Python files.
func TestPythonIgnoresUnnamedModules(t *testing.T) {
	const upload, unnamed = "ray/runtime_resources/working_dir_files/pkg/", "import os; os._exit(7)"
	files := map[string]string{
		upload + "code/r.py":        "import colorsys, code\ntry: import modeling\nexcept ImportError: f = lambda: [1]",
		upload + "code/colorsys.py": unnamed,
	}
	for name := range strings.FieldsSeq("modeling sitecustomize json linecache __future__") {
		files[upload+name+".py"] = unnamed
	}
	enterProject(t, files)
	t.Chdir(upload)
	t.Setenv("PYTHONPATH", os.Getenv("PWD")+":") // as Ray sets it
	if got := scoresOf(t, open(t, Options{}, "code/r.py:f"), 0, twoGroups[:1]); got != "[[1]]" {
		t.Errorf("got %s", got)
	}
}

// A spawned process imports a function by its module's name, which here belongs to another module.
func TestSpawnedPoolImportsRewardFile(t *testing.T) {
	testtier.Long(t)
	const pooled = `
import concurrent.futures, multiprocessing, os
def grade(_): return value if os.path.basename(__file__) == name else -1
def f(completions):
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return list(pool.map(grade, completions))
`
	files, specs := map[string]string{}, []string{}
	for i, file := range []string{"code.py", "lib/math.py", "v1.0.py", "a/r.py", "b/r.py"} {
		files[file], specs = fmt.Sprintf("value, name = %d, %q", i, filepath.Base(file))+pooled, append(specs, file+":f")
	}
	enterProject(t, files)
	scratch := t.TempDir()
	t.Setenv("TMPDIR", scratch)
	s := open(t, Options{}, specs...)
	if got := scoresOf(t, s, 0, twoGroups[:1]); got != "[[0] [1] [2] [3] [4]]" {
		t.Errorf("got %s", got)
	}
	s.Close()
	if left, _ := filepath.Glob(scratch + "/gofsdp-*"); left != nil {
		t.Errorf("%s was not removed", left)
	}
}

func TestLocalFilesDoNotHideInstalledPackages(t *testing.T) {
	testtier.Long(t)
	const f = "\ndef f(**_): return [value]"
	const tolerant = "try: from checker import value\nexcept ImportError: value = 0"
	enterProject(t, map[string]string{
		"site-packages/checker.py": "value = 1",
		"pkg/__init__.py":          "", "pkg/checker.py": "", "pkg/sibling.py": "", "pkg/r.py": "import sibling\n" + tolerant + f,
		"wrapper/checker.py": tolerant + f, "wrapper/r.py": tolerant + f,
		"script/checker.py": "value = 2", "script/r.py": tolerant + f, "script/broken.py": "from checker import absent" + f,
	})
	installed, err := filepath.Abs("site-packages")
	check(t, err)
	// Unlike PYTHONPATH, this puts the directory after the standard library, where installed packages are.
	writeFiles(t, map[string]string{"site/sitecustomize.py": fmt.Sprintf("import sys; sys.path.append(%q)", installed)})
	t.Setenv("PYTHONPATH", filepath.Join(installed, "../site"))
	for file, want := range map[string]string{"pkg/r.py": "[[1]]", "wrapper/checker.py": "[[1]]", "wrapper/r.py": "[[1]]", "script/r.py": "[[2]]"} {
		var log strings.Builder
		s := open(t, Options{Log: func(format string, args ...any) { fmt.Fprintf(&log, format, args...) }}, file+":f")
		got := scoresOf(t, s, 0, twoGroups[:1])
		if got != want || strings.Contains(log.String(), "hides the installed package checker") != (want == "[[2]]") {
			t.Errorf("%s: got %s and the warnings %q, want %s", file, got, &log, want)
		}
	}
	_, err = Open(t.Context(), Options{Specs: []string{"script/broken.py:f"}, Output: io.Discard})
	wantError(t, err, "ImportError: .*script/checker.py hides the installed package checker; rename")
}

// A stand-in for math_verify ignores spaces, so this tests how the example finds the two answers.
func TestAlgebraExample(t *testing.T) {
	testtier.Long(t)
	example, err := filepath.Abs("../../../examples/grpo/algebra.py")
	check(t, err)
	enterProject(t, map[string]string{"lib/math_verify.py": "def parse(text): return text.replace(' ', '')\ndef verify(a, b): return a == b"})
	s := open(t, Options{Files: []string{"lib/math_verify.py"}}, example+":equivalent")
	for _, c := range []struct{ answer, reply, want string }{
		{`So $\boxed{\frac{x}{2}}$ it is.`, `\boxed{1}, no: \boxed{\frac{x} {2}} \text{m}`, "[[1]]"},
		{"3 + 4\n#### 7", `<think>\boxed{6}</think>\boxed{7}`, "[[1]]"},
		{`$\{1\}$`, `\boxed{\{ 1 \}}`, "[[1]]"},
		{"7", `\boxed{8}`, "[[0]]"},
		{"7", `<think>\boxed{7}`, "[[0]]"},
		{"7", `\boxed{7`, "[[0]]"},
		{"", `\boxed{7}`, "[[NaN]]"},
	} {
		if got := scoresOf(t, s, 0, []Completion{{Answer: c.answer, Transcript: c.reply}}); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestCountdownExample(t *testing.T) {
	testtier.Long(t)
	example, err := filepath.Abs("../../../examples/grpo/countdown.py")
	check(t, err)
	enterProject(t, nil)
	s := open(t, Options{}, example+":reaches_target")
	for reply, want := range map[string]string{
		"<answer>8 / (3 - 8 / 3)</answer>":        "[[1]]",
		"<answer>8/(3-8/3) = 24</answer>":         "[[1]]",
		"<answer>24</answer>":                     "[[0]]",
		"<answer>8 * 3</answer>":                  "[[0]]",
		"<answer>8 + 8 + 3 + 3 = 24</answer>":     "[[0]]",
		"<answer>8 * 8 / (3 - 3)</answer>":        "[[0]]",
		"<answer>exit()</answer>":                 "[[0]]",
		"<think><answer>8 / (3 - 8 / 3)</answer>": "[[0]]",
	} {
		if got := scoresOf(t, s, 0, []Completion{{Prompt: `"Make 24."`, Row: `{"nums": [3, 3, 8, 8], "target": 24}`, Text: reply}}); got != want {
			t.Errorf("%s: got %s", reply, got)
		}
	}
}

func TestUsersModulesMayHaveTheNamesOfTheWorkers(t *testing.T) {
	enterProject(t, map[string]string{
		"r.py": `
import os, conventions, tools, worker
def f(n):
    assert not [name for name in os.environ if name.startswith("GOFSDP_PYTHON_SOURCE_")]
    return [conventions.value + tools.value + worker.value] * len(n)`,
		"conventions.py": "value = 1", "tools.py": "value = 2", "worker.py": "value = 4\ndef g(n): return n",
	})
	if got := scoresOf(t, open(t, Options{}, "r.py:f", "worker.py:g"), 0, twoGroups); got != "[[7 7 7 7] [1 1 2 2]]" {
		t.Errorf("got %s", got)
	}
}
