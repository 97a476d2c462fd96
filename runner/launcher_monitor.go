package runner

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/runner/internal/metrics"
)

// recordInterval bounds how stale run.json is if the launcher is killed during training.
const recordInterval = 30 * time.Second

// monitor is the coordinator's view of a run's progress, for run.json and Prometheus.
type monitor struct {
	phaseBegan, written time.Time
	timer               *phaseTimer // of the current attempt
	state               metrics.State
	server              *metrics.Server // nil unless run.metrics.listen is set
}

// describeLaunch records what the launcher knows before any node has started.
func (c *coordinator) describeLaunch() {
	cfg := &c.spec.Config
	s := cfg.Scaling
	d := record.Deployment{
		Scheduler: "local", Requested: record.Request{Nodes: s.Nodes, Ranks: s.Workers, Device: s.Device, Network: s.NCCL.Require},
		Image: provenance.Image(), ManifestDigest: provenance.ManifestDigest(), Ray: record.Unknown[record.Ray]("not a Ray job"),
	}
	if ray := c.options.Ray; ray != nil {
		d.Scheduler, d.Ray = "ray", record.Known(*ray)
	} else if c.spec.Cluster {
		d.Scheduler = "manual"
	}
	c.rec.Deployment = record.Known(d)
	c.rec.BinaryDigest = provenance.ThisBinary().Digest
	c.rec.Note = cfg.Run.Note
	c.rec.Model.Source, c.rec.InfrastructureOnly = record.Known(cfg.Model), cfg.Data.Random()
}

// serveMetrics starts the Prometheus endpoint, if there is one. The caller calls stop.
func (c *coordinator) serveMetrics() (stop func(), err error) {
	address := c.spec.Config.Run.Metrics.Listen
	if address == "" {
		return func() {}, nil
	}
	if c.monitor.server, err = metrics.Listen(address); err != nil {
		return nil, fmt.Errorf("run.metrics.listen: %w; choose another address", err)
	}
	fmt.Fprintf(c.options.Stdout, "metrics: %s\n", c.monitor.server.URL)
	return func() { c.monitor.server.Close() }, nil
}

// track updates the attempt's progress from an event. The caller holds c.mu.
func (c *coordinator) track(e event) {
	m := &c.monitor
	a := c.attempt()
	now := time.Now()
	if n := len(a.Phases); n > 0 {
		a.Phases[n-1].Seconds = now.Sub(m.phaseBegan).Seconds()
	}
	write := e.Stats != nil && now.Sub(m.written) >= recordInterval
	switch {
	case e.Phase != "" && !reached(*a, e.Phase): // the first rank to enter a phase starts it
		a.Phases = append(a.Phases, record.Phase{Name: e.Phase})
		m.phaseBegan = now
		m.state.Phase = e.Phase
		write = len(a.Phases) > 1 // the first precedes the setup of the directory
	case e.Step != nil:
		a.LastStep = e.Step.Step
		m.state.Step = *e.Step
		m.state.StepEnded = now
		m.state.Steps++
		m.state.Tokens += e.Step.Tokens
	case e.Eval != nil:
		m.state.EvalMetrics = e.Eval.Metrics
		if e.Eval.Prompts == 0 {
			m.state.EvalLoss = record.Known(e.Eval.decode().Loss)
		}
	case e.Stats != nil:
		i, found := slices.BinarySearchFunc(a.RankStats, e.Stats.Rank, func(s record.RankStats, rank int) int { return s.Rank - rank })
		if found {
			a.RankStats[i] = *e.Stats
		} else {
			a.RankStats = slices.Insert(a.RankStats, i, *e.Stats)
		}
	}
	c.publish()
	if write {
		_ = c.writeRecord() // finish reports a disk that stays unwritable
	}
}

// publish updates the Prometheus endpoint once the run has a name.
func (c *coordinator) publish() {
	if c.monitor.server == nil || c.dir == nil {
		return
	}
	s, a := c.monitor.state, c.attempt()
	s.Run = filepath.Base(c.dir.Path())
	s.Ranks = a.Ranks
	s.Restarts = a.Number
	s.RankStats = slices.Clone(a.RankStats)
	s.Device, _ = c.rec.Device.Get()
	s.Transport, _ = c.rec.Figures.Transport.Get()
	c.monitor.server.Update(s)
}

func reached(a record.Attempt, phase string) bool {
	return slices.ContainsFunc(a.Phases, func(p record.Phase) bool { return p.Name == phase })
}

// mayHaveTrained reports whether a run, which may be nil, could have results to protect.
// Older records have no phases.
func mayHaveTrained(r *record.Run) bool {
	return r != nil && slices.ContainsFunc(r.Attempts, func(a record.Attempt) bool {
		return a.Phases == nil || reached(a, "train") || reached(a, inferencePhase)
	})
}
