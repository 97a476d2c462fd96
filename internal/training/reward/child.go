package reward

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/training/score"
)

var (
	//go:embed supervisor.py
	supervisorSource string
	//go:embed worker.py
	workerSource string
)

// bootstrap removes the working directory from the import path, as PYTHONSAFEPATH does
// from Python 3.11 on, and runs the script in the environment variable that its argument names.
const bootstrap = `import os, sys; sys.path[:] = filter(None, sys.path); exec(compile(os.environ.pop(sys.argv.pop(1)), "<reward>", "exec"))`

const (
	exitGrace    = 2 * time.Second  // for the worker to flush its files or print its stack
	cleanupGrace = 10 * time.Second // for the supervisor to kill all descendants
)

// request is a message to the worker, which may answer requests in any order.
type request struct {
	ID int    `json:"id"`
	Op string `json:"op"` // inspect, load_reward, score, load_advantages, advantages, or a method of Toolbox in tools.py

	Function string `json:"function"` // FILE.py:FUNCTION
	Module   string `json:"module"`
	// Ambiguous says that another entry's file has the same module name.
	Ambiguous bool `json:"ambiguous"`
	// Path and LastPath are the directories to import from before and after the installed packages.
	Path     []string `json:"path"`
	LastPath []string `json:"last_path"`

	Seed  uint64       `json:"seed"`
	Rank  int          `json:"rank"`
	Step  int          `json:"step"`
	Run   Run          `json:"run"`
	Batch []Completion `json:"batch"`
	Quiet bool         `json:"quiet"` // print no traceback
	Trial bool         `json:"trial"` // the call precedes training
	// RenderedPrompts has one for each completion if the function has the parameter prompt_str.
	RenderedPrompts []string `json:"rendered_prompts"`
	// Replies and GroundTruths have the results of convention.inputs for each completion.
	Replies      []string `json:"replies"`
	GroundTruths []string `json:"ground_truths"`

	Group          *groupArguments `json:"group"`           // for advantages
	SequenceRatios bool            `json:"sequence_ratios"` // likewise

	Modules             []module `json:"modules"`               // when loading a function
	MaxCompletionLength int      `json:"max_completion_length"` // likewise

	ToolModules []module         `json:"tool_modules"`       // when loading tools
	Instances   instanceOptions  `json:"instances,omitzero"` // when loading an environment
	Starts      []Start          `json:"starts"`
	Episode     int              `json:"episode"`
	Calls       []score.ToolCall `json:"calls"`
	MaxBytes    int              `json:"max_bytes"` // of each result
	Images      bool             `json:"images"`    // results may have some

	Play     playOptions      `json:"play,omitzero"` // when loading an episode function
	Players  []Player         `json:"players"`
	Activity map[int]Activity `json:"activity"` // by episode, if it has changed

	// Timeout is the seconds for each call of a tool or of an environment's method. If it is set, the worker
	// reports its steps, and survives a timeout.
	Timeout float64 `json:"timeout"`
}

// suspects names the code to blame for a failure of a request with a Timeout, if the worker was between steps.
func (r request) suspects() string {
	if r.Calls == nil {
		return r.Op
	}
	return toolNames(r.Calls)
}

type response struct {
	ID         int
	Values     []*float64
	Advantages [][]float32
	Logged     Logged
	Parameters []string     // of a function that was loaded
	Convention convention   // of a function that was loaded or called
	Oldest     *runningCall // not a response, but a report on a function that is called per completion
	Warning    string
	Error      *functionError
	Exit       string // from the supervisor: how the worker ended

	Environment environment

	Step                *step             // not a response, but a report on a tool
	Schemas             map[string]string // JSON lists, by the factory's key
	ByColumn, HasReward bool
	Unreleased          *int64 // not a response, but the new number of the environment's instances
	Episodes            []episodeOutcome
	Played              []playOutcome
	DoneAttribute       string
	Done                bool
	Results             []struct {
		Result
		Image bool
	}
}

// runningCall is the oldest unfinished call of a function that is called once per completion.
type runningCall struct {
	Index   int     // of the completion
	Seconds float64 // that it had run when it was reported

	began time.Time
}

// timeoutError reports a call that exceeded train.grpo.reward_timeout.
type timeoutError struct {
	timeout time.Duration
	call    *runningCall // nil if the request is one call
}

