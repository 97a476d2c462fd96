package trainerkeys

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// OwnKey matches a key of gofsdp in a rule's text.
var OwnKey = lazyregexp.New(`\b(data|train|scaling|run)(\.\w+)+`)

// Advice returns what to do in gofsdp in place of a key of the rule.
func (r *Rule) Advice() string {
	hasAdvice := strings.HasPrefix(r.Text, "use ") || strings.Contains(r.Text, "; ")
	switch {
	case r.Text == "":
		return "use " + r.Target
	case r.Outcome != Copied && r.Outcome != Carried && !OwnKey.MatchString(r.Text) && !hasAdvice:
		return r.Text + "; remove the key"
	}
	return r.Text
}

// Advice returns what to do in gofsdp in place of another trainer's key, or "" if no table has it. name is a whole
// key, or the last part of a dotted one. If trainers give it different meanings, those for scope come first.
func Advice(name string, scope Scope) string {
	if key := findAnywhere(name, scope); key != nil {
		return key.Advice()
	}
	return ""
}

func findAnywhere(name string, scope Scope) (best *Key) {
	bestRank := 0
	for _, file := range tableNames {
		for _, alias := range tables()[file].aliases {
			if alias[0] == name {
				name = alias[1]
			}
		}
		for _, key := range tables()[file].keys {
			isPart := strings.Contains(name, "_") && strings.HasSuffix(key.Name, "."+name) // a single word could be anything
			if key.Name != name && !isPart {
				continue
			}
			rank := 1
			if key.Outcome != Unused {
				rank += 2
			}
			if key.AppliesTo(scope) {
				rank++
			}
			if rank > bestRank {
				best, bestRank = key, rank
			}
		}
	}
	return best
}

// Recognize returns the trainer that a file with these dotted keys was written for, or nil if none has most of them.
func Recognize(keys []string) *Trainer {
	const enough = 0.8
	var best *Trainer
	most := 0
	for _, t := range Trainers {
		known := 0
		for _, name := range keys {
			if t.Find(t.Current(name)) != nil {
				known++
			}
		}
		if known > most && float64(known) >= enough*float64(len(keys)) {
			best, most = t, known
		}
	}
	return best
}

// Command returns the trainer's command for a file with these keys, or without a file the start of its command for GRPO.
func (t *Trainer) Command(file string, keys []string) string {
	has := func(names ...string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(keys, name) })
	}
	switch {
	case t == Verl:
		return "python -m verl.trainer.main_ppo ARGUMENTS"
	case t == VerlSFT:
		return "python -m verl.trainer.sft_trainer ARGUMENTS"
	case t == MLX:
		return "mlx_lm lora --config " + file
	case t == EasyR1 && file == "":
		return "python -m verl.trainer.main ARGUMENTS"
	case t == EasyR1:
		return "python -m verl.trainer.main config=" + file
	case t == LLaMAFactory:
		return "llamafactory-cli train " + file
	case t == Swift && file == "":
		return "swift rlhf --rlhf_type grpo ARGUMENTS"
	case t == Swift && has("rlhf_type"):
		return "swift rlhf " + file
	case t == Swift:
		return "swift sft " + file
	case has("reward_funcs", "num_generations", "max_completion_length"):
		return "trl grpo --config " + file
	case has("beta"):
		return "trl dpo --config " + file
	}
	return "trl sft --config " + file
}

// Defaults returns our keys that a GRPO recipe sets by the trainer's defaults alone, with their values.
func (t *Trainer) Defaults() (settings [][2]string) {
	for _, key := range t.Keys() {
		if key.Target == "" || t.Find(key.Name, GRPO) != key {
			continue
		}
		if value, ok := key.Translate(key.Default); ok {
			settings = append(settings, [2]string{key.Target, value})
		}
	}
	return settings
}
