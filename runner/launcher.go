package runner

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/trainstate"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train"
)

// coordinator is the launcher's state: it turns the ranks' events into the run
// directory.
type coordinator struct {
	options    Options
	spec       *spec
	sources    map[string]config.Source
	configFile []byte

	rec         *record.Run
	dir         *runDir          // nil until it is created
	s3          *s3Run           // nil unless run.storage_path is on S3
	metrics     *train.Recorder  // nil until training starts
	inputErrors map[int][]string // by rank
	monitor     monitor

	previous  *record.Run           // the record of a reopened run, until training starts
	damaged   []string              // checkpoints newer than the one being resumed
	sawDamage bool                  // a rank found damage, so checkpoints are now verified before loading
	shards    map[int][]*savedShard // of uncommitted checkpoints, by step

	mu sync.Mutex // serializes handle: shards are reported in the background
}

// Timeouts on a cluster, unless run.processes.deadline is given. Shared networks and
// throttled pods cause pauses that one machine does not have.
const (
	clusterHeartbeatTimeout  = 30 * time.Second
	clusterCollectiveTimeout = 5 * time.Minute
	clusterKillGrace         = 5 * time.Second
)

// newCoordinator runs all checks that need neither a node's hardware nor its inputs.
func newCoordinator(cfg config.Config, o Options) (*coordinator, error) {
	s := &spec{Cluster: o.Placer != nil}
	c := &coordinator{options: o, spec: s, rec: record.NewRun()}
	c.rec.Resumable = true
	b := config.Bind(&s.Config)
	defaultDeadline := s.Config.Run.Processes.Deadline
	s.Config = cfg
	c.configFile = b.Marshal()
	if o.Binding != nil {
		c.sources = o.Binding.Sources()
		if bytes.Equal(o.Binding.Marshal(), c.configFile) {
			c.configFile = o.Binding.MarshalSources()
		}
	}
	b.Load("config", b.Marshal()) // applies the limits to values set in Go
	if err := b.Check(); err != nil {
		return nil, err
	}
	scaling, p := cfg.Scaling, &s.Config.Run.Processes
	if s.Cluster && p.Deadline == defaultDeadline && c.sources["run.processes.deadline"] == (config.Source{}) {
		p.HeartbeatTimeout = cmp.Or(p.HeartbeatTimeout, clusterHeartbeatTimeout)
		p.CollectiveTimeout = cmp.Or(p.CollectiveTimeout, clusterCollectiveTimeout)
		p.KillGrace = cmp.Or(p.KillGrace, clusterKillGrace)
	}
	s.YAML, s.Terminal = string(b.Marshal()), o.Terminal && c.inProcess()

	hostRanks := scaling.Workers
	if s.Cluster {
		hostRanks /= scaling.Nodes
	}
	if err := cmp.Or(backend.CheckHost(scaling, hostRanks), cfg.Train.CheckBatch(scaling.Workers), checkMinNodes(cfg), c.prepareAuto()); err != nil {
		return nil, err
	}
	return c, nil
}

// inProcess reports whether the run is a single local rank that needs no supervisor.
func (c *coordinator) inProcess() bool {
	return !c.spec.Cluster && c.spec.Config.Scaling.Workers == 1 && c.spec.Config.Run.Failure.MaxFailures == 0
}

// createDir creates the run directory with its first files.
func (c *coordinator) createDir() (err error) {
	if c.dir, err = createRunDir(c.localRun(), cmp.Or(c.options.Name, "run")); err != nil {
		return exit.User(err)
	}
	c.publish()
	return c.writeConfig()
}

func (c *coordinator) writeConfig() error {
	hash, err := c.dir.WriteConfig(c.configFile)
	if err != nil {
		return exit.User(err)
	}
	c.rec.ConfigHash = record.Known(hash)
	defer c.s3.syncSoon()
	return exit.User(c.writeRecord())
}

func (c *coordinator) writeRecord() error {
	c.monitor.written = time.Now()
	switch {
	case c.dir == nil:
		return nil
	case c.inProcess():
		return c.dir.WriteRun(c.rec)
	}
	return errors.Join(c.dir.WriteRun(c.rec), c.dir.WriteAttempts(c.rec.Attempts))
}

// handle records one event of a rank.
func (c *coordinator) handle(rank int, e event) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.Record != nil {
		c.adopt(*e.Record)
	}
	if e.Resolved != nil {
		c.adoptTypes(e.Resolved)
	}
	if e.Exported { // before anything writes run.json
		c.s3.queueExport(c.rec.ExportedStep)
	}
	c.track(e)
	switch {
	case e.Errors != nil:
		c.inputErrors[rank] = e.Errors
	case e.Node != nil:
		nodes := c.attempt().Nodes
		if n := e.Node.Number; n >= 0 && n < len(nodes) {
			nodes[n] = *e.Node
		}
		return c.writeRecord()
	case e.Damaged:
		c.sawDamage = true
	case e.Shard != nil:
		c.collectShard(e.Shard)
	case e.Exported:
		c.dir.removeExportsUpTo(c.rec.ExportedStep)
		_ = c.writeRecord() // finish writes it again, with the reserved space
	case e.Started:
		return c.startMetrics()
	case e.Step != nil:
		return c.reporters().Step(*e.Step)
	case e.Eval != nil:
		return c.reporters().Evaluated(e.Eval.Step, e.Eval.decode())
	}
	return nil
}

