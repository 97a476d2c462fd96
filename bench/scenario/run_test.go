package scenario

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// TestMain lets the test binary act as a fake benchmarked program when its first argument is fakeSide.
func TestMain(m *testing.M) {
	if len(os.Args) > 2 && os.Args[1] == fakeSide {
		os.Exit(fake(os.Args[2], os.Args[3:]))
	}
	os.Exit(m.Run())
}

// fakeSide is the first argument of a fake benchmarked program; the second selects its behavior.
const fakeSide = "fake-side"

// fake runs a fake benchmarked program with the given behavior. Except in startup
// scenarios, args ends with --task and the task file.
func fake(behavior string, args []string) int {
	switch behavior {
	case "start":
		fmt.Fprintln(os.Stderr, "joining")
		fmt.Printf("first step of 1\nfirst step of 2\n")
		return 0
	case "sleep": // ignore SIGTERM and SIGINT, like a stuck worker
		signal.Ignore(syscall.SIGTERM, syscall.SIGINT)
		fmt.Println("asleep")
		time.Sleep(time.Hour)
	}
	var task Task
	text, err := os.ReadFile(args[len(args)-1])
	if err == nil {
		err = json.Unmarshal(text, &task)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	write := func(text string) int {
		if err := os.WriteFile(task.Out, []byte(text), 0o600); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return 0
	}
	switch behavior {
	case "takes": // report the step time args[0] and the loss args[1]
		seconds, _ := strconv.ParseFloat(args[0], 64)
		loss, _ := strconv.ParseFloat(args[1], 64)
		m := Sample{Format: TaskFormat, Versions: map[string]string{"fake": "1"}}
		for _, c := range task.Work.Cases {
			m.Cases = append(m.Cases, Case{
				Name: c.Name, Tokens: task.Work.tokensOf(c), Losses: []float64{5, loss}, Seconds: []float64{seconds}, Peak: []int64{7},
			})
		}
		text, _ := json.Marshal(m)
		return write(string(text))
	case "print error": // print 100 lines and args[0] to stderr, then fail
		for i := range 100 {
			fmt.Fprintf(os.Stderr, "line %d\n", i)
		}
		fmt.Fprintln(os.Stderr, args[0])
		return 3
	case "print paths": // print the output, working and home paths, then fail
		dir, _ := os.Getwd()
		home, _ := os.UserHomeDir()
		fmt.Fprintf(os.Stderr, "task %s, program %s/side.py, others %sish/side.py, home %s/.cache\n", task.Out, dir, dir, home)
		return 3
	case "print device": // print the task's device and the visible GPUs, then fail
		fmt.Fprintf(os.Stderr, "device %q, GPUs %q\n", task.Device, os.Getenv("CUDA_VISIBLE_DEVICES"))
		return 3
	case "kills itself":
		syscall.Kill(os.Getpid(), syscall.SIGKILL)
		time.Sleep(time.Hour)
	case "writes":
		return write(args[0])
	case "hangs": // start a worker in a new session, and write both PIDs to the file args[0]
		worker := exec.Command(os.Args[0], fakeSide, "sleep")
		worker.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		out, err := worker.StdoutPipe()
		if err == nil {
			err = worker.Start()
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		bufio.NewReader(out).ReadString('\n')
		if err := os.WriteFile(args[0], []byte(fmt.Sprint(os.Getpid(), " ", worker.Process.Pid, "\n")), 0o600); err != nil {
			return 1
		}
		if args[1] == "forever" {
			time.Sleep(time.Hour)
		}
		return write(args[2])
	}
	return 0 // the behavior "nothing" succeeds without writing a sample
}

// fakeDevice implements only bench.Limits. Its peak FLOP/s and bandwidth rise by 100 with
// each call to Runner.limits, and fall with each repeated measurement within a call.
type fakeDevice struct {
	device.Device
	read *float64 // number of f32 peak measurements so far
}

func (m fakeDevice) limit() float64 {
	times, more := math.Modf((*m.read - 1) / readings)
	return 100*(times+1) + 1 - 10*more
}

func (fakeDevice) Info() device.Info { return device.Info{Name: "fake", Threads: 2} }
func (fakeDevice) Close() error      { return nil }
func (m fakeDevice) PeakFLOPS(typ device.DType, d time.Duration) float64 {
	if d == reading && typ == device.F32 {
		*m.read++
	}
	return m.limit()
}
func (m fakeDevice) CopyBandwidth(time.Duration) float64  { return m.limit() }
func (m fakeDevice) TriadBandwidth(time.Duration) float64 { return m.limit() }

// runner returns a Runner for fake programs, and the buffer that receives its progress messages.
func runner(t *testing.T) (*Runner, *bytes.Buffer) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	progress, read := &bytes.Buffer{}, 0.0
	r := &Runner{
		Open:   func(int) (device.Device, error) { return fakeDevice{read: &read}, nil },
		Gofsdp: self, Python: self, Dir: t.TempDir(), Within: time.Minute, Command: []string{"test"}, Log: io.Discard,
		Say: func(format string, args ...any) { fmt.Fprintf(progress, format+"\n", args...) },
	}
	t.Cleanup(func() {
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	})
	return r, progress
}

// comparison returns a training scenario that compares the given fake programs.
func comparison(rounds int, sides ...Side) *Scenario {
	return &Scenario{
		Name: "fakes", Title: "Fakes", Rounds: rounds, Sides: sides, Agree: 0.01,
		Work: Work{
			Kind: Steps, Model: "tiny", Precision: "f32", Length: 8, Sequences: 1, Ranks: 2, Threads: 1, Warm: 1, Timed: 1,
			Cases: []StepCase{{Name: "plain", Strategy: "full_shard"}},
		},
	}
}

func side(name string, behavior ...string) Side {
	return Side{Name: name, Command: append([]string{"gofsdp", fakeSide}, behavior...)}
}

func TestRunnerRotatesProgramOrderAndPairsRatiosByRound(t *testing.T) {
	r, progress := runner(t)
	var log bytes.Buffer
	r.Log = &log
	s := comparison(3, side("a", "takes", "1", "4"), side("b", "takes", "2", "4"), side("c", "takes", "4", "4"))
	s.Ratios = []Ratio{{Of: "a", Against: "c", By: BySpeed, Firm: 3, Aim: 4}, {Of: "a", Against: "b", By: ByMemory}}
	s.Shares = []Share{{Of: "a"}}
	res, err := r.Run(t.Context(), s)
	if err != nil {
		t.Fatal(err)
	}
	if err := res.Err(); err != nil {
		t.Error(err)
	}
	var order []string
	for _, round := range res.Rounds {
		for _, run := range round.Runs {
			order = append(order, run.Side)
		}
	}
	if want := []string{"a", "b", "c", "b", "c", "a", "c", "a", "b"}; !slices.Equal(order, want) {
		t.Errorf("sides ran as %v, want %v", order, want)
	}
	// The fake device measures 101, 201, ... FLOP/s; each run records the mean of the values before and after it.
	for i, run := range slices.Concat(res.Rounds[0].Runs, res.Rounds[1].Runs) {
		if want := float64(151 + 100*i); run.Limits != (Limits{want, want, want}) {
			t.Errorf("run %d has limits %v, want %v each", i, run.Limits, want)
		}
	}
	f := res.Ratios[0]
	if !near(f.Pairs, []float64{4, 4, 4}) || f.Verdict != Aimed || res.Ratios[1].Spread.Median != 1 {
		t.Errorf("the ratios are %+v", res.Ratios)
	}
	// The step trains 16 tokens in one second, and the first run's peak is 151 FLOP/s.
	if want := 16 * res.FLOPsPerToken / 151; res.FLOPsPerToken == 0 || !near(res.Shares[0].Values[:1], []float64{want}) {
		t.Errorf("the first share is %v, want %v", res.Shares[0].Values, want)
	}
	if res.Parameters != 3_150_144 || res.Device.Name != "fake" || res.Rounds[0].Runs[0].Sample.Versions["fake"] != "1" {
		t.Errorf("the result describes %d parameters on %q by %v", res.Parameters, res.Device.Name, res.Rounds[0].Runs[0].Sample.Versions)
	}
	if want := "fakes: round 2 of 3: b: 2 s per step\n"; !strings.Contains(progress.String(), want) {
		t.Errorf("progress output:\n%s\nwant %s", progress, want)
	}
	if n := strings.Count(log.String(), "=== fakes: "); n != 9 {
		t.Errorf("the log has %d runs, want 9:\n%s", n, &log)
	}
	path := filepath.Join(t.TempDir(), "fakes.json")
	if err := res.WriteFile(path); err != nil {
		t.Fatal(err)
	}
	var read Result
	if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &read) != nil ||
		len(read.Rounds) != 3 || read.Ratios[0].Spread != f.Spread {
		t.Errorf("the file holds %+v: %v", read, err)
	}
}

