package runner

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/trainstate"
	"github.com/gofsdp/gofsdp/train"
)

// saver writes a rank's shard of each checkpoint. The launcher commits them.
type saver struct {
	*rank
	console   *train.Console
	async     bool // the host has memory for the staging copy
	writing   sync.WaitGroup
	lastStep  int
	lastTime  time.Time
	nextCheck int // the step at which to look at the clock again
}

// savedShard reports a rank's part of a checkpoint. Files lists only its own.
type savedShard struct {
	trainstate.Manifest
	Error          string
	OnlyNewest     bool // the disk has no space for the checkpoints that the settings keep
	Elapsed, Pause time.Duration
}

func (r *rank) newSaver(console *train.Console) *saver {
	s := &saver{rank: r, console: console, lastTime: time.Now()}
	if r.spec.Resume != nil {
		s.lastStep, s.saved = r.spec.Resume.Step, true
	}
	used, limit := r.run.Plan.Bytes()+r.choice.HostOverhead(r.cfg.Scaling), r.backend.Device.Info().Memory
	if gpu := r.place.Apart; gpu != nil {
		_, used = gpu.Needs(r.run.Plan)
		limit = gpu.Host
	}
	used += trainstate.BytesPerParameter * r.run.Model.Config.NumParams() / int64(r.start.World)
	s.async = used*int64(r.place.HostRanks) <= limit/10*8 // leave room for the rest of the machine
	return s
}

// afterStep saves a checkpoint if one is due. It is collective.
func (s *saver) afterStep(sum train.Summary) error {
	steps, period := s.cfg.Run.Checkpoint.Interval()
	if steps > 0 && sum.Steps%steps != 0 || sum.Steps < s.nextCheck {
		return nil
	}
	if period > 0 {
		// Rank 0's clock decides. Checking again after half the remaining time takes only
		// a few messages per interval.
		elapsed := max(time.Since(s.lastTime), 1)
		left := float64(period-elapsed) / float64(elapsed) * float64(sum.Steps-s.lastStep)
		all, err := allGather(s.rank, "checkpoint clock", int(math.Ceil(left/2)))
		if err != nil {
			return err
		}
		if s.nextCheck = sum.Steps + all[0]; all[0] > 0 {
			return nil
		}
	}
	return s.save(sum, s.async)
}

// finish waits for the last write, and saves the state of an interrupted run.
func (s *saver) finish(sum train.Summary, interrupted bool) error {
	if interrupted && sum.Steps > s.lastStep {
		return s.save(sum, false)
	}
	s.watchdog.enter("checkpoint")
	defer s.watchdog.enter("")
	s.writing.Wait()
	return nil
}

// save writes the rank's state. If async, training pauses only for a copy.
func (s *saver) save(sum train.Summary, async bool) error {
	start := time.Now()
	s.watchdog.enter("checkpoint")
	defer s.watchdog.enter("")
	s.writing.Wait()
	s.saved, s.outErr = true, cmp.Or(s.outErr, s.console.End())
	s.printf("saving %s\n", s.location(trainstate.Name(sum.Steps)))
	if async && s.staging == nil {
		s.staging, _ = s.run.Engine.NewStateCopy() // without the memory, training waits for the write
	}
	var err error
	if async = async && s.staging != nil; async {
		err = s.staging.Capture()
	} else {
		s.write(sum, s.run.Engine.ReadState, start, 0)
	}
	if err == nil {
		err = s.place.Meet() // a slow disk must not count against the next collective
	}
	if pause := time.Since(start); async && err == nil {
		s.writing.Go(func() { s.write(sum, s.staging.Read, start, pause) })
	}
	s.lastStep, s.lastTime = sum.Steps, time.Now()
	return err
}

func (s *saver) ranges() (all []trainstate.Range) {
	for _, state := range trainstate.States {
		for _, p := range s.run.Plan.Model.Params() {
			if first, n := s.run.Engine.Exclusive(p.Name); n > 0 {
				all = append(all, trainstate.Range{Tensor: state + p.Name, First: first, Len: n})
			}
		}
	}
	return all
}

// stateReader reads the engine's state, or a copy of it.
type stateReader func(s fsdp.State, param string, first int, dst []float32) error

func (s *saver) source(read stateReader) trainstate.Source {
	block := make([]float32, trainstate.BlockLen)
	return func(tensor string, first, n int) ([]float32, error) {
		s.watchdog.tick()
		state, param, _ := strings.Cut(tensor, "/")
		return block[:n], read(fsdp.State(slices.Index(trainstate.States[:], state+"/")), param, first, block[:n])
	}
}

