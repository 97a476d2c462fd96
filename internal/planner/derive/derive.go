// Package derive owns the settings that a configuration leaves to its run. An omitted key takes the checkpoint's value
// (Open.Keep), or else the one that Resolve derives, which for a later stage may be that of the model's training.
// Package autoplan then searches for the keys of strategy: auto. File records the values.
package derive

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// Open lists the settings that a configuration leaves out.
type Open struct {
	Given    map[string]config.Source // the keys that have a value
	Complete bool                     // the configuration was built in Go, where a default may be meant
	Inherits []string                 // taken from the training of the model, if that had them
	Defaults []string                 // left to package defaults
	Omitted  stepsize.Keys            // derived from train.examples_per_step
	Grows    bool                     // see config.Config.GrowsSequences; package defaults does that too
	Free     predict.Setting          // chosen by the search for a plan
	Unset    predict.Setting          // what Free would be under strategy: auto
}

// FindOpen returns what cfg leaves out. sources tells a default from the same value set explicitly. It is
// nil for a configuration built in Go, whose defaults count as given, except the rate of DPO and GRPO, for which
// the default is never meant.
func FindOpen(cfg config.Config, sources map[string]config.Source) Open {
	return findOpen(cfg, cfg.Given(sources), sources == nil)
}

func findOpen(cfg config.Config, given map[string]config.Source, complete bool) Open {
	o := Open{Given: given, Complete: complete, Omitted: stepsize.Omitted(cfg, given), Grows: cfg.GrowsSequences()}
	o.Free, o.Unset = autoplan.Free(cfg, given), autoplan.Unset(cfg, given)
	o.Defaults = slices.DeleteFunc(cfg.Omitted(given), func(key string) bool {
		return complete && (key != "train.lr" || cfg.Train.Supervised()) || key != stepsize.LengthKey && o.Omitted.Has(key)
	})
	if !complete {
		o.Inherits = trained.OpenKeys(cfg, given)
	}
	return o
}

// HasChoices reports whether Choose has any key to choose.
func (o Open) HasChoices() bool { return len(o.Inherits)+len(o.Defaults) > 0 || o.Grows }

// WithKept returns the configuration and its open settings after the result of Keep.
func (o Open) WithKept(cfg config.Config, kept map[string]string) (config.Config, Open) {
	cfg = cfg.With(kept)
	return cfg, findOpen(cfg, o.givenWith(kept, "the checkpoint"), o.Complete)
}

// Choose is the first step of Resolve. It returns the values that init would give to o.Inherits and o.Defaults.
// local and log are as in Request.
func (o Open) Choose(ctx context.Context, cfg, local config.Config, log func(string, ...any)) (defaults.Choice, error) {
	ctx = progress.WithLog(ctx, log)
	var stage trained.Stage
	var err error
	if len(o.Inherits) > 0 {
		if stage, err = trained.Load(ctx, cfg.Model, local.Model).Inherit(ctx, local, o.Inherits); err != nil {
			return defaults.Choice{}, err
		}
	}
	choice, err := o.chooseDefaults(ctx, cfg.With(stage.Values), local.With(stage.Values), stage.Values)
	if err != nil {
		return choice, err
	}
	for key, value := range stage.Values {
		choice.Values[key], choice.Reasons[key] = value, trained.Reason
	}
	choice.Notes = append(choice.Notes, stage.Notes...)
	return choice, nil
}

func (o Open) chooseDefaults(ctx context.Context, cfg, local config.Config, inherited map[string]string) (defaults.Choice, error) {
	if len(o.Defaults) == 0 && !o.Grows {
		return defaults.Choice{Values: map[string]string{}, Reasons: map[string]string{}}, nil
	}
	fixed := map[string]bool{}
	for key := range o.givenWith(inherited, "the model") {
		fixed[key] = true
	}
	if o.Complete {
		for _, key := range config.DerivedKeys() {
			fixed[key] = !slices.Contains(o.Defaults, key)
		}
	}
	return defaults.Choose(ctx, defaults.Run{Config: cfg, Local: local, Fixed: fixed, Omitted: o.Defaults})
}

// WithDefaults returns the configuration and its open settings after the result of Choose.
func (o Open) WithDefaults(cfg config.Config, c defaults.Choice) (config.Config, Open) {
	cfg = cfg.With(c.Values)
	o.Given, o.Inherits, o.Defaults = o.givenWith(c.Values, "the run"), nil, nil
	o.Omitted, o.Grows = stepsize.Omitted(cfg, o.Given), false
	return cfg, o
}

// WithSteps returns the open settings after Values.Steps.
func (o Open) WithSteps(v stepsize.Values) Open {
	o.Given, o.Omitted = o.givenWith(v, "the run"), nil
	return o
}

func (o Open) givenWith(values map[string]string, origin string) map[string]config.Source {
	given := map[string]config.Source{}
	maps.Copy(given, o.Given)
	for key := range values {
		given[key] = config.Source{Name: origin}
	}
	return given
}

// Values are the derived values that a run records and keeps when it restarts.
type Values struct {
	Precision, ReduceDType string           `json:",omitempty"` // "" unless the configuration has auto
	Base                   string           `json:",omitempty"` // "" unless auto has chosen int8, or fallen back from it
	Defaults               *defaults.Choice `json:",omitempty"` // of Open.Inherits and Open.Defaults
	Steps                  stepsize.Values  `json:",omitempty"` // of Open.Omitted
}

// IsZero reports whether nothing was derived.
func (v Values) IsZero() bool {
	return v.Precision == "" && v.ReduceDType == "" && v.Base == "" && v.Defaults == nil && len(v.Steps) == 0
}

// Set puts the values into cfg.
func (v Values) Set(cfg *config.Config) {
	if v.Defaults != nil {
		*cfg = cfg.With(v.Defaults.Values)
	}
	sized, sharding := v.Steps.Apply(*cfg), &cfg.Scaling.Sharding
	cfg.Train, cfg.Data.SequenceLength = sized.Train, sized.Data.SequenceLength
	cfg.Train.Precision, sharding.ReduceDType = cmp.Or(v.Precision, cfg.Train.Precision), cmp.Or(v.ReduceDType, sharding.ReduceDType)
	cfg.Train.LoRA.Base = cmp.Or(v.Base, cfg.Train.LoRA.Base)
}

// MayChange reports whether run.checkpoint.allow_changes lets a key differ from the checkpoint's.
func MayChange(cfg *config.Config, key string) bool {
	isSeparator := func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(`,[]"'`, r) } // --set takes other lists as [a, b]
	return slices.Contains(strings.FieldsFunc(cfg.Run.Checkpoint.AllowChanges, isSeparator), key)
}
