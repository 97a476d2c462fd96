package peft

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/model"
)

// AllLinear is PEFT's name for every linear that a sublayer declares. Here it includes routed experts, and no router.
const AllLinear = "all-linear"

const (
	embedModule = "model.embed_tokens"
	headModule  = "lm_head"
)

// projection is a module of a model that can have an adapter.
type projection struct {
	model.AdapterModule // without rank and scale
	layer               int
	linear              model.Linear
}

func projections(cfg model.Config) (list []projection) {
	for layer := range cfg.Layers {
		for _, l := range cfg.Linears(layer) {
			m := model.AdapterModule{Name: l.Name, In: l.In, Out: l.Out, Experts: l.Experts, ChoosesExperts: l.Role == model.RoleRouter}
			list = append(list, projection{m, layer, l})
		}
	}
	return list
}

func leaf(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

// NewSpec describes new adapters on the linears with the given short names, in every block that
// has them. No targets, like AllLinear, means all linears but the routers. A token's experts share
// the rank, so each gets a part of it, with the same scale.
func NewSpec(cfg model.Config, rank int, alpha float64, targets []string) *model.AdapterSpec {
	spec, all := &model.AdapterSpec{}, len(targets) == 0 || slices.Contains(targets, AllLinear)
	for _, p := range projections(cfg) {
		if all && !p.linear.Router || slices.Contains(targets, p.ShortName()) {
			p.Rank, p.Scale = max(rank/max(p.linear.Chosen, 1), 1), alpha/float64(rank)
			spec.Modules = append(spec.Modules, p.AdapterModule)
		}
	}
	return spec
}

// WithRole returns the adapters of spec that are on linears with the given role.
func WithRole(spec *model.AdapterSpec, cfg model.Config, role model.Role) *model.AdapterSpec {
	roles := map[string]model.Role{}
	for _, p := range projections(cfg) {
		roles[p.Name] = p.linear.Role
	}
	hasOtherRole := func(m model.AdapterModule) bool { return roles[m.Name] != role }
	return &model.AdapterSpec{Modules: slices.DeleteFunc(slices.Clone(spec.Modules), hasOtherRole)}
}

// TrainableParams counts the parameters of spec or, if that is nil, of the whole model.
func TrainableParams(spec *model.AdapterSpec, cfg model.Config) (n int64) {
	if spec == nil {
		return cfg.NumParams()
	}
	for _, t := range spec.Tensors(cfg.Hidden) {
		n += int64(t.Len())
	}
	return n
}

// maxRank keeps the sizes of an adapter's tensors from overflowing.
const maxRank = 1 << 16

func rankError(module string, rank int) error {
	return fmt.Errorf("r, rank_pattern: the rank of %s is %d, which is not between 1 and %d", module, rank, maxRank)
}

// contents is what the names of an adapter's tensors show of the model that PEFT saw.
type contents struct {
	has       func(tensor string) bool // by its name in a text-only model
	nested    bool                     // the model was multimodal
	perExpert bool                     // each expert had its own modules
	tower     []model.AdapterModule    // the adapters on the vision encoder
}

// spec returns the adapters that PEFT would add to a model. Each error begins with a field.
func (c *peftConfig) spec(cfg model.Config, file contents) (*model.AdapterSpec, []error) {
	var errs []error
	spec, nested := &model.AdapterSpec{}, file.nested
	trainsBiases := c.bias == "all" && cfg.QKVBias
	for _, p := range projections(cfg) {
		if pairs := c.expertPairs(p.AdapterModule, file); len(pairs) > 0 {
			m, err := stackedModule(p.AdapterModule, pairs)
			if err != nil {
				return nil, []error{err}
			}
			spec.Modules = append(spec.Modules, m)
			continue
		}
		name, stored := layout.Rename(p.Name, nested), file.has(p.A()) || file.has(p.B())
		isModule := !isParameter(p.AdapterModule) || p.linear.Router && stored // a router is one under transformers 4
		if weight := layout.Rename(p.Weight(), nested); c.parameters.matches(weight) {
			name = weight
		} else if !isModule || !c.selects(name, p.layer, stored) {
			continue
		}
		trainsBiases = trainsBiases || c.bias == "lora_only" && p.linear.Bias
		if p.Rank, p.Scale = c.hyperparameters(name); p.Rank < 1 || p.Rank > maxRank {
			return nil, []error{rankError(name, p.Rank)}
		}
		spec.Modules = append(spec.Modules, p.AdapterModule)
	}
	spec.Modules = append(spec.Modules, file.tower...)
	if trainsBiases {
		errs = append(errs, fmt.Errorf("bias: %q trains this model's query, key and value biases, which is not supported; %s", c.bias, mergeFix))
	}
	if len(spec.Modules) == 0 && !c.targets.matches(headModule) && !c.targets.matches(layout.Rename(embedModule, nested)) {
		errs = append(errs, fmt.Errorf("target_modules: selects none of the model's projections (%s); check that the adapter belongs to this base", strings.Join(ProjectionsOf(NewSpec(cfg, 1, 1, nil)), ", ")))
	}
	if err := c.setTokenRows(spec, cfg); err != nil {
		errs = append(errs, fmt.Errorf("trainable_token_indices: %w", err))
	}
	return spec, errs
}

func (c *peftConfig) setTokenRows(spec *model.AdapterSpec, cfg model.Config) error {
	spec.EmbedRows = c.tokens
	for _, layer := range slices.Sorted(maps.Keys(c.tokensByLayer)) {
		switch ids := c.tokensByLayer[layer]; {
		case hasSuffix(embedModule, layer), hasSuffix(layout.Rename(embedModule, true), layer):
			spec.EmbedRows = ids
		case layer == headModule:
			spec.HeadRows = ids
		default:
			return fmt.Errorf("%q is neither embed_tokens nor lm_head; %s", layer, mergeFix)
		}
	}
	if cfg.Tied && len(spec.HeadRows) > 0 {
		return errors.New("separate rows of lm_head are not supported, because the model ties it to the embedding; " + mergeFix)
	}
	for _, ids := range [][]int32{spec.EmbedRows, spec.HeadRows} {
		for i, id := range ids {
			if id < 0 || int(id) >= cfg.Vocab {
				return fmt.Errorf("token %d is outside the base's vocabulary of %d; save the resized base, and name it in base_model_name_or_path", id, cfg.Vocab)
			}
			if slices.Contains(ids[:i], id) {
				return fmt.Errorf("token %d is listed twice; %s", id, mergeFix)
			}
		}
	}
	return nil
}
