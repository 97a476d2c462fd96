package stepsize

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config"
)

// Key turns the choice on. BatchKey and LengthKey are chosen together, within MaxKey and MaxLengthKey.
const (
	Key          = "train.examples_per_step"
	MaxKey       = "train.max_examples_per_step"
	BatchKey     = "train.batch"
	LengthKey    = "data.sequence_length"
	MaxLengthKey = "data.max_sequence_length"

	rateKey     = "train.lr"
	warmupKey   = "train.warmup"
	evalKey     = "train.eval_every"
	patienceKey = "train.patience"
)

// Keys are configuration keys that a run derives.
type Keys []string

var allKeys = Keys{BatchKey, LengthKey, rateKey, warmupKey, evalKey, patienceKey}

// Derives reports whether train.examples_per_step can derive a key.
func Derives(key string) bool { return allKeys.Has(key) }

// Has reports whether key is one of k.
func (k Keys) Has(key string) bool { return slices.Contains(k, key) }

// Without returns the keys that have no value in v.
func (k Keys) Without(v Values) Keys {
	return slices.DeleteFunc(slices.Clone(k), func(key string) bool { return v[key] != "" })
}

// Omitted returns the keys that cfg leaves to the run. sources tells a default from the same
// value set explicitly; it is nil for a configuration built in Go.
func Omitted(cfg config.Config, sources map[string]config.Source) (omitted Keys) {
	if cfg.Train.ExamplesPerStep == 0 {
		return nil
	}
	var defaults config.Config
	config.Bind(&defaults)
	values, initial := ValuesOf(cfg), ValuesOf(defaults)
	for _, key := range allKeys {
		if key == warmupKey && cfg.Train.WarmupRatio > 0 {
			continue
		}
		decisive := key
		if key == LengthKey { // a written length is the minimum
			decisive = BatchKey
		}
		if values[decisive] == initial[decisive] && sources[decisive] == (config.Source{}) {
			omitted = append(omitted, key)
		}
	}
	return omitted
}

// Values are configuration values by key, in the syntax of --set.
type Values map[string]string

// ValuesOf returns the values of all keys that can be derived.
func ValuesOf(cfg config.Config) Values {
	t := cfg.Train
	return Values{
		BatchKey: strconv.Itoa(t.Batch), LengthKey: strconv.Itoa(cfg.Data.SequenceLength), rateKey: fmt.Sprint(t.LR),
		warmupKey: strconv.Itoa(t.Warmup), evalKey: strconv.Itoa(t.EvalEvery), patienceKey: strconv.Itoa(t.Patience),
	}
}

// Select returns those of values whose keys are in k. It omits any that is not a number.
func (k Keys) Select(values map[string]string) Values {
	selected := Values{}
	for _, key := range k {
		if _, err := strconv.ParseFloat(values[key], 64); err == nil {
			selected[key] = values[key]
		}
	}
	return selected
}

// Kept returns the values of k that a run with cfg takes from its checkpoint's settings.
// mayChange reports whether the user lets a key differ from those.
func (k Keys) Kept(cfg config.Config, saved map[string]string, mayChange func(key string) bool) Values {
	kept := k.Select(saved)
	cfg = kept.Apply(cfg)
	// The launcher rejects any of these changes that is not allowed.
	resized := mayChange(BatchKey) || saved[Key] != strconv.Itoa(cfg.Train.ExamplesPerStep) ||
		saved[LengthKey] != strconv.Itoa(cfg.Data.SequenceLength) ||
		cmp.Or(saved[MaxLengthKey], "0") != strconv.Itoa(cfg.Data.MaxSequenceLength) ||
		cmp.Or(saved[MaxKey], "0") != strconv.Itoa(cfg.Train.MaxExamplesPerStep)
	stale := Check(cfg) != nil
	maps.DeleteFunc(kept, func(key, _ string) bool {
		switch key {
		case BatchKey, LengthKey:
			return resized
		case evalKey, patienceKey: // they may change freely, but must suit the written keys
			return stale
		}
		return mayChange(key)
	})
	return kept
}

// Assume returns the largest batch that a run may choose, with one example per sequence. It stands
// in for data that was not read.
func (k Keys) Assume(cfg config.Config) Values {
	unit := cfg.Scaling.Workers * max(cfg.Train.MicroBatch, 1)
	return k.Select(Values{BatchKey: strconv.Itoa((cfg.Train.ExamplesPerStep + unit - 1) / unit * unit)})
}

// Apply returns cfg with the values in place. It never lowers the sequence length.
func (v Values) Apply(cfg config.Config) config.Config {
	out := cfg.With(v)
	out.Data.SequenceLength = max(out.Data.SequenceLength, cfg.Data.SequenceLength)
	return out
}

// String lists the values, such as "batch=1 sequence_length=256".
func (v Values) String() string {
	var words []string
	for _, key := range allKeys {
		if value, ok := v[key]; ok {
			_, name, _ := strings.Cut(key, ".")
			words = append(words, name+"="+value)
		}
	}
	return strings.Join(words, " ")
}
