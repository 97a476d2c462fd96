package reward

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// sandboxes notes in events.txt what happens to each instance. A row's columns choose its faults.
const sandboxes = `
import asyncio, atexit, itertools, os, random, time
def note(*words):
    with open("events.txt", "a") as f: print(*words, file=f)
class Sandbox:
    serials, resets, kept = itertools.count(), {}, []
    def __init__(self):
        self.serial, self.drawn = next(self.serials), random.getrandbits(32)
    def reset(self, fails=0, fault="", **row):
        self.fault, self.done, self.calls = fault, False, 0
        self.resets[fails] = self.resets.get(fails, 0) + 1
        if self.resets[fails] <= fails: raise ConnectionError("no sandbox")
        if fault == "kept": self.kept.append(self)
        if fault == "cycle": self.cycle = self
        return f"{self.serial}"
    def hang(self):
        "Hangs."
        note("hanging")
        time.sleep(600)
    async def wait(self):
        "Hangs."
        await asyncio.sleep(600)
    def shell(self):
        "Hangs."
        os.system("echo hanging >> events.txt; sleep 600")
    def finish(self):
        "Ends the episode."
        self.done, self.calls = True, self.calls + 1
    def name(self):
        "Returns what the constructor drew."
        return self.drawn
    def get_reward(self):
        note("score", self.serial)
        if self.fault == "dies": raise ConnectionError("no server")
        if self.fault == "slow reward": time.sleep(600)
        return self.serial + self.calls / 10
    def __del__(self):
        if getattr(self, "fault", "") == "slow release": time.sleep(600)
        if getattr(self, "fault", "") == "long release": assert os.system("echo hanging >> events.txt; sleep 0.5") == 0
        note("close", self.serial)
class Method(Sandbox):
    def over(self): "Tells whether the episode has ended."
class Together:
    begun = 0
    async def reset(self, together, **row):
        first = random.random()
        Together.begun += 1
        while Together.begun < together: await asyncio.sleep(0)
        await asyncio.sleep(0)
        return f"{first} {random.random()}"
class Alone:
    def reset(self, **row): return f"{random.random()} {random.random()}"
def serials(environments, **_): return [e.serial for e in environments]
def stuck(**_):
    note("hanging")
    time.sleep(600)
atexit.register(note, "exit")
`

// sandboxSet is an open environment with its warnings.
type sandboxSet struct {
	*Set
	t        *testing.T
	warnings strings.Builder
}

func openSandboxes(t *testing.T, o Options, name string) *sandboxSet {
	enterProject(t, map[string]string{"e.py": sandboxes, "events.txt": ""})
	s := &sandboxSet{t: t}
	o.Environment, o.Output = "e.py:"+name, io.Discard
	o.Log = func(format string, args ...any) { fmt.Fprintf(&s.warnings, format+"\n", args...) }
	s.Set = open(t, o, o.Specs...)
	return s
}

func startsOf(rows ...string) (starts []Start) {
	for i, row := range rows {
		starts = append(starts, Start{Where: fmt.Sprint("q.jsonl:", i+1), Row: row, Seed: uint64(i)})
	}
	return starts
}

// begin resets an episode for each row, and returns the observations.
func (s *sandboxSet) begin(rows ...string) string {
	s.t.Helper()
	observations, err := s.Reset(s.t.Context(), startsOf(rows...))
	check(s.t, err)
	return strings.Join(observations, ",")
}

func episodeBatch(n int) (batch []Completion) {
	for i := range n {
		batch = append(batch, Completion{Where: fmt.Sprint("q.jsonl:", i+1), Prompt: "[]", Episode: i})
	}
	return batch
}

func events(t *testing.T) string {
	text, err := os.ReadFile("events.txt")
	check(t, err)
	return strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", ",")
}

// callHanging makes a turn's calls with a short timeout, which healthy calls on a busy machine could miss.
func (s *sandboxSet) callHanging(episode int, calls ...string) []Result {
	s.options.ToolTimeout = 300 * time.Millisecond
	defer func() { s.options.ToolTimeout = DefaultToolTimeout }()
	return resultsOf(s.t, s.Set, episode, 0, calls...)
}

