package train

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/model"
)

// LoRA selects the training of low-rank adapters on a frozen model.
type LoRA struct {
	Rank      int      `yaml:"rank" resume:"fixed" default:"0" min:"0" max:"4096" help:"Rank of the adapters, such as 16. 0 trains all weights, unless the model is an adapter, which is then trained further."`
	Alpha     float64  `yaml:"alpha" resume:"fixed" default:"0" min:"0" help:"The adapters' output is scaled by alpha / rank. 0 uses twice the rank."`
	Dropout   float64  `yaml:"dropout" resume:"fixed" default:"0" min:"0" max:"0.9" help:"Probability of dropping each input of the decoder's adapters in supervised training, such as 0.05. A later stage keeps that of its model's adapter."`
	Targets   []string `yaml:"targets" accepts:"string" resume:"fixed" default:"[]" help:"Projections that get adapters, such as q_proj, k_proj, v_proj, o_proj, gate_proj, up_proj and down_proj; in Qwen3.5's DeltaNet blocks, in_proj_qkv, in_proj_z, in_proj_b, in_proj_a and out_proj. In a mixture of experts, experts.gate_up_proj and experts.down_proj. An empty list, like all-linear, means every linear layer of the blocks except the routers, gate and shared_expert_gate."`
	Base      string   `yaml:"base" resume:"fixed" default:"auto" enum:"auto,full,int8,nf4" help:"How the frozen weights are held: full is train.precision; int8 quantizes a dense model's projections to 8 bits and multiplies in integers; nf4 quantizes them to 4 bits (QLoRA). auto is nf4 for an adapter that was trained with it, int8 for supervised training on text on CPUs if the first batch's losses agree, and otherwise full."`
	BaseModel string   `yaml:"base_model" input:"base" resume:"free" default:"" help:"For a model that is an adapter: its base, in place of the one that it records. A directory, a Hub name or an s3:// URI."`
	Merge     bool     `yaml:"merge" resume:"free" default:"true" help:"Besides adapter/, export the merged model/ if the disk has space for it."`

	// ResolveModel sets these.
	storedInBF16 bool `yaml:"-"` // see fsdp.Storage
	hasTokenRows bool `yaml:"-"` // for new tokens, or in the adapter that is continued
}

func (l LoRA) check() (errs []error) {
	for _, target := range l.Targets {
		if target != peft.AllLinear && !slices.Contains(model.LinearNames(), target) {
			errs = append(errs, fmt.Errorf("train.lora.targets: %q cannot have an adapter; choose among %s, or %s", target, strings.Join(model.LinearNames(), ", "), peft.AllLinear))
		}
	}
	return errs
}

// alpha is that of new adapters, or 0 for full fine-tuning.
func (l LoRA) alpha() float64 {
	if l.Rank == 0 {
		return 0
	}
	return cmp.Or(l.Alpha, 2*float64(l.Rank))
}

// Adaptation returns what the learning rate of any objective depends on in a run's adapters: their alpha, which is 0
// without adapters, and whether full weights train beside them. name is the run's local model, which may be an adapter.
func (s Settings) Adaptation(name string) (alpha float64, unfreezes bool, _ error) {
	dir := peft.Find(name)
	if dir == "" {
		return s.LoRA.alpha(), s.LoRA.Rank > 0 && len(s.Unfreeze) > 0, nil
	}
	folder, err := peft.OpenFolder(dir)
	if err != nil {
		return 0, false, err
	}
	return folder.PlainAlpha(), folder.SavesModules(), nil
}

// spec describes new adapters for a model. It is nil for full fine-tuning.
func (l LoRA) spec(cfg model.Config) *model.AdapterSpec {
	if l.Rank == 0 {
		return nil
	}
	return peft.NewSpec(cfg, l.Rank, l.alpha(), l.Targets)
}

func (l LoRA) quantized() bool { return l.Base == peft.NF4 || l.Base == peft.Int8 }

// mergesQuantized reports whether the export is an adapter merged with a base that the engine holds quantized.
func (l LoRA) mergesQuantized() bool { return l.Rank > 0 && l.Merge && l.quantized() }

// ResolveModel is model.Resolve for the model of a run, which may be an adapter. It then
// returns the adapter's base, and sets s.LoRA to plan an adapter that is at least as large.
// It also notes in s.LoRA whether the weights are stored in bf16, and resolves s.Export.
func (s *Settings) ResolveModel(name string) (model.Source, error) {
	m, err := s.resolveModel(name)
	return m.Source, err
}

func (s *Settings) resolveModel(name string) (InitialModel, error) {
	src, a, err := peft.Resolve(name, s.LoRA.BaseModel)
	switch {
	case err != nil:
	case a == nil:
		err = s.LoRA.checkUnused(src.Config, s.Infers())
	case s.Weights == "fresh":
		err = fmt.Errorf("train.weights: fresh would discard the adapter %s and its base; set it to auto, or name the base as the model", name)
	default:
		if err = a.CheckPlain("trained further"); err == nil {
			err = s.LoRA.adopt(a, src.Config)
		}
	}
	if err == nil && s.LoRA.Base == peft.Int8 {
		err = peft.CheckInt8("train.lora.base", src.Config)
	}
	s.Export = floats.ExportType(s.Export, s.BaseType(src))
	s.LoRA.storedInBF16 = err == nil && isStoredInBF16(src, s.Weights == "fresh")
	if err == nil {
		err = s.checkVisionModel(src, a)
	}
	m := s.newInitialModel(src, a)
	if err == nil {
		err = s.addTokens(&m)
	}
	if err != nil {
		return m, err
	}
	s.LoRA.hasTokenRows = len(m.newTokens) > 0 || a != nil && len(a.Spec.EmbedRows)+len(a.Spec.HeadRows) > 0
	return m, s.resolveParts(m)
}