func TestFailedProgramIsRecordedWithReason(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for what, c := range map[string]struct {
		behavior []string
		reason   string
		text     string
		tries    int // how many of the two rounds run the program
	}{
		"PyTorch out of memory":      {[]string{"print error", "RuntimeError: [enforce fail] DefaultCPUAllocator: can't allocate memory: you tried"}, OutOfMemory, "line 99\nRuntimeError", 1},
		"Python out of memory":       {[]string{"print error", "MemoryError"}, OutOfMemory, "MemoryError", 1},
		"Go out of memory":           {[]string{"print error", "fatal error: runtime: out of memory"}, OutOfMemory, "out of memory", 1},
		"Python exception":           {[]string{"print error", "ValueError: no"}, Failed, "line 99\nValueError: no", 2},
		"local paths are redacted":   {[]string{"print paths"}, Failed, "task TASK/sample.json, program ./side.py, others ", 2},
		"killed without output":      {[]string{"kills itself"}, Failed, "signal: killed", 2},
		"no output file":             {[]string{"nothing"}, Failed, "it exited successfully but wrote no sample", 2},
		"output is not JSON":         {[]string{"writes", "not JSON"}, Failed, "its sample cannot be read: invalid character", 2},
		"NaN in JSON output":         {[]string{"writes", `{"format": 1, "cases": [{"name": "plain", "losses": [NaN]}]}`}, Failed, "its sample cannot be read: ", 2},
		"unknown JSON field":         {[]string{"writes", `{"format": 1, "speed": 3}`}, Failed, `its sample cannot be read: json: unknown field "speed"`, 2},
		"output has an unknown case": {[]string{"writes", `{"format": 1, "cases": [{"name": "x", "seconds": [1]}]}`}, Failed, `its sample does not match the task: there is no case "x"`, 2},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			r, progress := runner(t)
			var log bytes.Buffer
			r.Log = &log
			s := comparison(2, side("good", "takes", "1", "4"), side("bad", c.behavior...))
			s.Ratios = []Ratio{{Of: "good", Against: "bad", By: BySpeed, Firm: 1}}
			res, err := r.Run(t.Context(), s)
			if err != nil {
				t.Fatal(err)
			}
			for i := range res.Rounds {
				run := res.Rounds[i].of("bad")
				f := run.Failure
				if run.Sample != nil || f == nil || f.Reason != c.reason ||
					!strings.Contains(f.Text, c.text) || strings.Contains(f.Text, "line 50") {
					t.Errorf("round %d: %+v, want %s with the text %q", i+1, run.Failure, c.reason, c.text)
				}
				if res.Rounds[i].of("good").Sample == nil {
					t.Errorf("round %d: the other side failed too", i+1)
				}
			}
			if n := strings.Count(log.String(), "=== fakes: bad"); n != c.tries {
				t.Errorf("it was run %d times, want %d", n, c.tries)
			}
			if f := res.Ratios[0]; f.Failure != "bad: "+c.reason || f.Verdict != NoTarget {
				t.Errorf("the ratio is %+v", f)
			}
			if err := res.Err(); (err == nil) != (c.reason == OutOfMemory) {
				t.Errorf("the error at the end is %v", err)
			}
			if want := "round 1 of 2: bad: " + c.reason; !strings.Contains(progress.String(), want) {
				t.Errorf("progress output:\n%s\nwant %s", progress, want)
			}
		})
	}
}

