package reward

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/rl/pyworker"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// openTools opens the functions in source, whose names have no underscore, as tools. Each gets a docstring.
func openTools(t *testing.T, o Options, source string) *Set {
	var docs string
	for line := range strings.Lines(source) {
		if rest, ok := strings.CutPrefix(strings.TrimPrefix(line, "async "), "def "); ok {
			if name, _, _ := strings.Cut(rest, "("); !strings.Contains(name, "_") {
				o.Tools = append(o.Tools, "t.py:"+name)
				docs += name + `.__doc__ = "A tool.\nArgs:\n x: A value."` + "\n"
			}
		}
	}
	enterProject(t, map[string]string{"t.py": "import asyncio, os, random, re, signal, subprocess, sys, threading, time\n" + source + "\n" + docs})
	if o.Output == nil {
		o.Output = io.Discard
	}
	return open(t, o, o.Specs...)
}

// toolCalls parses calls of the form NAME or NAME{ARGUMENTS}.
func toolCalls(calls ...string) (parsed []score.ToolCall) {
	for _, call := range calls {
		name, arguments, found := strings.Cut(call, "{")
		if !found {
			arguments = "}"
		}
		parsed = append(parsed, score.ToolCall{Name: name, Arguments: "{" + arguments})
	}
	return parsed
}

// resultsOf runs one turn with a limit of 200 bytes. It may be called from any goroutine.
func resultsOf(t *testing.T, s *Set, episode int, seed uint64, calls ...string) []Result {
	t.Helper()
	results, err := s.Call(t.Context(), episode, toolCalls(calls...), seed, 200)
	if err != nil {
		t.Error(err)
		return make([]Result, len(calls))
	}
	return results
}

func failure(message string) Result {
	return Result{Content: "{'error': '" + message + "'}", Failed: true}
}

func TestToolResults(t *testing.T) {
	testtier.Long(t)
	var output strings.Builder
	s := openTools(t, Options{Output: &output}, `
def echo(x: str): return x
async def later(x: str): return x
def rows(): return [(1, "a"), {"type": "image"}]
def blocks(): return [{"type": "text", "text": "a"}, {"type": "text", "text": "b"}]
def nothing(): print('{"id": 1}')
def raises(): raise ValueError("bad")
def exits(): sys.exit(3)
async def aexits(): await asyncio.create_task(exit_soon())
async def exit_soon(): sys.exit(4)
def huge(): return "x" * 10_000_000
def hugeerror(): raise ValueError("é" * 100)
def surrogate(): return "a\udcff"
def nested(): return asyncio.run(later("own loop"))
def forks(): return os.fork() and os.wait()[1]
def alarm():
    signal.alarm(0)
    return threading.current_thread() is threading.main_thread()
def picture(): return [{"type": "image", "image": object()}]
`)
	observations, err := s.Reset(t.Context(), make([]Start, 2))
	if err != nil || !slices.Equal(observations, []string{"", ""}) || len(s.Names()) != 0 {
		t.Errorf("got the observations %q, %v and the rewards %v", observations, err, s.Names())
	}
	var calls []string
	var want []Result
	for call, result := range map[string]Result{
		`echo{"x": "  if a:\n\tb\n"}`: {Content: "  if a:\n\tb\n"},
		`later{"x": "é"}`:             {Content: "é"},
		`echo{"y": 1}`:                {Content: `{'error': "echo() got an unexpected keyword argument 'y'"}`, Failed: true},
		"rows":                        {Content: "[(1, 'a'), {'type': 'image'}]"},
		"blocks":                      {Content: "ab"},
		"nothing":                     {Content: "None"},
		"raises":                      failure("bad"),
		"exits":                       failure("3"),
		"aexits":                      failure("4"),
		"exit_soon":                   failure("Tool exit_soon not found."),
		"":                            failure("Tool  not found."),
		"huge":                        {TooLong: true},
		"hugeerror":                   {TooLong: true, Failed: true},
		"surrogate":                   {Content: "a\ufffd"},
		"nested":                      {Content: "own loop"},
		"forks":                       {Content: "0"},
		"alarm":                       {Content: "True"},
	} {
		calls, want = append(calls, call), append(want, result)
	}
	_, err = s.Call(t.Context(), 0, toolCalls("rows", "picture"), 0, 200)
	wantError(t, err, "the tool picture returned an image")
	for i, got := range resultsOf(t, s, 1, 0, calls...) {
		if got != want[i] {
			t.Errorf("%s: got %+v, want %+v", calls[i], got, want[i])
		}
	}
	s.Close()
	if output.String() != `{"id": 1}`+"\n" {
		t.Errorf("the output is %q", &output)
	}
}

