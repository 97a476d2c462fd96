package train

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/train/roles"
	"github.com/gofsdp/gofsdp/model"
)

// adapterRun is the state of a LoRA run beyond its plan.
type adapterRun struct {
	initial      *peft.Adapter // the adapter that training continues; nil for a new one
	baseModel    model.Source  // the model's files, which are the base of initial
	baseDigest   string        // set by ModelDigests
	visionDigest string        // likewise
	tokenRows    []int32
}

// planAdapter replans a checked LoRA run if the settings alone do not describe its adapter:
// it continues one, or it trains token rows.
func (r *Run) planAdapter(env RankEnv, log func(string, ...any)) (err error) {
	if r.Plan.Adapter == nil {
		return nil
	}
	spec := *r.Plan.Adapter
	if spec.NF4 && r.initial == nil && r.usesWeightsByDefault() && hf.IsMerged(r.Model.Dir) {
		return fmt.Errorf("train.lora.base: %s is a merged adapter, and rounding it to NF4 undoes most of what that adapter learned%s",
			r.Model.Name, text.Remedies("set model to the adapter to continue it", "set train.lora.base to full", "set train.weights to load to round it anyway"))
	}
	if r.initial == nil {
		possible := r.Work.Train.allLinearSpec(r.Model.Config)
		warnOfSkippedMixers(&spec, possible, r.Model.Config, log)
		warnOfSkippedExperts(&spec, possible, r.Model.Config, log)
	} else {
		spec.Modules = r.initial.Spec.Modules
		spec.EmbedRows = r.initial.Spec.EmbedRows
		spec.HeadRows = r.initial.Spec.HeadRows
	}
	r.tokenRows = r.Work.TokenRows
	if !r.Work.Resuming {
		r.tokenRows = append(r.untrainedTokens(log), r.newTokens.IDs()...)
	}
	if r.initial == nil && len(r.tokenRows) == 0 {
		return nil
	}
	if !r.Plan.Trains(model.EmbedName) {
		spec.EmbedRows = union(spec.EmbedRows, r.tokenRows)
	}
	if cfg := r.Model.Config; !cfg.Tied && !r.Plan.Trains(cfg.HeadName()) {
		spec.HeadRows = union(spec.HeadRows, r.tokenRows)
	}
	o := r.Plan.Options
	o.Adapter = &spec
	if r.Plan, err = fsdp.NewPlan(o); err != nil {
		return err
	}
	return env.CheckFit(r.Plan, r.info)
}

// checkTokenRows returns the error that planAdapter would, for the token rows that are known without data or weights.
func (l LoRA) checkTokenRows(planned *fsdp.Options) error {
	o := *planned
	if !l.hasTokenRows || o.Adapter == nil || o.Trains(model.EmbedName) == o.Trains(o.Model.HeadName()) {
		return nil
	}
	o.Adapter = new(*o.Adapter)
	o.Adapter.EmbedRows = []int32{0}
	return o.CheckPipeline()
}

// union returns a followed by the rest of b.
func union(a, b []int32) []int32 {
	return slices.Concat(a, slices.DeleteFunc(slices.Clone(b), func(id int32) bool { return slices.Contains(a, id) }))
}

// TrainedTokens returns the tokens whose rows a LoRA run trains because the base never
// learned them. Resuming the run needs them as Work.TokenRows.
func (r *Run) TrainedTokens() []int32 { return r.tokenRows }

// initialAdapter returns the values with which training starts: those of the adapter that
// it continues, or else ones that leave the base's output unchanged.
func (r *Run) initialAdapter() (tensors peft.Tensors, err error) {
	spec, cfg := r.Plan.Adapter, r.Model.Config
	if r.initial == nil {
		tensors = peft.Initialize(spec, uint64(r.Work.Train.Seed))
	} else if tensors, err = r.initial.Load(); err != nil {
		return nil, err
	}
	read := r.newTokens.Initialize(r.initialWeights(r.weights), cfg)
	appendRows := func(name, table string, ids []int32) {
		for _, id := range ids[len(tensors[name])/cfg.Hidden:] {
			row := make([]float32, cfg.Hidden)
			if source, ok := r.rowCopies[id]; ok && table == cfg.HeadName() {
				id = source
			}
			read(table, int(id)*cfg.Hidden, row)
			tensors[name] = append(tensors[name], row...)
		}
	}
	appendRows(model.EmbedRowsName, model.EmbedName, spec.EmbedRows)
	appendRows(model.HeadRowsName, cfg.HeadName(), spec.HeadRows)
	return tensors, nil
}

// base identifies the frozen model.
func (r *Run) base() peft.Base {
	src := r.Model
	if r.initial != nil {
		src = r.baseModel
	}
	b := peft.BaseOf(src)
	b.Digest, b.VisionDigest = r.baseDigest, r.visionDigest
	if vocab := r.Model.Config.Vocab; vocab > r.baseModel.Config.Vocab {
		b.Vocab = vocab
	}
	if !r.loadsWeights() {
		b.Seed = new(uint64(r.Work.Train.Seed))
	}
	return b
}

// ExportAdapterTo writes the adapter of a LoRA run in PEFT's format, with the tokenizer
// files. It is collective, like ExportTo.
func (r *Run) ExportAdapterTo(create func(name string) (io.WriteCloser, error)) error {
	if r.Plan.Adapter == nil {
		return errors.New("the run trains no adapter; set train.lora.rank")
	}
	return r.exportAdapted(func(x peft.Export) error {
		if err := x.AddProcessorFiles(func() (string, error) { return r.baseModel.Dir, nil }); err != nil {
			return err
		}
		return x.Stream(create)
	})
}

// exportMerged streams the base's files through the adapter, so no rank holds the merged model.
func (r *Run) exportMerged(write func(hf.Export) error) error {
	return r.exportAdapted(func(x peft.Export) error {
		return r.withBase(func(base peft.ReadFunc) error {
			return write(x.Merged(base, func() error { r.tick(); return nil }))
		})
	})
}

// exportAdapted is exportTrained for a LoRA run.
func (r *Run) exportAdapted(write func(peft.Export) error) error {
	tensors, err := r.gatherer().adapter(r.Plan.Rank == 0)
	if err != nil {
		return err
	}
	return r.exportTrained(func(x hf.Export) error {
		return write(peft.Export{
			Spec: r.Plan.Adapter, Base: r.base(), Tensors: tensors, Dropout: r.Plan.Dropout,
			Saved: roles.Trained(&r.Plan.Options), ReadSaved: x.Weight, Model: x,
		})
	})
}
