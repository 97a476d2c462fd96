package starter

import "github.com/gofsdp/gofsdp/data"

// promptHoldout returns the share of a GRPO run's prompts to hold out. Copies of a prompt are held out
// together and evaluated once, so they count once.
func promptHoldout(prompts []*data.Prompt) float64 {
	distinct := map[string]bool{}
	for _, p := range prompts {
		distinct[p.Prompt] = true
	}
	return min(maxPromptHoldout, maxHeldOutPrompts/float64(len(distinct)))
}