func TestLossMismatchIsReportedByResultErr(t *testing.T) {
	r, _ := runner(t)
	res, err := r.Run(t.Context(), comparison(1, side("a", "takes", "1", "4"), side("b", "takes", "1", "4.1")))
	if err != nil {
		t.Fatal(err)
	}
	const want = "the losses of a and b disagree at step 2 of plain: 4 and 4.1 differ by 0.024"
	if err := res.Err(); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("the error is %v, want %s", err, want)
	}
}

func TestStartupTimeEndsAtFirstMatchingOutputLine(t *testing.T) {
	r, _ := runner(t)
	s := &Scenario{
		Name: "start", Rounds: 1, Work: Work{Kind: Startup, Ranks: 2},
		Sides: []Side{
			{Name: "out", Command: []string{"gofsdp", fakeSide, "start", "{scratch}/x"}, Marker: "^first step of 2$"},
			{Name: "err", Command: []string{"gofsdp", fakeSide, "start"}, Marker: "joining"},
			{Name: "never", Command: []string{"gofsdp", fakeSide, "start"}, Marker: "^step"},
		},
		Ratios: []Ratio{{Of: "out", Against: "err", By: BySpeed}},
	}
	var log bytes.Buffer
	r.Log = &log
	res, err := r.Run(t.Context(), s)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"out", "err"} {
		run := res.Rounds[0].of(name)
		if run.Sample == nil || len(run.Sample.Cases) != 1 || run.Sample.Cases[0].Name != "first step" {
			t.Fatalf("%s: %+v, %+v", name, run.Sample, run.Failure)
		}
		if s := run.Sample.Cases[0].Seconds; len(s) != 1 || s[0] <= 0 || s[0] > run.Seconds {
			t.Errorf("%s: the start-up took %v of %v s", name, s, run.Seconds)
		}
	}
	f := res.Rounds[0].of("never").Failure
	if f == nil || f.Reason != Failed || !strings.Contains(f.Text, `it wrote no line that "^step" matches`) {
		t.Errorf("startup without a marker line: %+v", f)
	}
	if len(res.Ratios[0].Pairs) != 1 {
		t.Errorf("the ratio is %+v", res.Ratios[0])
	}
	if strings.Contains(log.String(), "{scratch}") || !strings.Contains(log.String(), "first step of 1\n") {
		t.Errorf("the log is\n%s", &log)
	}
}

