package reward

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// fixedClient is an episode that has had that many replies, and awaits none.
type fixedClient struct {
	replies int
	refusal error
}

func (fixedClient) Activity() Activity       { return Activity{} }
func (fixedClient) End()                     {}
func (c fixedClient) Answered() (int, error) { return c.replies, c.refusal }

func openEpisode(t *testing.T, o Options, source string) *Set {
	enterProject(t, map[string]string{"a.py": source})
	o.Episode, o.Output = "a.py:play", io.Discard
	return open(t, o)
}

// play runs n episodes, whose requests get an empty response.
func play(t *testing.T, s *Set, n int, c fixedClient) error {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		io.WriteString(w, "{}")
	}))
	defer server.Close()
	players := make([]Player, n)
	for i := range players {
		players[i] = Player{Where: "q.jsonl:1", Prompt: "[]", Seed: 3, URL: server.URL, Key: fmt.Sprint("KEY", i), Client: c}
	}
	return s.Play(t.Context(), players)
}

func TestEpisodeWithoutAReplyFails(t *testing.T) {
	s := openEpisode(t, Options{}, "results = [None, 1, 1, 1]\nasync def play(row, model): return results.pop()")
	wantError(t, play(t, s, 1, fixedClient{}), "without calling the model.*own client.*cache=False")
	wantError(t, play(t, s, 1, fixedClient{refusal: errors.New("n: only 1")}), "no reply from the model; its last request was refused: n: only 1; to leave")
	check(t, play(t, s, 1, fixedClient{replies: 1}))
	check(t, play(t, s, 1, fixedClient{})) // it returns None
}

func TestEpisodesMustNotShareAKey(t *testing.T) {
	testtier.Long(t)
	const head = "import asyncio, threading, urllib.request\nqueue = None\n"
	for source, isShared := range map[string]bool{
		`async def play(row, model):
    global shared
    shared = model
    await model.chat([])
    await shared.chat([])`: true,
		`meeting = threading.Barrier(3)
def play(row, model):
    global key
    key = model.api_key
    meeting.wait()
    urllib.request.urlopen(urllib.request.Request(model.base_url, b"{}", {"Authorization": "Bearer " + key}))`: true,
		`async def send_for_all():
    while True:
        model, done = await queue.get()
        done.set_result(await model.chat([]))
async def play(row, model):
    global queue, sender
    if not queue:
        queue = asyncio.Queue()
        sender = asyncio.ensure_future(send_for_all())
    done = asyncio.get_running_loop().create_future()
    queue.put_nowait((model, done))
    await done`: false,
	} {
		err := play(t, openEpisode(t, Options{}, head+source), 3, fixedClient{replies: 1})
		if isShared != (err != nil) || isShared && !strings.Contains(err.Error(), "another episode's model.api_key") {
			t.Errorf("%s\ngives %v", source, err)
		}
	}
}

func TestWarningsOfThreads(t *testing.T) {
	testtier.Long(t)
	const body = ` play(row, model):
    random.seed(model.seed)
    with contextlib.suppress(ValueError):
        signal.signal(signal.SIGALRM, print)`
	for function, want := range map[string]string{
		"def" + body:       "[generator signal]",
		"async def" + body: "[]",
		"async def play(row, model): await asyncio.to_thread(random.seed, 1)": "[generator]",
		"def play(row, model): return random.Random(model.seed).random()":     "[]",
	} {
		s := openEpisode(t, Options{}, "import asyncio, contextlib, random, signal\n"+function)
		check(t, play(t, s, 2, fixedClient{replies: 1}))
		if got := fmt.Sprint(slices.Sorted(maps.Keys(s.PlayWarnings()))); got != want {
			t.Errorf("%s\nhas the warnings %s, want %s", function, got, want)
		}
	}
}

// The threads compute for longer than the timeout, whatever the load. With many more, the worker would wait long for the GIL.
func TestThreadsAreNotChargedForEachOther(t *testing.T) {
	testtier.Long(t)
	s := openEpisode(t, Options{ToolTimeout: 3 * time.Second}, `
import threading, time
meeting = threading.Barrier(5)
def play(row, model):
    meeting.wait()
    end = time.monotonic() + 3.5
    while time.monotonic() < end:
        pass`)
	check(t, play(t, s, 5, fixedClient{replies: 1}))
}

func TestProcessesThatOutliveTheirEpisodesAreCountedAndKept(t *testing.T) {
	testtier.Long(t)
	s := openEpisode(t, Options{}, `
import subprocess
started = [subprocess.Popen(["sleep", "600"])]
def play(row, model):
    subprocess.run(["true"])
    started.append(subprocess.Popen(["sleep", "600"]))
    assert all(process.poll() is None for process in started)`)
	for _, want := range []string{"left 2 processes", "left 4 processes", "^map\\[\\]$", "left 8 processes"} {
		check(t, play(t, s, 2, fixedClient{replies: 1}))
		wantError(t, fmt.Errorf("%v", s.PlayWarnings()), want)
	}
}

func TestReplyFromDSPysCacheStopsTheRun(t *testing.T) {
	s := openEpisode(t, Options{EpisodesMayFail: true}, `
import sys, types
class Cache:
    def get(self, request, ignored=None): return "reply"
sys.modules["dspy.clients.cache"] = types.SimpleNamespace(Cache=Cache)
names = ["openai/tuned", "openai/judge"]
async def play(row, model): return len(Cache().get({"model": names.pop()}))`)
	check(t, play(t, s, 1, fixedClient{replies: 1}))
	wantError(t, play(t, s, 1, fixedClient{replies: 1}), "pass cache=False")
}
