package config

import (
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
)

const unknownKey = "unknown key; "

// wholeNumberAdvice has our keys that are integers here and may be fractions in other trainers.
var wholeNumberAdvice = map[string]string{
	"train.epochs":     "for a part of an epoch, set train.steps",
	"train.warmup":     "for a share of the run, set train.warmup_ratio",
	"train.eval_every": "it counts steps, not a share of the run",
}

// foreignSections are the keys whose advice also covers those below them, such as filter_groups.enable.
var foreignSections = strings.Fields("filter_groups policy_loss multi_turn custom_reward_function reward_kwargs overlong_buffer overlong_buffer_cfg")

// evaluationSections repeat the names of training's keys, whose advice would change the training.
var evaluationSections = strings.Fields("val_kwargs val_override_config")

// sectionEquivalent is equivalentOf for the innermost part of key that is one of sections.
func (b *Binding) sectionEquivalent(key string, sections []string) string {
	for _, part := range slices.Backward(strings.Split(key, ".")) {
		if slices.Contains(sections, part) {
			return b.equivalentOf("", part)
		}
	}
	return ""
}

// equivalentOf returns the error text for an unknown key in a section that another trainer has, or "". It leaves
// a name that one of our own keys has to suggestSameName.
func (b *Binding) equivalentOf(section, name string) string {
	scope := trainerkeys.SFT
	objective := b.byKey["train.objective"]
	if section == "train.grpo" || section == "train.dpo" {
		scope = trainerkeys.Scope(strings.TrimPrefix(section, "train."))
	} else if objective != nil && (section == "train" || section == "") {
		scope = trainerkeys.Scope(objective.target.String())
	}
	advice := trainerkeys.Advice(name, scope)
	if strings.HasPrefix(name, "vllm_") {
		advice = trainerkeys.Advice("vllm", scope)
	}
	if scope == trainerkeys.GRPO && advice == trainerkeys.Advice("batch_size", scope) {
		advice = grpoBatchAdvice
	}
	isOurs := b.suggestSameName(name) != "" && !strings.Contains(advice, "."+name)
	if advice == "" || isOurs || b.hasSimilarKey(section, name) && strings.Contains(advice, "no such setting") {
		return ""
	}
	return unknownKey + advice
}

// hasSimilarKey reports whether a name may be a misspelling of one of a section's keys.
func (b *Binding) hasSimilarKey(section, name string) bool {
	f := b.root.find(section)
	return f != nil && slices.ContainsFunc(f.fields, func(f *field) bool { return nearest(name, []string{f.name}) != "" })
}

// fractionAdvice returns what to append to the error about a key's value if that is a fraction.
func fractionAdvice(key, value string) string {
	x, err := strconv.ParseFloat(value, 64)
	if advice := wholeNumberAdvice[key]; advice != "" && err == nil && x != float64(int64(x)) {
		return "; " + advice
	}
	return ""
}