// waitForExit waits for the processes to exit, and fails the test if one is still running after a minute.
func waitForExit(t *testing.T, pids string) {
	t.Helper()
	for pid := range strings.FieldsSeq(pids) {
		for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
			text, err := os.ReadFile("/proc/" + pid + "/stat")
			if _, state, _ := strings.Cut(string(text), ") "); err != nil || strings.HasPrefix(state, "Z") {
				break // a zombie has exited; its parent must reap it
			}
			if time.Since(began) > time.Minute {
				t.Errorf("process %s is still there: %s", pid, text)
				break
			}
		}
	}
}

func TestTimedOutProgramIsRecordedAndNotRerun(t *testing.T) {
	t.Parallel()
	r, progress := runner(t)
	r.Within = 200 * time.Millisecond
	res, err := r.Run(t.Context(), comparison(2, side("slow", "sleep")))
	if err != nil {
		t.Fatal(err)
	}
	for i, round := range res.Rounds {
		if f := round.Runs[0].Failure; f == nil || f.Reason != TimedOut {
			t.Errorf("round %d: %+v", i+1, f)
		}
	}
	if res.Rounds[1].Runs[0].Seconds != 0 {
		t.Error("the program that timed out was run again")
	}
	if err := res.Err(); err == nil || !strings.Contains(err.Error(), "slow timed out in round 1") || strings.Count(err.Error(), "slow") != 1 {
		t.Errorf("the error is %v; progress output: %s", err, progress)
	}
}

