package runner

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/internal/remote/hub"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train"
)

// inputs identifies what a node's first rank has read.
type inputs struct {
	Config, Weights, Data, Task string    // digests
	ChatTemplate                string    // digest of data.chat_template
	DataIndex                   []byte    // lets the node's other ranks open the token cache
	Checkpoints                 retention // rank 0's decision
	Paths                       inputPaths
}

// inputPaths are a run's inputs on one node, with downloads in place of remote names.
type inputPaths struct {
	Model, Tokenizer, ChatTemplate string
	Data, Validation, Task         []string
}

// prepare downloads, tokenizes and validates the inputs. Each node's first rank does
// the work; the others then open its results.
func (r *rank) prepare(ctx context.Context) (err error) {
	r.enter("prepare")
	defer func() {
		if err != nil && ctx.Err() != nil { // the error is only that of the interrupted work
			err = stopCause(ctx)
		}
	}()
	r.setPlace()
	work := train.Work{Model: r.cfg.Model, Data: r.cfg.Data, Train: r.cfg.Train, Resuming: r.spec.Resume != nil}
	if work.Revision, err = r.pinRevision(ctx); err != nil {
		return err
	}
	if err := r.pinDatasets(ctx); err != nil {
		return err
	}
	if err := r.chooseSettings(ctx, &work); err != nil {
		return err
	}
	var mine inputs
	if r.start.LocalRank == 0 {
		if mine, err = r.prepareNode(ctx, work); err != nil {
			return r.inputError(err)
		}
	}
	if r.start.Rank == 0 {
		if err := cmp.Or(r.run.CheckTrace(traceWindow(r.cfg)), r.checkResume()); err != nil {
			return exit.User(err)
		}
		if mine.Checkpoints, err = r.checkSpace(); err != nil {
			return exit.User(err)
		}
	}
	all, err := allGather(r, "inputs", mine)
	if err != nil {
		return err
	}
	if err := r.compareInputs(all); err != nil {
		return exit.User(err)
	}
	if r.start.LocalRank != 0 {
		node := all[r.start.Rank-r.start.LocalRank]
		work.DataIndex, work.Model, work.Data.Tokenizer = node.DataIndex, node.Paths.Model, node.Paths.Tokenizer
		work.Data.ChatTemplate = node.Paths.ChatTemplate
		work.Data.Path, work.Data.Validation, work.Train.Task.Path = node.Paths.Data, node.Paths.Validation, node.Paths.Task
		if r.run, err = train.Check(ctx, work, r.place, r.backend.Device.Info(), nil); err != nil {
			return r.inputError(err)
		}
	}
	r.checkpoints = all[0].Checkpoints
	r.rec.Device = record.Known(r.choice.Kind)
	r.rec.Mesh = record.Known(r.run.Plan.Mesh.String())
	r.rec.Strategy = record.Known(string(cmp.Or(r.run.Plan.Strategy, fsdp.NoShard)))
	if err := r.send(event{Record: &r.rec}); err != nil {
		return err
	}
	return r.endPhase(ctx, "prepare")
}

func (r *rank) setPlace() {
	s := r.cfg.Scaling
	_, hostRanks := backend.HostRanks(r.start)
	r.place = train.Place{
		Ranks: s.Workers, Rank: r.start.Rank, HostRanks: hostRanks, Sharding: s.Layout(),
		Flight: r.flight.Flight, Apart: r.choice.Limits(s, meshOf(s)), Progress: r.watchdog.tick,
		Join: func(p *fsdp.Plan) (fsdp.Comms, error) { return p.Mesh.Comms(r.backend.Comms), nil },
		Meet: func() error {
			_, err := r.Exchange(r.session.Context(), "weights", nil)
			return err
		},
	}
	if s.Workers == 1 {
		r.place.Sharding = fsdp.Sharding{Offload: s.Sharding.Offload} // the rest needs peers
	}
	if r.place.Apart != nil {
		r.place.Apart.Ranks = hostRanks
	}
}

func (r *rank) loadsWeights() bool { return r.cfg.Train.Weights != "fresh" }

