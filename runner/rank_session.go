package runner

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/gofsdp/gofsdp/internal/atomicfile"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/trainstate"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train"
)

// session is a rank's connection to the launcher.
type session interface {
	backend.Exchanger
	Start() launcher.Start
	// Context is canceled when the run has failed elsewhere.
	Context() context.Context

	send(event) error
	// export writes the model into the run directory. It is collective.
	export(*train.Run) error
	// store durably writes a file in a subdirectory of the run directory.
	store(name string, fill func(io.Writer) error) error
	// openCheckpoint reads job.ResumeDir. replicated means that several ranks load the same ranges.
	openCheckpoint(job *spec, replicated bool) (readAt trainstate.ReadAt, done func())
	// openDevice returns the rank's device. Ranks of one machine share its cores.
	openDevice(backend.Choice, backend.RankOptions) (*backend.Rank, error)
	// watch starts a watchdog, or returns nil if stalls cannot end this process.
	watch(timeout time.Duration) *watchdog
}

// event is a report from a rank to the launcher. Only Phase, Stats, Node, Shard, Damaged and
// Errors come from ranks other than 0.
type event struct {
	Phase    string            `json:",omitempty"` // that the rank enters
	Stats    *record.RankStats `json:",omitempty"`
	Node     *record.Node      `json:",omitempty"`
	Record   *record.Run       `json:",omitempty"` // the ranks' part of run.json
	Resolved map[string]string `json:",omitempty"` // the values that replace auto, by key
	Started  bool              `json:",omitempty"` // all checks have passed and step 1 is next
	Step     *train.StepReport `json:",omitempty"`
	Eval     *evaluation       `json:",omitempty"`
	Exported bool              `json:",omitempty"` // the model is in the run directory
	Shard    *savedShard       `json:",omitempty"`
	Damaged  bool              `json:",omitempty"` // the rank could not load its part of the checkpoint
	Errors   []string          `json:",omitempty"` // the rank's input errors
}

// evaluation carries floats as bits, because JSON has no NaN.
type evaluation struct {
	Step              int
	Targets           int64
	Loss, BitsPerByte uint64
}

func (e evaluation) decode() train.Evaluation {
	return train.Evaluation{Targets: e.Targets, Loss: math.Float64frombits(e.Loss), BitsPerByte: math.Float64frombits(e.BitsPerByte)}
}

// eventReporter sends metrics to the launcher.
type eventReporter struct{ session }

func (r eventReporter) Step(s train.StepReport) error { return r.send(event{Step: &s}) }

func (r eventReporter) Evaluated(step int, e train.Evaluation) error {
	return r.send(event{Eval: &evaluation{step, e.Targets, math.Float64bits(e.Loss), math.Float64bits(e.BitsPerByte)}})
}

// localSession serves a single rank inside the launcher's process.
type localSession struct{ c *coordinator }

func (s localSession) Start() launcher.Start {
	start := launcher.Start{Attempt: s.c.attempt().Number, World: 1, Nodes: 1, LocalRanks: 1, Hosts: []string{""}, Shared: true}
	if s.c.dir != nil { // from the Started event on
		start.Dir = s.c.dir.Path()
	}
	return start
}

func (localSession) Context() context.Context      { return context.Background() }
func (localSession) watch(time.Duration) *watchdog { return nil }
func (s localSession) export(r *train.Run) error   { return r.Export(s.c.dir.ModelDir()) }

func (s localSession) send(e event) error {
	if e.Node != nil {
		e.Node.PID = record.Known(os.Getpid()) // there is no agent
	}
	return s.c.handle(0, e)
}

func (localSession) Exchange(_ context.Context, _ string, value []byte) ([][]byte, error) {
	return [][]byte{value}, nil
}

func (localSession) openDevice(c backend.Choice, o backend.RankOptions) (*backend.Rank, error) {
	dev, err := c.Open(o.Scaling)
	return &backend.Rank{Device: dev}, err
}

func (s localSession) store(name string, fill func(io.Writer) error) error {
	return storeFile(filepath.Join(s.c.dir.Path(), name), fill)
}

func (s localSession) openCheckpoint(job *spec, replicated bool) (trainstate.ReadAt, func()) {
	return openShards(s.Context(), job.ResumeDir, replicated)
}

func storeFile(path string, fill func(io.Writer) error) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}
	return atomicfile.WriteFunc(path, 0o666, func(f *os.File) error { return fill(&shardWriter{file: f}) })
}

// remoteSession serves a rank in its own process.
type remoteSession struct{ *launcher.Client }

func (s remoteSession) send(e event) error {
	data, err := json.Marshal(e)
	if err != nil {
		return err
	}
	return s.Report("event", string(data))
}

func (remoteSession) openDevice(c backend.Choice, o backend.RankOptions) (*backend.Rank, error) {
	return c.OpenRank(o)
}

func (s remoteSession) export(r *train.Run) error {
	if _, err := s.Exchange(s.Context(), exportBarrier, nil); err != nil {
		return err
	}
	if start := s.Start(); start.Shared || start.Rank != 0 {
		return r.Export(record.At(start.Dir).ModelDir())
	}
	const staging = ".model.partial-upload" // record.Dir.Conclude removes such leftovers
	err := r.ExportTo(func(name string) (io.WriteCloser, error) { return s.Upload(filepath.Join(staging, name)) })
	if err != nil {
		return err
	}
	return s.Commit(staging, record.At("").ModelDir())
}

func (s remoteSession) store(name string, fill func(io.Writer) error) error {
	if start := s.Start(); start.Shared {
		return storeFile(filepath.Join(start.Dir, name), fill)
	}
	w, err := s.Upload(name)
	if err != nil {
		return err
	}
	return cmp.Or(fill(w), w.Close())
}

func (s remoteSession) openCheckpoint(job *spec, replicated bool) (trainstate.ReadAt, func()) {
	if store.IsURI(job.ResumeDir) {
		return openShards(s.Context(), job.ResumeDir, replicated)
	}
	if m, err := trainstate.Load(s.Context(), job.ResumeDir); err == nil && s.Start().Shared && m.Created.Equal(job.Resume.Created) {
		return openShards(s.Context(), job.ResumeDir, replicated)
	}
	return s.Download()
}

// watch exits the process on a stall: the rank may be blocked in a system call.
func (s remoteSession) watch(timeout time.Duration) *watchdog {
	return startWatchdog(timeout, func(err error) { os.Exit(s.done(exit.Hung, err)) })
}

// done reports the rank's result and returns its exit code.
func (s remoteSession) done(code int, err error) int {
	if code == exit.Usage {
		s.send(event{Errors: messages(err, nil)})
	}
	s.Done(code, oneLine(err)) // if this fails, the launcher reports the missing result
	return code
}
