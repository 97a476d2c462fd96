package peft

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

// peftConfig holds the supported fields of adapter_config.json.
type peftConfig struct {
	base, revision     string
	rank               int
	alpha, dropout     float64
	rsLoRA             bool
	rankPattern        patterns
	alphaPattern       patterns
	targets, excluded  selector
	parameters         selector // target_parameters, which is always a list
	saved              []string // modules_to_save
	layers             []int
	tokens             []int32            // the list form of trainable_token_indices
	tokensByLayer      map[string][]int32 // its other form
	peftType, taskType string
	bias               string
	initialization     json.RawMessage
}

// ignoredFields do not affect a trained adapter's output.
var ignoredFields = []string{
	"inference_mode", "peft_version", "auto_mapping", "megatron_core", "qalora_group_size",
	"ensure_weight_tying", "eva_config", "layers_pattern", "runtime_config", "modules_to_tie", "target_modules_to_tie",
}

// unsupportedFields change what an adapter computes, as do those that end in _config.
var unsupportedFields = []string{
	"use_dora", "lora_bias", "fan_in_fan_out", "layer_replication",
	"alora_invocation_tokens", "use_qalora", "use_bdlora",
}

// plainInitializations leave the base's weights unchanged, unlike PiSSA, OLoRA, CorDA and LoftQ.
var plainInitializations = []string{"true", "false", `"gaussian"`, `"eva"`, `"orthogonal"`}

const mergeFix = "merge the adapter with PEFT's merge_and_unload, and use the merged model"

// parseConfig reports all errors at once, each beginning with path and the field.
func parseConfig(content []byte, path string) (*peftConfig, error) {
	if err := hfcache.CheckPlaceholder(content); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var fields map[string]json.RawMessage
	content = textfile.Decode(content)
	if err := json.Unmarshal(content, &fields); err != nil || fields == nil {
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			line := 1 + bytes.Count(content[:max(syntax.Offset-1, 0)], []byte("\n"))
			return nil, fmt.Errorf("%s:%d: invalid JSON: %w; correct it, and save the file as UTF-8", path, line, err)
		}
		return nil, fmt.Errorf("%s is not a JSON object; save the adapter again", path)
	}
	c := &peftConfig{rank: 8, alpha: 8} // PEFT's defaults
	var errs []error
	bad := func(field, format string, args ...any) {
		errs = append(errs, fmt.Errorf("%s: %s: %s", path, field, fmt.Sprintf(format, args...)))
	}
	json.Unmarshal(fields["peft_type"], &c.peftType)
	if c.peftType == "" {
		return nil, fmt.Errorf("%s: peft_type is missing, so this is not in PEFT's format; save the adapter with PEFT's save_pretrained", path)
	} else if c.peftType != "LORA" {
		bad("peft_type", "%q is not supported, only \"LORA\"; %s", c.peftType, mergeFix)
		return nil, errs[0] // the other fields belong to that type
	}
	supported := c.fields()
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		value := compact(fields[name])
		field, ok := supported[name]
		switch {
		case value == "null" && (name == "r" || name == "lora_alpha"):
			bad(name, "null is not %s; restore the value that the adapter was trained with", field.want)
		case value == "null" || slices.Contains(ignoredFields, name) || strings.HasPrefix(name, "unsloth_"):
		case ok:
			if err := field.decode(fields[name]); errors.As(err, new(*json.UnmarshalTypeError)) {
				bad(name, "%.60s is not %s", value, field.want)
			} else if err != nil {
				bad(name, "%v", err)
			}
		case slices.Contains([]string{"false", `""`, "[]", "{}"}, value):
		case slices.Contains(unsupportedFields, name) || strings.HasSuffix(name, "_config"):
			bad(name, "%.60s is not supported; %s", value, mergeFix)
		default:
			bad(name, "unknown field; remove it if it does not change what the adapter computes, or else %s", mergeFix)
		}
	}
	if c.taskType != "" && c.taskType != "CAUSAL_LM" {
		bad("task_type", "%q is not supported; use an adapter of a causal language model", c.taskType)
	}
	if !slices.Contains([]string{"", "none", "all", "lora_only"}, c.bias) {
		bad("bias", "%q is not one of none, all and lora_only", c.bias)
	}
	if c.alpha == 0 && len(c.alphaPattern) == 0 {
		bad("lora_alpha", "0 turns the adapter off, so the model would be its base; set the value that it was trained with (verl's merger has written 0 in its place)")
	}
	if c.initialization != nil && !slices.Contains(plainInitializations, strings.ToLower(string(c.initialization))) {
		bad("init_lora_weights", "%s is not supported, because it changes the base's weights; %s", compact(c.initialization), mergeFix)
	}
	if c.rank < 1 {
		bad("r", "%d is below the minimum, 1", c.rank)
	}
	return c, errors.Join(errs...)
}

func compact(value json.RawMessage) string {
	var b bytes.Buffer
	_ = json.Compact(&b, value) // value has been parsed
	return b.String()
}

// field decodes one supported field.
type field struct {
	want   string
	decode func([]byte) error
}