// The reply to an interrupted call may still arrive, and the instance's next call would take it for its own.
func TestInterruptedInstanceGetsNoFurtherCalls(t *testing.T) {
	testtier.Long(t)
	s := openSandboxes(t, Options{}, "Sandbox")
	s.begin(`{}`, `{}`, `{}`)
	refused := failure("The environment is unavailable, because a call timed out.")
	if got := s.callHanging(0, "hang", "finish")[1]; got != refused {
		t.Errorf("a later call of the same turn got %+v", got)
	}
	s.callHanging(1, "wait")
	if got := resultsOf(t, s.Set, 1, 0, "finish")[0]; got != refused {
		t.Errorf("a call of the next turn got %+v", got)
	}
	if got := resultsOf(t, s.Set, 2, 0, "finish")[0]; got == refused {
		t.Error("another episode's call was refused")
	}
	s.begin(`{}`)
	if got := resultsOf(t, s.Set, 0, 0, "finish")[0]; got == refused {
		t.Error("a call of the next rollout was refused")
	}
}

func TestInterruptedInstanceIsScoredReleasedAndReplaced(t *testing.T) {
	testtier.Long(t)
	s := openSandboxes(t, Options{}, "Sandbox")
	s.begin(`{"fault": "kept"}`, `{}`, `{"fault": "cycle"}`)
	s.callHanging(0, "hang")
	resultsOf(t, s.Set, 1, 0, "absent")
	s.callHanging(2, "wait")
	scores := scoresOf(t, s.Set, 0, episodeBatch(3))
	if next := s.begin(`{}`, `{}`, `{}`); scores != "[[0 1 2]]" || next != "1,3,4" {
		t.Errorf("got the rewards %s, and then the instances %s", scores, next)
	}
	s.Close()
	const want = "hanging,score 0,score 1,score 2,close 2,close 0,close 1,close 3,close 4,exit"
	if got := events(t); got != want || s.warnings.Len() > 0 {
		t.Errorf("got %s and the warnings %q, want %s", got, &s.warnings, want)
	}
}

func TestFailedResetIsRepeatedOnceOnNewInstance(t *testing.T) {
	testtier.Long(t)
	s := openSandboxes(t, Options{}, "Sandbox")
	s.begin(`{}`, `{}`)
	if got := s.begin(`{"fails": 1}`, `{}`); got != "2,1" || !strings.Contains(s.warnings.String(), "repeated 1 reset") {
		t.Errorf("got the instances %s and the warnings %q", got, &s.warnings)
	}
	_, err := s.Reset(t.Context(), startsOf(`{}`, `{"fails": 2}`, `{}`))
	wantError(t, err, "reset of e.py:Sandbox failed on q.jsonl:2: ConnectionError: no sandbox.*set train.grpo.max_failed_episodes")
	if got := events(t); got != "close 0,close 1,close 3" {
		t.Errorf("got %s", got)
	}
}

func TestFailedEpisodesHaveNoScore(t *testing.T) {
	s := openSandboxes(t, Options{EpisodesMayFail: true, Specs: []string{"json", "e.py:serials"}}, "Sandbox")
	s.begin(`{"fails": 2}`, `{"fault": "dies"}`, `{}`, `{"fault": "slow reward"}`)
	batch := episodeBatch(4)
	if got := scoresOf(t, s.Set, 0, batch[:3]); got != "[[NaN NaN 0] [NaN NaN 3] [NaN NaN 3]]" {
		t.Errorf("got %s", got)
	}
	// Only the hanging get_reward runs with a short timeout, which healthy calls on a busy machine could miss.
	s.options.Timeout = 500 * time.Millisecond
	s.specs = s.specs[len(s.specs)-1:]
	if got := scoresOf(t, s.Set, 0, batch[3:]); got != "[[NaN]]" {
		t.Errorf("after the timeout: got %s", got)
	}
	s.options.Timeout = DefaultTimeout
	for i, want := range []string{"reset of .* q.jsonl:1: ConnectionError", "q.jsonl:2 .*no server", "<nil>", "no result after 0.5 s.*reward_timeout"} {
		wantError(t, fmt.Errorf("%v", s.Failure(i)), want)
	}
	next := s.begin(`{}`, `{}`)
	if got := events(t); next != "3,5" || got != "close 0,close 1,score 2,score 3,score 4,close 4,close 2" || s.Failure(0) != nil {
		t.Errorf("got the instances %s after %s", next, got)
	}
}