// write stores the rank's files and reports them. A failure costs only this checkpoint.
// pause is 0 if training waits for the write.
func (s *saver) write(sum train.Summary, read stateReader, start time.Time, pause time.Duration) {
	ranges, src := s.ranges(), s.source(read)
	shard := savedShard{Manifest: trainstate.Manifest{
		Step: sum.Steps, Tokens: sum.Tokens, Seconds: sum.Seconds, Metrics: map[string]float64{"loss": sum.Loss}, DataFingerprint: s.run.Data.Fingerprint,
	}}
	shard.TaskBefore, shard.ChatTemplateDigest = s.run.TaskBefore(), s.chatTemplateDigest()
	shard.OnlyNewest = s.checkpoints == keepNewest
	shard.Corrections, shard.HasStopTokens = s.run.Data.Corrections(), true
	if sum.Evaluated == sum.Steps && sum.HeldOut.Targets > 0 {
		shard.Metrics["eval_loss"] = sum.HeldOut.Loss
	}
	store := func(name string, fill func(io.Writer) (trainstate.File, error)) error {
		return s.storeFile(sum.Steps, name, func(w io.Writer) error {
			f, err := fill(w)
			shard.Files = append(shard.Files, f)
			return err
		})
	}
	name := trainstate.ShardName(s.start.Rank)
	err := store(name, func(w io.Writer) (trainstate.File, error) { return trainstate.WriteShard(w, name, ranges, src) })
	if err == nil && s.start.Rank == 0 {
		var files map[string][]byte
		files, err = s.run.Companions()
		for name, content := range files {
			err = cmp.Or(err, store(name, func(w io.Writer) (trainstate.File, error) { return trainstate.WriteFile(w, name, content) }))
		}
	}
	shard.Error, shard.Elapsed = oneLine(err), time.Since(start)
	shard.Pause = cmp.Or(pause, shard.Elapsed)
	s.session.send(event{Shard: &shard}) // fails only if the run has already ended
}

func (s *saver) storeFile(step int, name string, fill func(io.Writer) error) error {
	if s.spec.URI != "" {
		return s.uploadCheckpointFile(step, name, fill)
	}
	return s.session.store(filepath.Join(trainstate.StagingName(step, s.start.Attempt), name), fill)
}

// collectShard commits a checkpoint once all ranks have reported their shards.
func (c *coordinator) collectShard(shard *savedShard) {
	all := append(c.shards[shard.Step], shard)
	if c.shards[shard.Step] = all; len(all) < c.spec.Config.Scaling.Workers {
		return
	}
	delete(c.shards, shard.Step)
	m, start := shard.Manifest, time.Now().Add(-shard.Elapsed)
	m.Files, m.Settings = nil, trainingSettings(c.spec.Config)
	saveRevisions(m.Settings, c.rec.DatasetRevisions)
	m.Auto = c.rec.Auto
	var err error
	for _, s := range all {
		if m.Files = append(m.Files, s.Files...); s.Error != "" {
			err = errors.New(s.Error)
		}
	}
	staging := filepath.Join(c.dir.Path(), trainstate.StagingName(m.Step, c.attempt().Number))
	if c.metrics == nil {
		err = errors.New("its metrics are not recorded")
	} else if err == nil {
		err = c.metrics.Sync() // a resumed run must find the metrics of all saved steps
	}
	ctx := context.Background() // a stop request must not cancel its own checkpoint
	if err == nil && c.s3 != nil {
		err = c.s3.commit(ctx, m)
	} else if err == nil {
		err = trainstate.Commit(ctx, staging, m)
	}
	if err != nil {
		os.RemoveAll(staging)
		c.warnf("the checkpoint of step %d was not saved: %s", m.Step, oneLine(err))
		return
	}
	times := &c.attempt().CheckpointSeconds
	times.Save, times.Pause = time.Since(start).Seconds(), shard.Pause.Seconds()
	keep := c.spec.Config.Run.Checkpoint
	if shard.OnlyNewest {
		keep.NumToKeep, keep.ScoreAttribute = 1, "none"
	}
	if err := trainstate.Prune(ctx, c.location(), keep.NumToKeep, keep.ScoreAttribute, keep.ScoreOrder == "max"); err != nil {
		c.warnf("deleting old checkpoints: %s", oneLine(err))
	}
}