// checkUnused rejects adapter settings in a run that trains all weights, and targets that only
// other models have. Inference can use an int8 base without an adapter.
func (l LoRA) checkUnused(cfg model.Config, infers bool) error {
	var errs []error
	check := func(key string, set bool) {
		if set && l.Rank == 0 {
			errs = append(errs, fmt.Errorf("train.lora.%s: has no effect, because train.lora.rank is 0; set a rank such as 16, or remove the key", key))
		}
	}
	check("alpha", l.Alpha != 0)
	check("dropout", l.Dropout != 0)
	check("targets", len(l.Targets) > 0)
	check("base", l.Base == peft.NF4 || l.Base == peft.Int8 && !infers)
	present := peft.ProjectionsOf(peft.NewSpec(cfg, 1, 1, model.LinearNames()))
	for _, target := range l.Targets {
		if slices.Contains(model.LinearNames(), target) && !slices.Contains(present, target) {
			errs = append(errs, fmt.Errorf("train.lora.targets: this model has no %s; choose among %s, or %s", target, strings.Join(present, ", "), peft.AllLinear))
		}
	}
	return errors.Join(errs...)
}

// adapts reports whether spec has an adapter on any linear with the given role.
func adapts(spec *model.AdapterSpec, cfg model.Config, role model.Role) bool {
	return len(peft.WithRole(spec, cfg, role).Modules) > 0
}

// allLinearSpec returns the new adapters that all-linear would give beside the patterns of Freeze and Unfreeze.
func (s Settings) allLinearSpec(cfg model.Config) *model.AdapterSpec {
	s.LoRA.Targets = nil
	return cmp.Or(s.PlanOptions(cfg, 1).Adapter, &model.AdapterSpec{})
}

// warnOfSkippedMixers warns if new adapters cover attention but no DeltaNet block, as the usual
// lists of targets do. possible is from allLinearSpec.
func warnOfSkippedMixers(spec, possible *model.AdapterSpec, cfg model.Config, log func(string, ...any)) {
	all := peft.WithRole(peft.NewSpec(cfg, 1, 1, nil), cfg, model.RoleDeltaNet)
	names := peft.ProjectionsOf(all)
	if adapts(possible, cfg, model.RoleDeltaNet) && adapts(spec, cfg, model.RoleAttention) && !adapts(spec, cfg, model.RoleDeltaNet) {
		log("warning: train.lora.targets: %d of the model's %d blocks have Gated DeltaNet in place of attention, and it gets no adapter:\n  - add %s\n  - or use %s",
			len(all.Modules)/len(names), cfg.Layers, strings.Join(names, ", "), peft.AllLinear)
	}
}

// warnOfSkippedExperts warns if new adapters cover the shared expert but no routed one, as the usual
// lists of targets do. possible is from allLinearSpec.
func warnOfSkippedExperts(spec, possible *model.AdapterSpec, cfg model.Config, log func(string, ...any)) {
	if adapts(possible, cfg, model.RoleRoutedExperts) &&
		adapts(spec, cfg, model.RoleSharedExpert) && !adapts(spec, cfg, model.RoleRoutedExperts) {
		log("warning: train.lora.targets: only the shared expert gets adapters, not the routed ones:\n  - add experts.gate_up_proj and experts.down_proj\n  - or use %s", peft.AllLinear)
	}
}

// adopt takes the settings of an adapter that is trained further. Those that are set must agree with it.
func (l *LoRA) adopt(a *peft.Adapter, cfg model.Config) error {
	var errs []error
	fix := "remove the key, or name a merged model to start a new adapter"
	if a.Base.IsNF4() || l.Base == peft.NF4 { // quantizing a merged model would undo the adapter
		fix = "remove the key, or start a new adapter on a merged model with train.lora.base: full"
	}
	conflict := func(key string, set, has any) {
		errs = append(errs, fmt.Errorf("train.lora.%s: %v differs from %v in the adapter %s, which training continues; %s", key, set, has, a.Dir, fix))
	}
	var ranks []int
	var alphas []float64
	for _, m := range a.Spec.Modules {
		ranks = append(ranks, m.Rank)
		alphas = append(alphas, peft.Alpha(m))
		if m.Experts > 0 {
			ranks = append(ranks, m.Rank*cfg.Experts.Chosen) // the rank of which NewSpec gives experts this much
		}
	}
	targets := peft.ProjectionsOf(a.Spec)
	if l.Rank != 0 && l.Rank != a.Rank() && !slices.Contains(ranks, l.Rank) {
		conflict("rank", l.Rank, ranks[0])
	}
	if l.Alpha != 0 && l.Alpha != a.Alpha() && !slices.Contains(alphas, l.Alpha) {
		conflict("alpha", l.Alpha, a.Alpha())
	}
	if len(l.Targets) > 0 && !slices.Equal(peft.ProjectionsOf(peft.NewSpec(cfg, 1, 1, l.Targets)), targets) {
		conflict("targets", l.Targets, targets)
	}
	if l.Base != peft.Full && l.Base != peft.Int8 && a.Base.IsNF4() {
		l.Base = peft.NF4
	}
	l.Rank, l.Targets = slices.Max(ranks), targets
	return errors.Join(errs...)
}