// into decodes into the first of targets that has the value's type.
func into(want string, targets ...any) field {
	return field{want, func(value []byte) (err error) {
		for _, target := range targets {
			if err = json.Unmarshal(value, target); err == nil {
				break
			}
		}
		return err
	}}
}

func (c *peftConfig) fields() map[string]field {
	const names = "a list of module names or a regular expression"
	return map[string]field{
		"peft_type":               into("text", &c.peftType),
		"task_type":               into("text", &c.taskType),
		"base_model_name_or_path": into("text", &c.base),
		"revision":                into("text", &c.revision),
		"r":                       into("an integer", &c.rank),
		"lora_alpha":              into("a number", &c.alpha),
		"lora_dropout":            into("a number", &c.dropout),
		"use_rslora":              into("true or false", &c.rsLoRA),
		"rank_pattern":            into("an object of numbers", &c.rankPattern),
		"alpha_pattern":           into("an object of numbers", &c.alphaPattern),
		"target_modules":          into(names, &c.targets),
		"target_parameters":       into("a list of parameter names", &c.parameters.names),
		"exclude_modules":         into(names, &c.excluded),
		"modules_to_save":         into("a list of module names", &c.saved),
		"trainable_token_indices": into("a list of token ids, or an object of such lists", &c.tokens, &c.tokensByLayer),
		"bias":                    into("text", &c.bias),
		"init_lora_weights":       into("", &c.initialization),
		"layers_to_transform": {"a layer index or a list of them", func(value []byte) error {
			if value[0] != '[' {
				value = slices.Concat([]byte("["), value, []byte("]"))
			}
			return json.Unmarshal(value, &c.layers)
		}},
	}
}

// hyperparameters returns a module's rank and scale.
func (c *peftConfig) hyperparameters(module string) (rank int, scale float64) {
	r, alpha := c.rankPattern.lookup(module, float64(c.rank)), c.alphaPattern.lookup(module, c.alpha)
	if c.rsLoRA {
		return int(r), alpha / math.Sqrt(r)
	}
	return int(r), alpha / r
}

// selects reports whether PEFT adds an adapter to a module of a layer. hasTensors decides
// where an expression uses syntax that only Python has, such as lookahead.
func (c *peftConfig) selects(module string, layer int, hasTensors bool) bool {
	switch {
	case c.excluded.matches(module) || c.saves(module):
		return false
	case !c.targets.known || c.excluded.opaque:
		return hasTensors
	case len(c.layers) > 0 && c.targets.expression == nil && !slices.Contains(c.targets.names, module):
		return c.targets.matches(module) && slices.Contains(c.layers, layer)
	}
	return c.targets.matches(module)
}

// saves reports whether modules_to_save has a module, or one that contains it.
func (c *peftConfig) saves(module string) bool {
	return slices.ContainsFunc(c.saved, func(name string) bool { return strings.Contains("."+module+".", "."+name+".") })
}

// selector is a list of module names and suffixes, or an expression that matches whole names.
type selector struct {
	names      []string
	expression *regexp.Regexp
	known      bool // matches is PEFT's answer
	opaque     bool // the expression cannot be compiled here
	allLinear  bool // it also selects the linears outside the decoder, which names lacks
}

func (s *selector) UnmarshalJSON(value []byte) error {
	var text string
	if json.Unmarshal(value, &text) != nil {
		s.known = true
		return json.Unmarshal(value, &s.names)
	}
	if strings.EqualFold(text, AllLinear) {
		s.names, s.known = model.LinearNames(), true
		s.allLinear = true
		return nil
	}
	s.expression, _ = regexp.Compile("^(?:" + text + ")$")
	s.known, s.opaque = s.expression != nil, s.expression == nil
	return nil
}

func (s selector) matches(module string) bool {
	if s.expression != nil {
		return s.expression.MatchString(module)
	}
	return slices.ContainsFunc(s.names, func(name string) bool { return hasSuffix(module, name) })
}

// hasSuffix reports whether suffix is the module's name, or its end after a dot.
func hasSuffix(module, suffix string) bool {
	rest, ok := strings.CutSuffix(module, suffix)
	return ok && (rest == "" || strings.HasSuffix(rest, "."))
}

// patterns override a value for some modules. They are in file order, since the first match wins.
type patterns []pattern

type pattern struct {
	expression *regexp.Regexp
	value      float64
}

func (p *patterns) UnmarshalJSON(value []byte) error {
	var values map[string]*float64
	if err := json.Unmarshal(value, &values); err != nil {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(value))
	for token, err := d.Token(); err == nil; token, err = d.Token() {
		if key, ok := token.(string); ok { // all values are numbers
			if values[key] == nil {
				return fmt.Errorf("%q is null; give it a number, or remove it", key)
			}
			expression, err := regexp.Compile(`^(.*\.)?(` + key + `)$`)
			if err != nil {
				return fmt.Errorf("the expression %q is not supported; list the modules by name", key)
			}
			*p = append(*p, pattern{expression, *values[key]})
		}
	}
	return nil
}

func (p patterns) lookup(module string, otherwise float64) float64 {
	for _, x := range p {
		if x.expression.MatchString(module) {
			return x.value
		}
	}
	return otherwise
}
