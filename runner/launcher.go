package runner

import (
	"bytes"
	"cmp"
	"errors"
	"path/filepath"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/planner/fallback"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/report/mlflow"
	"github.com/gofsdp/gofsdp/internal/train"
)

// coordinator is the launcher's state: it turns the ranks' events into the run
// directory.
type coordinator struct {
	options    Options
	spec       *spec
	sources    map[string]config.Source
	configFile *derive.File
	log        launcherLog
	warnf      warner

	storage       storage
	checkpoints   *checkpoints
	restarts      restarts
	listing       []byte // see requestListing
	listingOrigin listingOrigin

	rec         *record.Run
	dir         *runDir          // nil until it is created
	metrics     *train.Recorder  // nil until training starts
	inputErrors map[int][]string // by rank
	monitor     monitor
	faults      fallback.Watch
	inference   inferenceState
	tracker     *mlflow.Tracker // nil unless run.mlflow is on
	previous    *record.Run     // the record of a reopened run, until training starts

	exported       bool   // a rank has reported an export to this launcher
	earlierMetrics []byte // of the run whose checkpoint the attempt loads
	partialFile    []byte // the parts of a file so far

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
	c.log.out, c.warnf = o.Stderr, c.log.warnf
	b := config.Bind(&s.Config)
	defaultDeadline := s.Config.Run.Processes.Deadline
	s.Config = cfg
	var fileSources map[string]config.Source // nil if the caller has changed cfg since loading it
	yaml := b.Marshal()
	if o.Binding != nil {
		c.sources = o.Binding.Sources()
		if bytes.Equal(o.Binding.Marshal(), yaml) {
			fileSources = c.sources
		}
	}
	s.Open = derive.FindOpen(cfg, c.sources)
	if err := s.loadConfig(s.marshalConfig(), nil); err != nil { // applies the limits to values set in Go
		return nil, err
	}
	scaling, p := cfg.Scaling, &s.Config.Run.Processes
	isDefault := p.Deadline == defaultDeadline && c.sources["run.processes.deadline"] == (config.Source{})
	s.ExtendsTimeouts = isDefault && p.CollectiveTimeout == 0
	if s.Cluster && isDefault {
		p.HeartbeatTimeout = cmp.Or(p.HeartbeatTimeout, clusterHeartbeatTimeout)
		p.CollectiveTimeout = cmp.Or(p.CollectiveTimeout, clusterCollectiveTimeout)
		p.KillGrace = cmp.Or(p.KillGrace, clusterKillGrace)
	}
	s.Terminal, s.Advise = o.Terminal && c.inProcess(), o.Ray == nil // submit and deploy warn on the client
	if cfg.Train.Infers() {
		s.Explicit = inference.ExplicitKeys(c.sources)
	}
	c.configFile = derive.NewFile(cfg, fileSources, s.Open)
	var profileErr error
	s.Hardware, profileErr = autoplan.Profile(scaling)

	hostRanks := scaling.Workers
	if s.Cluster {
		hostRanks /= scaling.Nodes
	}
	if err := cmp.Or(backend.CheckHost(scaling, hostRanks),
		cfg.Assume(s.Open.Defaults).Train.CheckBatch(scaling.Workers), checkMinNodes(cfg), profileErr); err != nil {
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
	if c.dir, err = createRunDir(c.storage.local(), cmp.Or(c.options.Name, "run")); err != nil {
		return exit.User(err)
	}
	c.publish()
	return c.writeConfig()
}

func (c *coordinator) writeConfig() error {
	hash, err := c.dir.WriteConfig(c.configFile.Marshal())
	if err != nil {
		return exit.User(err)
	}
	c.rec.ConfigHash = record.Known(hash)
	c.recordRedactions()
	defer c.storage.recordsChanged()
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
	if err := c.dir.checkOwner(); err != nil {
		return err
	}
	if e.Record != nil {
		c.adopt(*e.Record)
	}
	c.rec.Drafts = cmp.Or(e.Drafts, c.rec.Drafts)
	c.rec.Generation = cmp.Or(e.Generation, c.rec.Generation)
	if !e.Derived.IsZero() {
		c.adoptDerived(e.Derived)
	}
	if e.Exported { // before anything writes run.json
		c.exported = true
		c.storage.exported(e.Trained, e.Uploaded)
	}
	c.monitor.timer.observe(time.Now(), rank, e)
	c.track(e)
	c.watchFaults(e)
	switch {
	case e.Errors != nil:
		c.inputErrors[rank] = e.Errors
	case e.Node != nil:
		nodes := c.attempt().Nodes
		if n := e.Node.Number; n >= 0 && n < len(nodes) {
			nodes[n] = *e.Node
		}
		return c.writeRecord()
	case e.Listing != nil:
		c.listing = e.Listing
		c.listingOrigin = earlierAttempt
	case e.Damaged:
		c.checkpoints.sawDamage = true
	case e.Shard != nil:
		c.collectShard(e.Shard)
	case e.Exported:
		c.restarts.exportSkipped = false
		c.dir.removeExportsUpTo(e.Trained)
		_ = c.writeRecord() // finish writes it again, with the reserved space
	case e.Output != nil:
		return c.collectOutput(e.Output)
	case e.File != nil:
		c.collectFile(e.File)
	case e.Started:
		return c.startWork()
	case e.Step != nil:
		return c.reporters().Step(*e.Step)
	case e.Eval != nil && c.spec.Resume.Final && c.spec.Resume.OwnBytes > 0 && e.Eval.Step == c.spec.Resume.Step: // already recorded
	case e.Eval != nil:
		return c.reporters().Evaluated(e.Eval.Step, e.Eval.decode())
	}
	return nil
}

// adopt takes rank 0's record, except for the fields that the launcher owns.
func (c *coordinator) adopt(r record.Run) {
	own := c.rec
	r.Format = own.Format
	r.Gofsdp = own.Gofsdp
	r.Command = own.Command
	r.Host = own.Host
	r.ConfigHash = own.ConfigHash
	r.Started = own.Started
	r.Ended = own.Ended
	r.Outcome = own.Outcome
	r.Attempts = own.Attempts
	r.Note = own.Note
	r.Redacted = own.Redacted
	r.BinaryDigest = own.BinaryDigest
	r.Deployment = own.Deployment
	r.Derived = own.Derived
	r.Fallbacks = own.Fallbacks
	r.Int8Gap = cmp.Or(r.Int8Gap, own.Int8Gap) // only the first attempt measures it
	r.ExportedStep = cmp.Or(r.ExportedStep, own.ExportedStep)
	r.Figures.ReferenceSeconds = cmp.Or(r.Figures.ReferenceSeconds, own.Figures.ReferenceSeconds) // a resume skips the pass
	*c.rec = r
	c.attempt().Auto = r.Auto
}

// startWork prepares the directory for an attempt that has passed its checks.
func (c *coordinator) startWork() error {
	start := c.startMetrics
	if c.spec.Config.Train.Infers() {
		start = c.startInference
	}
	if err := start(); err != nil {
		return err
	}
	return c.saveListing()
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
	switch tree := c.spec.Config.Tree(); {
	case err != nil:
	case c.attempt().Number == 0 && c.spec.Resume.Step == 0:
		c.metrics, err = train.NewRecorder(c.dir.Dir, c.rec.Started, tree)
	default:
		c.metrics, err = train.ResumeRecorder(c.dir.Dir, c.rec.Started, tree, c.spec.Resume.summary())
	}
	if err == nil {
		c.previous = nil
		c.log.open(c.dir)
		c.writeEarlierMetrics()
		c.tracker.Follow(c.dir.Path())
	}
	return exit.User(err)
}

// collectShard commits a checkpoint once all ranks have reported their shards.
func (c *coordinator) collectShard(shard *savedShard) {
	whole, complete := c.checkpoints.add(shard, c.spec.Config.Scaling.Workers)
	if !complete {
		return
	}
	whole.Settings = c.spec.Resume.settingsToSave(&c.spec.Config)
	whole.Auto = c.rec.Auto
	whole.Origin = checkpoint.OriginOf(c.rec)
	whole.Fallbacks = c.rec.Fallbacks
	whole.Describe(c.rec)
	for name, commit := range c.rec.DatasetRevisions {
		whole.Settings[revisionPrefix+name] = commit
	}
	start := time.Now().Add(-shard.Elapsed)
	if err := c.checkpoints.commit(c.dir, c.attempt().Number, whole, c.metrics); err != nil {
		c.warnf("the checkpoint of step %d was not saved: %s", shard.Step, oneLine(err))
		a, failure := c.attempt(), record.FailedSave{Step: shard.Step, Reason: oneLine(err)}
		c.checkpoints.failed = append(c.checkpoints.failed, failure)
		if a.FailedSaves = append(a.FailedSaves, failure); len(a.FailedSaves) == 1 {
			_ = c.writeRecord() // later ones follow within recordInterval
		}
		return
	}
	c.checkpoints.newest, c.checkpoints.ofAdapter = shard.Step, whole.Adapter != nil
	c.restarts.reached(shard.Step)
	if times := &c.attempt().CheckpointSeconds; !shard.Final || times.Save == 0 { // periodic saves say more about the pause
		times.Save, times.Pause = time.Since(start).Seconds(), shard.Pause.Seconds()
	}
	c.checkpoints.prune(c.location(), shard.OnlyNewest)
}

// location returns the path or URI of a file in the run directory, as the user sees it.
func (c *coordinator) location(name ...string) string {
	return c.storage.locate(filepath.Join(c.dir.Path(), filepath.Join(name...)))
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