func TestConstructorsHaveOwnSeeds(t *testing.T) {
	testtier.Long(t)
	var names []string
	for rank := range 2 {
		s := openSandboxes(t, Options{Rank: rank}, "Sandbox")
		_, err := s.Reset(t.Context(), make([]Start, 4))
		check(t, err)
		for episode := range 4 {
			names = append(names, resultsOf(t, s.Set, episode, 0, "name")[0].Content)
		}
	}
	if len(slices.Compact(slices.Sorted(slices.Values(names)))) != 8 {
		t.Errorf("the constructors drew %v", names)
	}
}

// No reset of Together can return before all have begun.
func TestAsyncResetsRunTogetherWithOwnGenerators(t *testing.T) {
	testtier.Long(t)
	rows := slices.Repeat([]string{`{"together": 5}`}, 5)
	if got, want := openSandboxes(t, Options{}, "Together").begin(rows...), openSandboxes(t, Options{}, "Alone").begin(rows...); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestDoneAttribute(t *testing.T) {
	testtier.Long(t)
	s := openSandboxes(t, Options{DoneAttribute: "done"}, "Sandbox")
	s.begin(`{}`)
	before, after := resultsOf(t, s.Set, 0, 0, "name"), resultsOf(t, s.Set, 0, 0, "finish", "finish")
	score := scoresOf(t, s.Set, 0, episodeBatch(1))
	if before[0].Done || !after[0].Done || score != "[[0.1]]" || s.SuggestedDoneAttribute() != "done" {
		t.Errorf("got %v, %v and the reward %s", before, after, score)
	}
	_, err := openSandboxes(t, Options{DoneAttribute: "dnoe", EpisodesMayFail: true}, "Sandbox").Reset(t.Context(), startsOf(`{}`))
	wantError(t, err, "Sandbox has no attribute dnoe after reset")
	_, err = Open(t.Context(), Options{Environment: "e.py:Method", DoneAttribute: "over"})
	wantError(t, err, "Method.over is a method, which is always true")
}

func TestReleaseWarnsOfAbandonedInstances(t *testing.T) {
	testtier.Long(t)
	defer func(limit time.Duration) { releaseLimit = limit }(releaseLimit)
	s := openSandboxes(t, Options{ToolTimeout: 300 * time.Millisecond}, "Sandbox")
	s.begin(`{"fault": "slow release"}`, `{}`)
	s.Close()
	if got := events(t); got != "close 1,exit" || !strings.Contains(s.warnings.String(), "abandoned 1 instance of e.py:Sandbox") {
		t.Errorf("got %s and the warnings %q", got, &s.warnings)
	}
	releaseLimit = 0
	s = openSandboxes(t, Options{ToolTimeout: 300 * time.Millisecond}, "Sandbox")
	s.begin(slices.Repeat([]string{`{"fault": "slow release"}`}, 3)...)
	s.Close()
	wantError(t, errors.New(s.warnings.String()), "abandoned 3 instances .* took more than 300ms")
}

func TestCanceledWorkStillReleasesInstances(t *testing.T) {
	testtier.Long(t)
	for _, work := range []string{"hang", "shell", "reward", "release"} {
		t.Run(work, func(t *testing.T) {
			if work == "shell" && runtime.GOOS != "linux" {
				t.Skip("only Linux marks the processes of os.system")
			}
			s := openSandboxes(t, Options{ToolTimeout: time.Hour, Timeout: time.Hour, Specs: []string{"e.py:stuck"}}, "Sandbox")
			s.begin(`{}`, `{}`)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			ctx = progress.With(ctx, func() {
				if events(t) != "" {
					cancel()
				}
			})
			var err error
			if work == "reward" {
				_, err = s.Score(ctx, 0, episodeBatch(2))
			} else if work == "release" { // the instance of a failed reset is being released
				_, err = s.Reset(ctx, startsOf(`{"fails": 1, "fault": "long release"}`))
			} else {
				_, err = s.Call(ctx, 0, toolCalls("wait", work, work), 0, 200)
			}
			s.Close()
			if got := events(t); !errors.Is(err, context.Canceled) || got != "hanging,close 0,close 1,exit" || s.warnings.Len() > 0 {
				t.Errorf("got %v, %s and the warnings %q", err, got, &s.warnings)
			}
		})
	}
}

// Each process holds the write end of a named pipe, whose reader therefore sees when all of a kind have ended.
const processStarters = `
import multiprocessing, select
from concurrent.futures import ThreadPoolExecutor
pipes = {}
def command_for(x):
    os.mkfifo(x)
    pipes[x] = os.open(x, os.O_RDONLY | os.O_NONBLOCK)
    return f"(echo; exec sleep 600) > {x}"
def start_server(x):
    subprocess.Popen(command_for(x), shell=True)
def state(x: str):
    data = b""
    try:
        while chunk := os.read(pipes[x], 9): data += chunk
    except BlockingIOError: return "alive"
    return "dead" if data else "never started"
start_server("imported")
wanted = threading.Event()
threading.Thread(target=lambda: wanted.wait() and start_server("background"), daemon=True).start()
def finished(): os.system(command_for("finished") + " &")
async def concurrent():
    await asyncio.to_thread(start_server, "concurrent")
def run():
    wanted.set()
    subprocess.run(command_for("run") + "; true", shell=True, capture_output=True)
def communicate():
    with subprocess.Popen(command_for("communicate"), shell=True, env={"PATH": os.environ["PATH"]}) as p: p.communicate()
def system(): os.system(command_for("system") + "; true")
def daemon():
    subprocess.run(command_for("daemon") + " &", shell=True, start_new_session=True)
    time.sleep(600)
def forked():
    p = multiprocessing.get_context("fork").Process(target=os.system, args=(command_for("forked"),))
    p.start()
    p.join()
def pool(): ThreadPoolExecutor().submit(subprocess.run, command_for("pool"), shell=True).result()
async def shell(): await (await asyncio.create_subprocess_shell(command_for("shell") + "; true")).wait()
async def thread(): await asyncio.to_thread(subprocess.run, command_for("thread"), shell=True)
async def executor(): await asyncio.get_running_loop().run_in_executor(None, subprocess.run, ["sh", "-c", command_for("executor")])
`

func TestTimeoutEndsOnlyTheProcessesOfItsCall(t *testing.T) {
	testtier.Long(t)
	if runtime.GOOS != "linux" {
		t.Skip("only Linux marks all processes")
	}
	s := openTools(t, Options{}, processStarters)
	resultsOf(t, s, 0, 0, "finished")
	// Both sets call the same Python process, but only the hanging calls get a short timeout.
	shortTimeout := &Set{options: s.options, schemas: s.schemas, python: s.python}
	shortTimeout.options.ToolTimeout = 500 * time.Millisecond
	hanging := strings.Fields("shell thread executor run communicate system daemon forked pool")
	var wg sync.WaitGroup
	for _, name := range hanging {
		wg.Go(func() {
			if got := resultsOf(t, shortTimeout, 0, 0, name)[0]; !got.Failed {
				t.Errorf("%s: got %+v", name, got)
			}
		})
	}
	wg.Go(func() {
		if got := resultsOf(t, s, 0, 0, "concurrent")[0]; got.Failed {
			t.Errorf("concurrent: got %+v", got)
		}
	})
	wg.Wait()
	for want, names := range map[string][]string{"dead": hanging, "alive": {"imported", "background", "finished", "concurrent"}} {
		for _, name := range names {
			if got := resultsOf(t, s, 0, 0, fmt.Sprintf(`state{"x": %q}`, name))[0].Content; got != want {
				t.Errorf("the process of %s is %s, want %s", name, got, want)
			}
		}
	}
}
