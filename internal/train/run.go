package train

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/scorecache"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/train/forgetting"
	"github.com/gofsdp/gofsdp/internal/train/loader"
)

// Work is what a run does, wherever it runs.
type Work struct {
	Model string
	// Revision pins a Hub model to a commit in the local cache. It may be empty.
	Revision string
	Data     data.Settings
	Train    Settings
	// DataIndex, from data.Data.Index on this machine, opens the prepared token
	// cache without reading the corpus again. It may be nil.
	DataIndex []byte
	History   History
	// Resuming announces Run.Resume, so that the model's own weights are not reported as loaded.
	Resuming bool
	// KeepsMessages is reward.KeptMessages for a run that resumes with the same reward code.
	KeepsMessages bool
	// TokenRows is the InitialModel.TokenRows of the LoRA run that is resumed.
	TokenRows []int32
	// SkipWeights makes Check leave the model's weights unopened, on a machine that need not have them.
	// The settings stay as the user made them, and the run cannot start.
	SkipWeights bool

	generalTokens int // see forgetting.SequenceTokens; Check sets it
}

// RankEnv describes this process's rank within a run. The zero value is a run with a single rank.
type RankEnv struct {
	Ranks, Rank int
	Sharding    fsdp.Sharding
	// Join opens the communicators of the plan's mesh. It is called only if there are several ranks.
	Join func(*fsdp.Plan) (fsdp.Comms, error)
	// Barrier waits for all ranks without a timeout, for disk I/O that could exceed a collective's timeout. It may be nil for a
	// single rank.
	Barrier func() error
	// Flight is the engine's flight recorder. If it is nil, the engine uses a private one.
	Flight *fsdp.Flight
	// DeviceMemory describes a device with its own memory, such as a GPU. If it is nil, the ranks share host memory.
	DeviceMemory *DeviceMemory
	// HostRanks is the number of ranks that share this machine's memory; 0 means all.
	HostRanks int
	// Progress, if not nil, is called as weights are loaded and exported.
	Progress func()
	// DraftsFit, if not nil, turns on speculative decoding. It reports whether a plan with drafts leaves enough
	// memory free, and must give the same answer on all ranks.
	DraftsFit func(*fsdp.Plan) bool
	// SpareBytes, if not nil, returns the memory beside a plan in which a trained vision encoder may keep its
	// activations. It must give the same answer on all ranks.
	SpareBytes func(*fsdp.Plan) int64
	// SpareHostBytes, if not nil, returns the RAM in which the rank may keep a frozen vision encoder's outputs.
	SpareHostBytes func(*fsdp.Plan) int64
	// Warn, if not nil, replaces the log for warnings that only this rank can give, such as of a damaged video file.
	Warn func(format string, args ...any)
}

// Warner returns the function for those warnings. log may be nil.
func (env RankEnv) Warner(log func(string, ...any)) func(string, ...any) {
	if env.Warn != nil {
		return env.Warn
	}
	return orDiscard(log)
}

func (env RankEnv) barrier() error {
	if env.Barrier == nil {
		return nil
	}
	return env.Barrier()
}

func (env RankEnv) tick() {
	if env.Progress != nil {
		env.Progress()
	}
}

func (env RankEnv) ranksOnHost() int { return cmp.Or(env.HostRanks, env.Ranks, 1) }

// fit returns an error if a plan cannot run on the rank's device.
func (env RankEnv) CheckFit(plan *fsdp.Plan, info device.Info) error {
	if env.DeviceMemory != nil {
		return env.DeviceMemory.Check(plan, info)
	}
	return CheckMemory(plan, info, env.ranksOnHost())
}

// Run is a run that is ready to go: everything that can be wrong with its
// model, its text and its size has been found.
type Run struct {
	Work
	Model  InitialModel
	Data   *data.Data
	Plan   *fsdp.Plan
	Engine *fsdp.Engine // nil where the run was only checked

	// Resume, if set before Start, replaces the initial weights and skips its steps.
	Resume *Resume
	// AfterStep, if set, is called between steps, after any evaluation. All ranks call it
	// at the same steps, so it may be collective.
	AfterStep func(Summary) error
	// Forgetting does replay and drift on the base, which is the initial weights without any adapter. It needs a started run.
	// Train calls its PrepareReplay if the caller has not, and its MeasureDrift follows RestoreBest.
	Forgetting forgetting.Tracker
	// RewardConventions is record.GRPO.Conventions. OpenRewards sets it.
	RewardConventions map[string]string
	// WritesHiddenTokens is set once sampled replies have had tokens that servers hide. A checkpoint reads it in the background.
	WritesHiddenTokens atomic.Bool

	info   device.Info
	dev    device.Device
	env    RankEnv      // set by Start
	flight *fsdp.Flight // the engine's
	trace  *trace       // of Train; nil: none

	images *imagefeed.Source     // set by Start if the plan has images
	videos *imagefeed.VideoWatch // nil without videos

	thinking  thinkingMode
	task      taskEvaluation
	samples   sampleSet
	grader    *grpo.Grader // nil unless the objective uses rewards
	reference *reference   // nil unless it reads preference pairs

	baseScores *scorecache.Cache // see CacheBaseScores
	scoring    scoringBase

	trainer trainer // set by Start
	best    bestStep
	step    int // of the engine's weights
}

