package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml/ast"
)

// recipe is a file's keys that gofsdp does not have.
type recipe struct {
	values         map[string]string // by the last part of the key; "" unless the value is a scalar
	foreign        []string          // the names that other trainers use
	known, unknown int               // numbers of keys
}

// recipeError returns one error for a file that was written for another trainer, and otherwise nil.
func (b *Binding) recipeError(pairs []*ast.MappingValueNode) error {
	const minUnknown, minForeign = 8, 3
	r := recipe{values: map[string]string{}}
	r.collect(b, "", pairs)
	if r.unknown < max(minUnknown, 2*r.known) || len(r.foreign) < minForeign {
		return nil
	}
	lines := []string{
		fmt.Sprintf("looks like another trainer's recipe: %d keys are unknown, such as %s", r.unknown, r.foreign[0]),
		"write a config with gofsdp init run.yaml --model MODEL --data FILE, and add:",
		"  for the batch: " + r.batch(),
		"  for the warm-up: " + r.warmup(),
	}
	if beta := r.klWeight(); beta > 0 {
		lines = append(lines, fmt.Sprintf("  for the KL term: --set train.grpo.beta=%g", beta))
	}
	lines = append(lines, "docs/migrating.md translates the other keys, and names the defaults that differ")
	return errors.New(strings.Join(lines, "\n"))
}

func (r *recipe) collect(b *Binding, prefix string, pairs []*ast.MappingValueNode) {
	for _, pair := range pairs {
		name, _ := plainKey(pair.Key)
		key := prefix + name
		if inner, _ := pairsOf(pair.Value); len(inner) > 0 {
			r.collect(b, key+".", inner)
			continue
		}
		if b.byKey[key] != nil {
			r.known++
			continue
		}
		r.unknown++
		name = key[strings.LastIndex(key, ".")+1:]
		if r.values[name] == "" && !strings.Contains("."+key, ".critic.") { // verl's critic repeats the actor's keys
			r.values[name], _, _ = scalar(pair.Value)
		}
		if adviceFor(name) != "" {
			r.foreign = append(r.foreign, name)
		}
	}
}

// number returns the first of the keys' values that is positive and of a plausible size, or 0.
func (r *recipe) number(names ...string) float64 {
	for _, name := range names {
		if x, err := strconv.ParseFloat(r.values[name], 64); err == nil && x > 0 && x < 1e9 {
			return x
		}
	}
	return 0
}

func (r *recipe) count(names ...string) int { return int(r.number(names...)) }

func (r *recipe) hasValue(value string, names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(r.values[name], value) })
}

// promptsPerStep returns the step size of a recipe for verl or its fork EasyR1, or 0.
func (r *recipe) promptsPerStep() int {
	if r.values["adv_estimator"] != "" {
		return r.count("ppo_mini_batch_size", "global_batch_size")
	}
	return r.count("ppo_mini_batch_size")
}

// klWeight returns the weight of the KL term in a GRPO recipe's loss, or 0 if the file does not determine it.
func (r *recipe) klWeight() float64 {
	const swiftDefault, verlDefault = 0.04, 0.001
	name, fallback := "kl_loss_coef", verlDefault
	switch {
	case r.hasValue("grpo", "rlhf_type"):
		name, fallback = "beta", swiftDefault
	case !r.hasValue("true", "use_kl_loss") || r.hasValue("true", "disable_kl"):
		return 0
	case r.count("global_batch_size") > 0: // EasyR1
		name = "kl_coef"
	}
	if r.values[name] == "" {
		return fallback
	}
	return r.number(name)
}

// updatesPerRollout returns the optimizer steps in each of verl's steps, or 1.
func (r *recipe) updatesPerRollout() int {
	if prompts := r.promptsPerStep(); prompts > 0 {
		return max(r.count("train_batch_size", "rollout_batch_size")/prompts, 1)
	}
	return 1
}

// batch returns the flags of init for the recipe's step size. A file does not say how many GPUs it ran on.
func (r *recipe) batch() string {
	if prompts := r.promptsPerStep(); prompts > 0 {
		return fmt.Sprintf("--set train.grpo.prompts_per_step=%d --set train.grpo.updates_per_rollout=%d", prompts, r.updatesPerRollout())
	} else if r.values["adv_estimator"] != "" {
		return "--set train.grpo.prompts_per_step=N, where N is the actor's ppo_mini_batch_size or global_batch_size"
	}
	size := batchFormula
	if global := r.count("global_batch_size", "train_batch_size"); global > 0 {
		size = strconv.Itoa(global)
	} else if perGPU := r.count("per_device_train_batch_size", "micro_batch_size"); perGPU > 0 {
		size = fmt.Sprintf("%d × the recipe's GPUs", perGPU*max(r.count("gradient_accumulation_steps"), 1))
	}
	objective := []string{"stage", "rl", "rlhf_type"}
	switch generations := r.count("num_generations"); {
	case generations > 0 || r.hasValue("grpo", objective...):
		return fmt.Sprintf("--set train.grpo.prompts_per_step=N, where N is %s / %d generations", size, cmp.Or(generations, 8))
	case r.hasValue("true", "packing", "sample_packing", "neat_packing"), r.hasValue("pt", "stage") && !r.hasValue("false", "packing"):
		return "--set train.batch=N --set data.share_prefixes=false, where N is " + size + "; both count packed sequences, so set data.sequence_length too"
	case r.hasValue("dpo", objective...) || r.number("pref_beta", "dpo_beta", "beta") > 0:
		return "--set train.batch=N --set train.max_examples_per_step=N, where N is " + size
	}
	return "--set train.examples_per_step=N, where N is " + size
}

// warmup returns the flag of init for the recipe's warm-up. In transformers, warmup_steps below 1 is a ratio.
func (r *recipe) warmup() string {
	steps := r.number("warmup_steps", "lr_warmup_steps")
	if ratio := cmp.Or(steps, r.number("warmup_ratio", "lr_warmup_steps_ratio", "lr_warmup_ratio")); steps < 1 && ratio > 0 {
		return fmt.Sprintf("--set train.warmup_ratio=%g", ratio)
	}
	return fmt.Sprintf("--set train.warmup=%d", int(steps)*r.updatesPerRollout())
}