func TestToolSeeds(t *testing.T) {
	testtier.Long(t)
	const source = "def draw(): return random.random()\nasync def adraw(): return random.random()"
	first := resultsOf(t, openTools(t, Options{}, source), 0, 1<<63, "adraw", "draw", "draw")
	s := openTools(t, Options{Rank: 1}, source)
	other, again := resultsOf(t, s, 0, 2, "adraw", "draw", "draw"), resultsOf(t, s, 5, 1<<63, "adraw", "draw", "draw")
	if !slices.Equal(first, again) || first[0] == other[0] || first[1] == other[1] || first[1] == first[2] {
		t.Errorf("got %v and %v for one seed, and %v for another", first, again, other)
	}
}

// No call of meet can return before all have begun, and before a later synchronous call has been answered.
func TestAsyncToolsRunTogether(t *testing.T) {
	testtier.Long(t)
	s := openTools(t, Options{}, `
arrived, released = [], []
async def meet(x: int):
    arrived.append(x)
    while not released: await asyncio.sleep(0.01)
    return x
def count(): return len(arrived)
def release(): released.append(1)
`)
	const episodes = 64
	var wg sync.WaitGroup
	for i := range episodes {
		wg.Go(func() {
			if got := resultsOf(t, s, i, 0, fmt.Sprintf(`meet{"x": %d}`, i)); got[0] != (Result{Content: fmt.Sprint(i)}) {
				t.Errorf("episode %d got %v", i, got)
			}
		})
	}
	for !t.Failed() && resultsOf(t, s, 0, 0, "count")[0].Content != fmt.Sprint(episodes) {
		time.Sleep(time.Millisecond)
	}
	resultsOf(t, s, 0, 0, "release")
	wg.Wait()
}

func TestToolTimeouts(t *testing.T) {
	testtier.Long(t)
	s := openTools(t, Options{ToolTimeout: 100 * time.Millisecond}, `
def busy():
    while True:
        try:
            while True: pass
        except Exception: pass
def sleeps():
    signal.alarm(0)
    try: time.sleep(600)
    except BaseException: return "caught"
def backtracks(): re.match("(a+)+b", "a" * 99)
def waits(): subprocess.run(["sleep", "600"])
async def awaits():
    while True:
        try: await asyncio.sleep(600)
        except Exception: pass
async def blocks(): time.sleep(600)
async def spins():
    while True: await asyncio.sleep(0)
async def subtask(): await asyncio.gather(spin_forever())
async def spin_forever():
    while True: pass
`)
	var wg sync.WaitGroup
	for name := range strings.FieldsSeq("busy sleeps backtracks waits awaits blocks spins subtask") {
		wg.Go(func() {
			if got := resultsOf(t, s, 0, 0, name)[0]; got != failure("Tool "+name+" timed out after 0.1 s.") {
				t.Errorf("%s: got %+v", name, got)
			}
		})
	}
	wg.Wait()
}

// The calls of quick wait for longer than the timeout behind those that time out.
func TestQueuedTimeDoesNotCount(t *testing.T) {
	testtier.Long(t)
	s := openTools(t, Options{ToolTimeout: time.Second}, `
def slow(): time.sleep(600)
async def aslow(): time.sleep(600)
def quick(): return 1
async def aquick():
    for _ in range(5): await asyncio.sleep(0)
    return 1
`)
	got := resultsOf(t, s, 0, 0, "aquick", "slow", "aslow", "quick")
	if ok := (Result{Content: "1"}); got[0] != ok || !got[1].Failed || !got[2].Failed || got[3] != ok {
		t.Errorf("got %+v", got)
	}
}