// Start allocates the engine of a checked run on dev and sets its weights. It is
// collective. env must be the one given to Check.
func (r *Run) Start(env RankEnv, dev device.Device) (err error) {
	if err := r.OpenRewards(context.Background(), nil); err != nil {
		return err
	}
	if r.Resume != nil {
		r.step = r.Resume.Summary.Steps
	}
	var comms fsdp.Comms
	if env.Ranks > 1 {
		if comms, err = env.Join(r.Plan); err != nil {
			return err
		}
	}
	r.dev = dev
	r.env = env
	r.flight = cmp.Or(env.Flight, fsdp.NewFlight())
	// Ranks tokenize and read weights at different speeds. A barrier after each keeps
	// that difference out of the next collective, which has a timeout.
	if err := env.barrier(); err != nil {
		return err
	}
	if r.Engine, err = r.flight.NewEngine(r.Plan, dev, comms, r.Model.originals.weights.Mapped()); err != nil {
		return loader.ExplainIntegerGEMM(err, "train.lora.base", "set it to full or nf4")
	}
	r.attachForgetting()
	if !loader.IgnoresWeights(dev) {
		if r.images, err = loader.AttachImages(r.Engine, r.Model.weights, r.Data.Images, env.tick); err != nil {
			return err
		}
		r.cacheImageFeatures(env)
		if err = errors.Join(r.Model.load(r.Engine, r.Resume, env.tick), r.Model.closeWeights()); err != nil {
			return err
		}
		if held := r.Model.originals.weights; held != nil {
			if err := held.Check(); err != nil {
				return err
			}
		}
	}
	if err := env.barrier(); err != nil {
		return err
	}
	if err := r.planScoringBase(comms); err != nil {
		return err
	}
	r.trainer = r.Work.Train.objective().start(r)
	r.best = newBestStep(r.trainer.observations(), r.Data.Fingerprint, r.Resume, r.Plan.Snapshot)
	r.best.answers = newShortAnswers(r.Work.Train, r.Data)
	if err := r.Engine.Refresh(); err != nil || !r.Resume.restoresAtStart() {
		return err
	}
	return r.finishResume()
}

// Close gives back what Check and Start took. The device stays open.
func (r *Run) Close() error {
	r.grader.Close()
	r.images.Close()
	errs := []error{r.scoring.close()}
	if r.Engine != nil {
		errs = append(errs, r.Engine.Close())
	}
	if r.Data != nil {
		errs = append(errs, r.Data.Close())
	}
	return errors.Join(append(errs, r.Model.closeWeights(), r.Model.originals.weights.Close())...)
}

// Train runs all steps and the last evaluation; see Job. RestoreBest follows it.
func (r *Run) Train(ctx context.Context, report Reporter) (Summary, error) {
	err := errors.Join(r.scoring.close(), r.ComputeReference(ctx, nil))
	if err == nil {
		err = r.Forgetting.PrepareReplay(ctx, orDiscard(nil))
	}
	if errors.Is(err, context.Canceled) {
		return Summary{Interrupted: true}, nil
	} else if err != nil {
		return Summary{}, err
	}
	j := Job{
		Settings: r.Work.Train, Engine: r.Engine, Device: r.dev, Train: r.Data.Train,
		HeldOut: r.Data.HeldOut, Report: report, trace: r.trace, run: r,
	}
	j.Settings.EvalFirst = j.Settings.EvaluatesFirst(j.HeldOut.Sources() > 0)
	return j.Run(ctx)
}

// Generate continues a prompt as the settings' sample says.
func (r *Run) Generate(ctx context.Context, prompt string, emit func([]byte)) error {
	tok := r.Data.Tokenizer
	ids, err := decode.EncodePrompt(tok, prompt, r.Plan.Decoding.CacheLen, r.Plan.Model.Vocab)
	if err != nil {
		return err
	}
	e, err := r.scoringEngine()
	if err != nil {
		return err
	}
	g := decode.NewTextGenerator(e, tok, r.Data.StopTokens(), r.Work.Train.Sample.Sampler())
	r.samples.timers.prompts.Attach(&g.Generator)
	reply, err := g.Continue(ctx, decode.Request{Prompt: ids, MaxTokens: r.Work.Train.Sample.Tokens, Seed: uint64(r.Work.Train.Seed)}, emit)
	if err == nil && reply.Finish == "" {
		return ErrSampleShortened
	}
	return err
}

// TrainableParams counts the parameters that the run trains, and that its checkpoints hold.
func (r *Run) TrainableParams() int64 { return imagefeed.TrainableParams(r.Plan.Options) }

