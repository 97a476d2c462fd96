package fsdp

import "strings"

// ModelFLOPs returns the training FLOPs, as MFU counts them, for a number of computed tokens and the
// number of those that have a target. The LM head and the last block's output projection and MLP
// count only for tokens with a target. A frozen weight counts 4 FLOPs per token rather than 6, or 2
// if the backward pass stops above it. See also model.Config.FLOPsPerToken.
func (o *Options) ModelFLOPs(tokens, targets float64) float64 {
	c := o.Model
	hidden, q, kv := float64(c.Hidden), float64(c.Heads*c.HeadSize), float64(c.KVHeads*c.HeadSize)
	head, tail := hidden*float64(c.Vocab), hidden*(q+3*float64(c.MLP))
	all, trainedOnly := c.FLOPsPerToken(o.SeqLen), 6*(head+tail)
	if o.Adapter != nil {
		attention := 6 * q * float64(o.SeqLen) // of one block
		all -= (all - float64(c.Layers)*attention) / 3
		all -= float64(o.firstTrainedBlock()) * (2*(tail+hidden*(q+2*kv)) + attention*2/3)
		trainedOnly = 4 * (head + tail)
		for _, m := range o.Adapter.Modules {
			flops := 6 * float64(m.Rank) * float64(m.In+m.Out)
			all += flops
			if m.Layer() == c.Layers-1 && (strings.Contains(m.Name, ".mlp.") || strings.HasSuffix(m.Name, ".o_proj")) {
				trainedOnly += flops
			}
		}
	}
	return tokens*all - (tokens-targets)*trainedOnly
}