func TestFatalToolFailuresNameTheTool(t *testing.T) {
	defer func(grace time.Duration) { pyworker.InterruptGrace = grace }(pyworker.InterruptGrace)
	pyworker.InterruptGrace = 500 * time.Millisecond
	for _, c := range [][2]string{
		{"crash", "python3 exited with code 7 in the tool crash"},
		{"stubborn", "the tool stubborn could not be interrupted after 100ms"},
		{"astubborn", "the tool astubborn could not be interrupted"},
	} {
		t.Run(c[0], func(t *testing.T) {
			var options Options
			if c[0] != "crash" {
				testtier.Long(t)
				options.ToolTimeout = 100 * time.Millisecond
			}
			s := openTools(t, options, `
def fine(): return 1
def crash(): os._exit(7)
def stubborn():
    while True:
        try: time.sleep(600)
        except BaseException: pass
async def astubborn():
    while True:
        try: await asyncio.sleep(600)
        except BaseException: pass
`)
			for _, calls := range [][]string{{"fine", c[0]}, {"fine"}} {
				_, err := s.Call(t.Context(), 0, toolCalls(calls...), 0, 200)
				wantError(t, err, c[1])
			}
		})
	}
}

func TestRunningToolReportsProgressAndStopsOnCancel(t *testing.T) {
	testtier.Long(t)
	s := openTools(t, Options{}, "def slow(): time.sleep(600)")
	ctx, cancel := context.WithCancel(t.Context())
	if _, err := s.Call(progress.With(ctx, cancel), 0, toolCalls("slow"), 0, 200); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

const environments = `
import asyncio, functools, random
def shared() -> str:
    "A standalone tool."
class Counter:
    made = 0
    def __init__(self):
        Counter.made += 1
        self.serial, self.unused = Counter.made, random.random()
    def reset(self, start, **row):
        self.value, self.row = start, row
        return None if start == 0 else f"{random.getrandbits(30)}"
    @property
    def broken(self): raise AssertionError
    def _private(self): pass
    def show(self):
        "Shows the state."
        return self.serial, self.row
    async def add(self, n: int) -> int:
        """Adds.

        Args:
            n: The amount.
        """
        self.value, self.loop = self.value + n, asyncio.get_running_loop()
        return self.value
    async def get_reward(self):
        assert getattr(self, "loop", None) in (None, asyncio.get_running_loop())
        return 8 / self.value if self.value != 5 else None
class Plain:
    def reset(self, kind=None, **row):
        assert "environment" not in row
        if kind == "chat": return [{"role": "user", "content": "hi"}]
        return {"image": [{"type": "image", "image": 1}], "number": 3, None: [{"type": "text", "text": "hi"}]}[kind]
class NoReset: pass
class Undocumented(Plain):
    def act(self): pass
class Clash(Plain):
    def shared(self): "Doc."
BOTH = {"counter": Counter, "plain": lambda: Plain()}
NUMBER, ONE, PARTIAL = 3, Plain(), functools.partial(shared)
def single(): return ONE
def stream():
    "Doc."
    yield "text"
def untyped(x): "Doc."
def undescribed(x: int): "Doc."
def forward(x: "Missing"): "Doc."
def custom(x: Plain): "Doc.\nArgs:\n x: A value."
def turns(completions, environments, **_):
    return [100 * len(c) + e.serial for c, e in zip(completions, environments)]
`

func TestEnvironmentEpisodes(t *testing.T) {
	enterProject(t, map[string]string{"e.py": environments})
	s := open(t, Options{Tools: []string{"e.py:shared"}, Environment: "e.py:Counter", Output: io.Discard}, "e.py:turns")
	schemas, err := s.Schemas("{}")
	check(t, err)
	const want = `[{"type": "function", "function": {"name": "shared", "description": "A standalone tool.", "parameters": {"type": "object", "properties": {}}, "return": {"type": "string"}}}, ` +
		`{"type": "function", "function": {"name": "add", "description": "Adds.", "parameters": {"type": "object", "properties": {"n": {"type": "integer", "description": "The amount."}}, "required": ["n"]}, "return": {"type": "integer"}}}, ` +
		`{"type": "function", "function": {"name": "show", "description": "Shows the state.", "parameters": {"type": "object", "properties": {}}}}]`
	if schemas != want || fmt.Sprint(s.Names()) != "[turns Counter]" {
		t.Errorf("got the schemas %s and the rewards %v", schemas, s.Names())
	}
	s.Describe(Run{Columns: []string{"start", "rare"}})
	starts := []Start{
		{Row: `{"start": 1}`, Prompt: `[{"role": "user", "content": ""}]`, Seed: 1},
		{Row: `{"start": 2}`, Prompt: `"Go"`, Seed: 1},
		{Row: `{"start": 5}`, Seed: 2},
		{Row: `{"start": 0}`},
	}
	for range 2 { // the second rollout reuses the instances
		seen, err := s.Reset(t.Context(), starts)
		check(t, err)
		if seen[0] == "" || seen[0] != seen[1] || seen[0] == seen[2] || seen[3] != "" {
			t.Errorf("got the observations %q", seen)
		}
		got := fmt.Sprint(resultsOf(t, s, 0, 0, "show", `add{"n": 3}`, "get_reward"), resultsOf(t, s, 1, 0, "show"))
		if got != `[{(1, {'rare': None}) false false false} {4 false false false} {{'error': 'Tool get_reward not found.'} true false false}] `+
			`[{(2, {'rare': None, 'prompt': 'Go'}) false false false}]` {
			t.Errorf("got the results %s", got)
		}
		batch := []Completion{{Prompt: "[]", Episode: 2}, {Prompt: "[]", Messages: `[{"role": "assistant"}, {"role": "tool", "content": "4"}, {"role": "assistant"}]`}, {Prompt: "[]", Episode: 1}}
		if got := scoresOf(t, s, 0, batch); got != "[[103 301 102] [NaN 2 4]]" {
			t.Errorf("got the rewards %s", got)
		}
	}
	c := Completion{Where: "q.jsonl:4", Prompt: "[]", Messages: `[{"role": "assistant"}]`, Episode: 3}
	wantError(t, s.Try(t.Context(), Completion{Prompt: "[]"}, c), `reward e.py:Counter failed on q.jsonl:4 .*ZeroDivisionError.*e.py, line`)
	if got := s.DescribeInput(0, c) + s.DescribeInput(1, c); !strings.Contains(got, `completions[i] = [{"role":"assistant"}]`) ||
		!strings.Contains(got, "get_reward") {
		t.Errorf("got the descriptions %s", got)
	}
	_, err = s.Reset(t.Context(), []Start{starts[0], {Where: "q.jsonl:2", Row: `{"start": 1, "self": 1}`}})
	wantError(t, err, "reset of e.py:Counter failed on q.jsonl:2: TypeError")
}

func TestEnvironmentDictionary(t *testing.T) {
	testtier.Long(t)
	enterProject(t, map[string]string{"e.py": environments})
	s := open(t, Options{Environment: "e.py:BOTH"})
	plain, counter := `{"environment": "plain"}`, `{"environment": "counter", "start": 2}`
	if got, err := s.Schemas(plain); got != "[]" || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
	_, err := s.Schemas(`{}`)
	wantError(t, err, `"environment" must be one of counter, plain, but it is missing`)
	seen, err := s.Reset(t.Context(), []Start{{Row: plain}, {Row: counter}})
	check(t, err)
	got := fmt.Sprint(seen[0], s.Names(), resultsOf(t, s, 0, 0, "show")[0].Failed, scoresOf(t, s, 0, []Completion{{}, {Episode: 1}}))
	if got != "hi[BOTH] true[[NaN 4]]" {
		t.Errorf("got %s", got)
	}
	for row, want := range map[string]string{
		`{"environment": "shop"}`:                    `q.jsonl:1: .* but it is "shop"`,
		`{"environment": "counter"}`:                 "q.jsonl:1: its parameter 'start' is not a column",
		`{"environment": "plain", "kind": "image"}`:  "q.jsonl:1: it returned an image",
		`{"environment": "plain", "kind": "chat"}`:   "q.jsonl:1: it returned .*role.*; expected text or None",
		`{"environment": "plain", "kind": "number"}`: "q.jsonl:1: it returned 3; expected text or None",
	} {
		_, err := s.Reset(t.Context(), []Start{{Where: "q.jsonl:1", Row: row}})
		wantError(t, err, want)
	}
}

func TestEpisodesCannotShareInstance(t *testing.T) {
	enterProject(t, map[string]string{"e.py": environments})
	s := open(t, Options{Environment: "e.py:single", Output: io.Discard})
	_, err := s.Reset(t.Context(), []Start{{Row: "{}"}, {Row: "{}"}})
	wantError(t, err, "two episodes got the same instance")
}

func TestInvalidToolsAndEnvironments(t *testing.T) {
	testtier.Long(t)
	enterProject(t, map[string]string{"e.py": environments})
	s := open(t, Options{Tools: []string{"e.py:shared"}, Output: io.Discard})
	for entry, want := range map[string]string{
		"answer":           "expected a local Python file",
		"e.py:absent":      "does not define absent",
		"e.py:shared":      "another tool is also named shared",
		"e.py:Plain":       "name a function, or use environment_factory",
		"e.py:PARTIAL":     "name a function",
		"e.py:stream":      "the tool stream is a generator",
		"e.py:untyped":     "its argument x has no type hint",
		"e.py:forward":     "name 'Missing' is not defined; import that name outside TYPE_CHECKING",
		"e.py:undescribed": "its docstring does not describe x",
		"e.py:custom":      "its argument x: JSON has no type for <class 'e.Plain'>",
	} {
		s.options.Tools = []string{entry}
		wantError(t, s.loadTools(t.Context()), "^train.grpo.tools: .*"+want)
	}
	for entry, want := range map[string]string{
		"e.py":              "expected a local Python file",
		"e.py:NUMBER":       "NUMBER is 3; name a class",
		"e.py:NoReset":      "NoReset has no method reset",
		"e.py:Undocumented": "the tool act cannot be described to the model: it has no docstring",
		"e.py:Clash":        "its method shared has the name of a tool",
	} {
		s.options.Tools, s.options.Environment = nil, entry
		wantError(t, s.loadTools(t.Context()), "^train.grpo.environment_factory: .*"+want)
	}
	if got := open(t, Options{Environment: "e.py:Plain"}).Names(); len(got) != 0 {
		t.Errorf("an environment without get_reward has the rewards %v", got)
	}
	if got := EnvironmentName([]string{"json", "r.py:Shop"}, "e.py:Shop"); got != "Shop_2" {
		t.Errorf("got the name %s", got)
	}
}

func TestToolSchemaMatchesTRL(t *testing.T) {
	if os.Getenv("GOFSDP_TRL") == "" {
		t.Skip("run with make test-trl")
	}
	t.Setenv("PATH", filepath.Dir(os.Getenv("GOFSDP_PYTHON"))+":"+os.Getenv("PATH"))
	t.Chdir("testdata")
	reference := exec.Command(os.Getenv("GOFSDP_PYTHON"), "schemas.py")
	reference.Stderr = os.Stderr
	want, err := reference.Output()
	check(t, err)
	got, err := open(t, Options{Environment: "schemas.py:Tools"}).Schemas("{}")
	check(t, err)
	if got+"\n" != string(want) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestRewardsGetListResultsAsLists(t *testing.T) {
	testtier.Long(t)
	s := openTools(t, Options{Specs: []string{"t.py:count_rows"}}, `
def query(): return [(1, "a"), (2, "b")]
def count_rows(completions, **_): return [len(c[0]["content"]) if isinstance(c[0]["content"], list) else -1 for c in completions]
`)
	text := resultsOf(t, s, 0, 0, "query")[0].Content
	message := func(content string) Completion {
		return Completion{Prompt: "[]", Messages: fmt.Sprintf(`[{"role": "tool", "content": %q}]`, content)}
	}
	values, err := s.Score(t.Context(), 0, []Completion{message(text), message("other")})
	if err != nil || text != "[(1, 'a'), (2, 'b')]" || !slices.Equal(values[0], []float64{2, -1}) {
		t.Errorf("the result is %q, and the rewards are %v, %v", text, values, err)
	}
}