// Outline says in a line what the run does.
func (r *Run) Outline() string {
	p, s := r.Plan, r.Work.Train
	size, of := r.Work.size(r.Data), ""
	if isPipeline(p) {
		of = fmt.Sprint(" on rank ", p.Rank)
	} else if p.Mesh.Size() > 1 {
		of = " per rank"
	}
	adapters := ""
	if p.Adapter != nil {
		base := ""
		if p.IsNF4() {
			base = ", on an NF4 base"
		} else if p.IsInt8() {
			base = ", on an int8 base"
		}
		adapters = fmt.Sprintf(" (%s in adapters%s)", count(float64(peft.TrainableParams(p.Adapter, p.Model))), base)
	}
	return fmt.Sprintf("%s parameters%s in %s, %s of %s, %s of memory%s, %s",
		count(float64(p.Model.NumParams()+imagefeed.TowerParams(p.Options))), adapters, s.Precision,
		text.Count(size.steps, "step"), size.shape, text.Bytes(p.Bytes()), of, describeDevices(r.Plan, r.info))
}

// Describe fills in what the run knows of its record.
func (r *Run) Describe(rec *record.Run) {
	i, d := r.info, r.Data
	rec.ISA, rec.Threads = record.Known(i.ISA), record.Known(i.Threads*r.Plan.Mesh.Size())
	if i.Threads == 0 {
		rec.Threads = record.Unknown[int]("the run uses GPUs")
	}
	r.Model.describe(&rec.Model, &r.Plan.Options, r.Work.Train.selection())
	replayExamples, replayTokens := d.Train.Replayed()
	rec.Data = record.Data{
		Fingerprint: record.Known(d.Fingerprint), HeldOutDigest: d.HeldOutDigest(), Files: d.OwnFiles(),
		Documents: record.Known(int64(d.Train.Documents() - replayExamples)), Tokens: record.Known(d.Train.Tokens() - replayTokens),
		ReplayExamples: replayExamples, ReplayTokens: replayTokens, ReplayPrompts: len(d.ReplayPrompts()),
		HeldOutDocuments: record.Known(int64(d.HeldOut.Documents())), HeldOutTokens: record.Known(d.HeldOut.Tokens()),
		SkippedRows: d.Stats.Skipped, TruncatedRows: d.Stats.Truncated, DroppedRows: d.Stats.Dropped,
		IncompleteRows: d.Stats.Incomplete, MarkedWrongRows: d.Stats.MarkedWrong, EnableThinking: string(r.thinking.trained()),
		LeakedHeldOutRows: d.Stats.LeakedHeldOut, TaskRows: d.Stats.TaskRows, LeakedTaskRows: d.Stats.LeakedTask,
	}
	r.describeHistory(&rec.Data)
	r.Forgetting.Describe(rec)
	rec.Data.Serving.Request = r.grader.EpisodeRequest()
	rec.Data.Serving.Agent = r.grader.Agent()
	if p := d.Prompts; p != nil {
		rec.Data.Documents, rec.Data.Tokens = record.Known(int64(len(p.Train))), record.Known(grpo.PromptTokens(p.Train))
		rec.Data.HeldOutDocuments, rec.Data.HeldOutTokens = record.Known(int64(len(p.HeldOut))), record.Known(grpo.PromptTokens(p.HeldOut))
	} else if d.Train.SharesPrefixes() && r.Work.Data.SharePrefixes {
		rec.Data.SavedTokens = record.Known(d.Train.SavedTokens())
	}
	if d.Prompts == nil && d.HeldOut.Documents() > 0 {
		rec.Data.HeldOutContent = d.HeldOut.ContentDigest()
	}
	rec.Data.Sources = nil
	for _, s := range d.Sources() {
		rec.Data.Sources = append(rec.Data.Sources, record.DataSource{
			Name: s.Name, Documents: s.Documents, HeldOutDocuments: s.HeldOutDocuments, TrainedTokens: s.TrainedTokens, Share: s.Share,
		})
	}
	rec.Seeds = map[string]uint64{"data": uint64(r.Work.Data.Seed), "train": uint64(r.Work.Train.Seed)}
}

// describeDevices names the ranks and what they compute on.
func describeDevices(p *fsdp.Plan, i device.Info) string {
	n := p.Mesh.Size()
	who := ""
	if n > 1 {
		who = fmt.Sprintf("%d ranks as %v (%s)", n, p.Mesh, p.Strategy)
	}
	switch {
	case i.Threads == 0 && n > 1: // a GPU is a rank's own
		return fmt.Sprintf("%s, each on %s (%s)", who, i.Name, i.ISA)
	case i.Threads == 0:
		return fmt.Sprintf("%s (%s)", i.Name, i.ISA)
	case n > 1:
		return fmt.Sprintf("%s of %s each, %s (%s)", who, text.Count(i.Threads, "thread"), i.Name, i.ISA)
	}
	return fmt.Sprintf("%s of %s (%s)", text.Count(i.Threads, "thread"), i.Name, i.ISA)
}