func (e *timeoutError) Error() string {
	return fmt.Sprintf("no result after %v, so python3 was killed; fix the function, or raise train.grpo.reward_timeout", e.timeout)
}

// functionError is an exception or a wrong result. The child remains usable.
type functionError struct {
	Message   string
	Signature string // equal for repetitions of a failure on other batches
	Index     *int   // of the completion, if it is known

	MissingModule string `json:"missing_module"` // of a ModuleNotFoundError
	Python        string // the interpreter's path
}

func (e *functionError) Error() string { return text.Safef("%s", e.Message) }

// child is a Python process that exchanges JSON lines on descriptors 3 and 4. Descriptor 5 is
// its lifeline: when that closes, even because this process was killed, it kills its process tree.
type child struct {
	cmd                 *exec.Cmd
	requests, lifeline  *os.File
	ended               chan struct{} // closed when the child has ended
	exit                string        // how it ended; valid after that
	stopOnce, stackOnce sync.Once
	tools               toolWatch
	oldest              atomic.Pointer[runningCall] // of the current request, or nil
	unreleased          atomic.Int64                // instances of the environment
	// hasToolbox is set once tools or an environment are loaded. The child then survives a canceled call, so that it can clean up.
	hasToolbox bool

	mu          sync.Mutex
	lastID      int
	pending     map[int]chan response
	toolFailure error // why the child was stopped during calls of tools
	abandoned   error // why its requests were canceled
}

func startChild(output io.Writer) (_ *child, err error) {
	var read, write [3]*os.File
	defer func() {
		unused := []*os.File{read[0], write[1], read[2]}
		if err != nil {
			unused = append(read[:], write[:]...)
		}
		for _, f := range unused {
			f.Close()
		}
	}()
	for i := range read {
		if read[i], write[i], err = os.Pipe(); err != nil {
			return nil, err
		}
	}
	cmd := exec.Command("python3", "-B", "-u", "-c", bootstrap, "REWARD_SUPERVISOR", "-B", "-u", "-c", bootstrap, "REWARD_WORKER")
	cmd.Env = append(childEnvironment(), "REWARD_SUPERVISOR="+supervisorSource, "REWARD_WORKER="+workerSource)
	cmd.Stdout = cmp.Or(output, io.Writer(os.Stderr))
	cmd.Stderr, cmd.WaitDelay = cmd.Stdout, exitGrace
	cmd.ExtraFiles = []*os.File{read[0], write[1], read[2]}
	// In its own session, the supervisor survives a kill of the rank's process group, and can clean up.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	c := &child{cmd: cmd, requests: write[0], lifeline: write[2], ended: make(chan struct{}), exit: "ended", pending: map[int]chan response{}}
	go c.readResponses(read[1])
	return c, nil
}

// childEnvironment hides the GPUs, whose memory the plan has claimed, and the launcher's
// credentials. It also undoes the implicit ways for the working directory to enter PYTHONPATH:
// an empty entry, and the one that Ray adds.
func childEnvironment() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return slices.Contains([]string{"GOFSDP_JOIN", "GOFSDP_TICKET", "GOFSDP_CONTROL", "GOFSDP_RANK_SOCKET"}, name)
	})
	path := slices.DeleteFunc(filepath.SplitList(os.Getenv("PYTHONPATH")), func(dir string) bool {
		return dir == "" || strings.HasSuffix(filepath.Dir(dir), "/runtime_resources/working_dir_files")
	})
	return append(env, "CUDA_VISIBLE_DEVICES=", "PYTHONSAFEPATH=1", "PYTHONPATH="+strings.Join(path, ":"),
		"PYTHONHASHSEED="+cmp.Or(os.Getenv("PYTHONHASHSEED"), "0"))
}

func (c *child) readResponses(pipe *os.File) {
	defer close(c.ended)
	defer pipe.Close()
	for decoder := json.NewDecoder(pipe); ; {
		var r response
		if decoder.Decode(&r) != nil {
			io.Copy(io.Discard, pipe)
			return
		}
		switch {
		case r.Exit != "":
			c.exit = r.Exit
		case r.Step != nil:
			c.tools.record(*r.Step)
		case r.Oldest != nil:
			r.Oldest.began = time.Now().Add(-time.Duration(r.Oldest.Seconds * float64(time.Second)))
			c.oldest.Store(r.Oldest)
		case r.Unreleased != nil:
			c.unreleased.Store(*r.Unreleased)
		default:
			c.mu.Lock()
			if waiter, ok := c.pending[r.ID]; ok {
				waiter <- r
				delete(c.pending, r.ID)
			}
			c.mu.Unlock()
		}
	}
}