func TestLeftoverChildProcessesAreKilledAfterRun(t *testing.T) {
	if _, err := os.Stat("/proc/self/environ"); err != nil {
		t.Skip("needs Linux's /proc to find processes")
	}
	t.Parallel()
	r, _ := runner(t)
	pids := filepath.Join(t.TempDir(), "pids")
	res, err := r.Run(t.Context(), comparison(1, side("a", "hangs", pids, "once", "{}")))
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(pids)
	if err != nil {
		t.Fatalf("%v: %+v", err, res.Rounds[0].Runs[0].Failure)
	}
	waitForExit(t, string(text))
}

func TestCanceledRunLeavesNoProcessesOrTempFiles(t *testing.T) {
	if _, err := os.Stat("/proc/self/environ"); err != nil {
		t.Skip("needs Linux's /proc to find processes")
	}
	t.Parallel()
	r, _ := runner(t)
	pids := filepath.Join(t.TempDir(), "pids")
	ctx, cancel := context.WithCancel(t.Context())
	var wait sync.WaitGroup
	wait.Go(func() {
		waitForFile(pids)
		cancel()
	})
	res, err := r.Run(ctx, comparison(2, side("a", "hangs", pids, "forever")))
	wait.Wait()
	if res != nil || !errors.Is(err, context.Canceled) {
		t.Errorf("Run returned %v, %v; want nil, context.Canceled", res, err)
	}
	text, err := os.ReadFile(pids)
	if err != nil {
		t.Fatal(err)
	}
	waitForExit(t, string(text))
	dir := r.inputs.dir
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("%s is still there: %v", dir, err)
	}
}

// waitForFile waits up to a minute for the file to hold a complete line.
func waitForFile(path string) {
	for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(10 * time.Millisecond) {
		if text, err := os.ReadFile(path); err == nil && bytes.HasSuffix(text, []byte("\n")) {
			return
		}
	}
}

func TestCheckReportsMissingInterpreterAndScript(t *testing.T) {
	r, _ := runner(t)
	r.Python = filepath.Join(r.Dir, ".venv/peers/bin/python")
	err := r.Check(&Scenario{Name: "x", Sides: []Side{
		{Name: "ours", Command: []string{"gofsdp", "bench", "side"}},
		{Name: "theirs", Command: []string{"python", "bench/peers/none.py"}},
	}})
	if err == nil {
		t.Fatal("accepted")
	}
	for _, want := range []string{
		"x: side theirs needs " + r.Python + ", which is missing; install it with: make bench-peers",
		"x: side theirs runs bench/peers/none.py, which is not in " + r.Dir,
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("no %q in\n%v", want, err)
		}
	}
	if strings.Contains(err.Error(), "ours") {
		t.Errorf("the error names a program that exists: %v", err)
	}
}

func TestRunFailsIfCommandCannotStart(t *testing.T) {
	r, _ := runner(t)
	r.Gofsdp = filepath.Join(r.Dir, "none")
	if _, err := r.Run(t.Context(), comparison(1, side("a", "nothing"))); err == nil || !strings.Contains(err.Error(), "fakes: a: starting ") {
		t.Errorf("the error is %v", err)
	}
}
