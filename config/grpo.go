package config

import (
	"fmt"
	"strings"
)

// The advice for GRPO settings of other trainers.
const (
	noKLTerm     = "GRPO has no KL term or reference model here, which equals TRL's default, beta: 0; remove the key, and lower train.lr to stay closer to the initial model"
	noTools      = "GRPO is single-turn here, and runs no tools or environments; remove the key"
	noVLLM       = "the training engine generates the completions itself, without vLLM; remove the key, and see train.grpo.generation_batch"
	onlyClipping = "the only correction for earlier weights is to clip each token's probability ratio; see train.grpo.epsilon and epsilon_high, and remove the key"
)

// grpoEquivalentOf is equivalentOf for vLLM's keys, and for names that mean something else without GRPO.
func (b *Binding) grpoEquivalentOf(section, name string) string {
	const unknown = "unknown key; "
	objective := b.byKey["train.objective"]
	isGRPO := section == "train.grpo" || section == "train" && objective != nil && objective.target.String() == "grpo"
	if strings.HasPrefix(name, "vllm_") {
		return unknown + noVLLM
	} else if !isGRPO {
		return ""
	}
	switch name {
	case "beta":
		return unknown + noKLTerm
	case "chat_template_kwargs":
		return unknown + "use train.grpo.enable_thinking"
	case "tools":
		return unknown + noTools
	case "delta":
		return unknown + onlyClipping
	case "top_p", "top_k", "min_p", "repetition_penalty", "generation_kwargs":
		return unknown + "GRPO samples from the whole distribution that it trains; remove the key, or lower train.grpo.temperature"
	case "loss_type", "multi_objective_aggregation", "top_entropy_quantile":
		return unknown + "the loss is always TRL's default, dapo: a mean over all completion tokens, from the weighted sum of the rewards; remove the key"
	}
	return ""
}

// checkGRPO returns the keys of other sections that conflict with train.objective: grpo.
func (c Config) checkGRPO() (errs []error) {
	if !c.Train.Generates() {
		return nil
	}
	if n := c.Train.GRPO.MaxCompletionLength; n >= c.Data.SequenceLength {
		errs = append(errs, fmt.Errorf("train.grpo.max_completion_length: %d tokens leave no room for a prompt in data.sequence_length (%d); lower it, or raise that", n, c.Data.SequenceLength))
	}
	return errs
}