// adopt takes rank 0's record, except for the fields that the launcher owns.
func (c *coordinator) adopt(r record.Run) {
	own := c.rec
	r.Format, r.Gofsdp, r.Command, r.Host, r.ConfigHash = own.Format, own.Gofsdp, own.Command, own.Host, own.ConfigHash
	r.Started, r.Ended, r.Outcome, r.Attempts = own.Started, own.Ended, own.Outcome, own.Attempts
	r.Note, r.BinaryDigest, r.Deployment = own.Note, own.BinaryDigest, own.Deployment
	r.ExportedStep = cmp.Or(r.ExportedStep, own.ExportedStep)
	*c.rec = r
	c.attempt().Auto = r.Auto
}

// startMetrics makes the directory match the step at which the attempt starts.
func (c *coordinator) startMetrics() (err error) {
	if c.metrics != nil {
		err, c.metrics = c.metrics.Close(), nil
	}
	if c.dir == nil {
		err = c.createDir()
	} else {
		err = cmp.Or(err, c.dir.setExportAside(c.rec.ExportedStep), c.writeConfig())
	}
	for _, dir := range c.damaged {
		err = cmp.Or(err, setAside(dir, dir+".damaged"))
	}
	switch tree := c.spec.Config.Tree(); {
	case err != nil:
	case c.attempt().Number == 0 && c.spec.Resume == nil:
		c.metrics, err = train.NewRecorder(c.dir.Dir, c.rec.Started, tree)
	default:
		c.metrics, err = train.ResumeRecorder(c.dir.Dir, c.rec.Started, tree, c.spec.summary())
	}
	if err == nil {
		c.previous = nil
	}
	return exit.User(err)
}

func (c *coordinator) reporters() (all train.Reporters) {
	if c.metrics != nil {
		all = append(all, c.metrics)
	}
	if c.options.Reporter != nil {
		all = append(all, c.options.Reporter)
	}
	return all
}

// finish records how the run ended. A run that was interrupted before training, or
// rejected without involving a cluster, leaves no directory unless NCCL's logs explain why.
func (c *coordinator) finish(ctx context.Context, err error) (Result, error) {
	if errors.Is(err, errLauncherBlocked) {
		return Result{}, err
	}
	code, attempted := exit.Code(ctx, err), c.monitor.state.Phase != ""
	rejected := code == exit.Usage || code == exit.NoResources
	harmless := rejected || code == exit.Interrupted || code == exit.Terminated
	if c.dir == nil && attempted && !harmless {
		_ = c.createDir() // err matters more than a missing record
	}
	if c.dir == nil {
		return Result{}, err
	}
	defer c.dir.release()
	if rejected && c.spec.Cluster && attempted && !mayHaveTrained(c.previous) {
		harmless = false    // the record is the only evidence of what the nodes had
		_ = c.writeConfig() // a reopened run still has the earlier one
	}
	if c.previous != nil && harmless { // a rejected resume leaves the record as it was
		c.dir.releaseReserve()
		return Result{}, errors.Join(err, c.dir.Conclude(c.previous, c.previous.Attempts))
	}
	if _, connecting := c.rec.Device.Get(); c.metrics == nil && len(c.rec.Attempts) == 1 && harmless && !(connecting && c.dir.hasEvidence()) {
		c.dir.discard()
		return Result{}, err
	}
	c.dir.releaseReserve()
	if c.metrics != nil {
		err = errors.Join(err, c.metrics.Close())
		c.mergeTrace()
	}
	if c.rec.Resumable && (code == exit.Lost || code == exit.Hung || code == exit.NoResources) {
		if saved, _ := trainstate.List(context.WithoutCancel(ctx), c.location()); len(saved) > 0 {
			fmt.Fprintf(c.options.Stdout, "to resume from %s, repeat the command with run.name set to %q\n", saved[0], filepath.Base(c.dir.Path()))
		}
	}
	if flights, _ := c.dir.ReadFlights(); len(flights) > 0 && (!c.inProcess() || c.s3 != nil) {
		fmt.Fprintf(c.options.Stdout, "last operations of each rank: gofsdp flight %s\n", c.location())
	}
	c.rec.End(record.OutcomeOf(exit.Code(ctx, err), strings.Join(messages(err, c.sources), "; ")))
	defer c.writeReport(ctx) // after Conclude
	shared, _ := c.rec.SharedStorage.Get()
	return Result{Dir: c.dir.Path(), SharedStorage: shared, Record: c.rec}, errors.Join(err, c.dir.Conclude(c.rec, c.rec.Attempts))
}