// send numbers and writes a request, and returns the channel of its response.
func (c *child) send(r request) (<-chan response, error) {
	waiter := make(chan response, 1)
	c.mu.Lock()
	c.lastID++
	r.ID, c.pending[c.lastID] = c.lastID, waiter
	abandoned := c.abandoned
	c.mu.Unlock()
	if abandoned != nil && r.Op != "release" {
		return nil, abandoned
	}
	line, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	c.tools.expectStep()
	c.oldest.Store(nil)
	go c.requests.Write(append(line, '\n')) // writes to a file do not interleave; a failed one shows as a missing response
	return waiter, nil
}

// call sends a request and waits for its response. If the request has a Timeout, that applies to each of its calls.
// After any error but a functionError, later requests fail, except that a child with a toolbox can be released
// after a cancellation. It is safe for concurrent use.
func (c *child) call(ctx context.Context, r request, timeout time.Duration) (response, error) {
	waiter, err := c.send(r)
	if err != nil {
		return response{}, err
	}
	start, ticks := time.Now(), time.Tick(100*time.Millisecond)
	for err == nil {
		select {
		case result := <-waiter:
			if result.Error != nil {
				return result, result.Error
			}
			return result, nil
		case <-ticks:
			progress.Tick(ctx)
			if len(waiter) == 0 {
				err = c.enforceTimeout(r, time.Since(start), timeout)
			}
		case <-ctx.Done():
			err = context.Cause(ctx)
			if c.hasToolbox && r.Op != "release" {
				c.abandonRequests(err)
				return response{}, err
			}
			c.lifeline.Close()
		case <-c.ended:
			if len(waiter) == 0 {
				err = c.exitError(r)
			}
		}
	}
	if r.Calls != nil { // all pending calls report the first cause
		c.mu.Lock()
		c.toolFailure = cmp.Or(c.toolFailure, err)
		err = c.toolFailure
		c.mu.Unlock()
	}
	c.stop()
	return response{}, err
}

// command has the supervisor signal the worker; see SIGNALS in supervisor.py. call is the running one, or 0.
func (c *child) command(name string, call int) {
	fmt.Fprintln(c.lifeline, name, call) // a failure shows as the child's end
}

// abandonRequests makes the worker interrupt its running calls and skip the queued ones.
func (c *child) abandonRequests(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.abandoned != nil {
		return
	}
	c.abandoned = cause
	running := c.tools.running()
	if running.Protected {
		running.Call = 0
	}
	c.command("abandon", running.Call)
}

// enforceTimeout interrupts an overdue call. It returns an error if the child must be killed.
func (c *child) enforceTimeout(r request, elapsed, timeout time.Duration) (err error) {
	oldest := c.oldest.Load()
	if oldest != nil {
		elapsed = time.Since(oldest.began)
	}
	if r.Timeout > 0 {
		var overdue *step
		if overdue, err = c.tools.check(r, timeout); overdue != nil {
			c.command("interrupt", overdue.Call)
		}
	} else if elapsed > timeout {
		err = &timeoutError{timeout, oldest}
	}
	if err != nil {
		c.stackOnce.Do(func() { c.command("stack", 0) })
	}
	return err
}

func (c *child) exitError(r request) error {
	if r.Calls != nil {
		return fmt.Errorf("python3 %s in the tool %s; see its output in the log", c.exit, cmp.Or(c.tools.running().Tool, r.suspects()))
	}
	return errors.New("python3 " + c.exit + " without a result; see its output in the log")
}

func (c *child) hasEnded() bool {
	select {
	case <-c.ended:
		return true
	default:
		return false
	}
}

// stop asks the worker to exit, then has the supervisor kill it, and finally kills the process group.
func (c *child) stop() {
	c.stopOnce.Do(func() {
		c.requests.Close()
		c.awaitExit(exitGrace)
		c.lifeline.Close()
		c.awaitExit(cleanupGrace)
		syscall.Kill(-c.cmd.Process.Pid, syscall.SIGKILL) // before Wait, which frees the ID for reuse
		c.cmd.Wait()
	})
}

func (c *child) awaitExit(timeout time.Duration) {
	select {
	case <-c.ended:
	case <-time.After(timeout):
	}
}