// pinRevision returns the Hub commit that rank 0 resolved, so that a push to the
// repository cannot give nodes different files.
func (r *rank) pinRevision(ctx context.Context) (revision string, err error) {
	if r.start.Rank == 0 {
		if revision, err = hub.Pin(ctx, r.cfg.Model, r.loadsWeights()); err != nil {
			return "", r.inputError(err)
		}
	}
	all, err := allGather(r, "revision", revision)
	if err != nil {
		return "", err
	}
	return all[0], nil
}

func (r *rank) prepareNode(ctx context.Context, work train.Work) (in inputs, err error) {
	if err := r.checkS3Access(ctx); err != nil {
		return in, err
	}
	if err := fetch.PinnedData(ctx, &work.Data, &work.Train.Task.Path, r.rec.DatasetRevisions, r.logf); err != nil {
		return in, err
	}
	if work.Model, err = fetch.Model(ctx, work.Model, work.Data.CacheDir, hub.Options{Revision: work.Revision, Weights: r.loadsWeights(), Log: r.logf}); err != nil {
		return in, err
	}
	logf := r.logf
	if r.start.Rank != 0 {
		logf = nil // every node would print the same lines
	}
	if r.run, err = train.Check(ctx, work, r.place, r.backend.Device.Info(), logf); err != nil {
		return in, err
	}
	in = inputs{Data: r.run.Data.Fingerprint, Task: r.run.TaskDigest(), ChatTemplate: r.chatTemplateDigest(), DataIndex: r.run.Data.Index()}
	in.Paths = inputPaths{work.Model, work.Data.Tokenizer, work.Data.ChatTemplate, work.Data.Path, work.Data.Validation, work.Train.Task.Path}
	if in.Config, in.Weights, err = r.run.ModelDigests(ctx); err != nil {
		return in, err
	}
	return in, r.recordInputs(in)
}

// chatTemplateDigest identifies the text of data.chat_template, and is empty if that is unset.
func (r *rank) chatTemplateDigest() string {
	if source := r.run.Data.ChatTemplate(); source != "" {
		return record.Hash([]byte(source))
	}
	return ""
}

// recordInputs reports rank 0's model and data at once, in case another node fails.
func (r *rank) recordInputs(in inputs) error {
	digest := func(value, absent string) record.Value[string] {
		if value == "" {
			return record.Unknown[string](absent)
		}
		return record.Known("sha256:" + strings.TrimPrefix(value, "sha256:"))
	}
	r.run.Model.Name = r.cfg.Model // not its download
	r.run.Describe(&r.rec)
	r.rec.Resumable, r.rec.InfrastructureOnly = true, r.cfg.Data.Random()
	r.rec.Model.ConfigDigest = record.Known(in.Config)
	r.rec.Model.WeightsDigest = digest(in.Weights, "the weights are randomly initialized")
	r.rec.Data.TokenizerDigest = digest(r.run.Data.TokenizerDigest, "the tokens are random")
	r.rec.Data.TemplateDigest = digest(r.run.Data.TemplateDigest, "the data uses no template")
	return r.send(event{Record: &r.rec})
}

// compareInputs rejects nodes that read different files under the same names, which
// would otherwise train without any symptom.
func (r *rank) compareInputs(all []inputs) error {
	for node, name := range r.nodeNames {
		first, in := all[0], all[node*r.start.LocalRanks]
		for _, d := range []struct{ what, got, want string }{
			{"model: config.json differs", in.Config, first.Config},
			{"model: the weights differ", in.Weights, first.Weights},
			{"data.chat_template: the template differs", in.ChatTemplate, first.ChatTemplate},
			{"data.path: the dataset or its tokenizer differs", in.Data, first.Data},
			{"train.task.path: the task differs", in.Task, first.Task},
		} {
			if d.got != d.want {
				return fmt.Errorf("%s between %s and %s (%.19s, %.19s); put the same files on all nodes",
					d.what, name, r.nodeNames[0], cmp.Or(d.got, "none"), cmp.Or(d.want, "none"))
			}
		}
	}
	return nil
}
