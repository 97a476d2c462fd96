package fsdp

// ModelFLOPs returns the training work, as MFU counts it, of tokens computed rows of which
// targets have a target. The LM head and the last block's output projection and MLP run
// only on the latter. See model.Config.FLOPsPerToken for the conventions.
func (o *Options) ModelFLOPs(tokens, targets float64) float64 {
	c := o.Model
	trainedOnly := 6 * float64(c.Hidden) * float64(c.Vocab+c.Heads*c.HeadSize+3*c.MLP)
	return tokens*c.FLOPsPerToken(o.SeqLen) - (tokens-targets)*trainedOnly
}
