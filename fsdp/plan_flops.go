package fsdp

// ModelFLOPs returns the training FLOPs, as MFU counts them, for a number of computed tokens and the
// number of those that have a target. It corrects model.Config.FLOPsPerToken in two ways. The LM head,
// and the last block from its mixer's output projection on, count only for tokens with a target. A
// frozen weight counts 4 FLOPs per token rather than 6, or 2 if the backward pass stops above it.
func (o *Options) ModelFLOPs(tokens, targets float64) float64 {
	c, first := o.Model, o.firstTrainedBlock()
	perWeight := 6.0
	all := c.FLOPsPerToken(o.SeqLen)
	ranks := map[string]int{}
	if o.Adapter != nil {
		perWeight, all = 4, all-c.FLOPsPerToken(0)/3
		for _, m := range o.Adapter.Modules {
			ranks[m.Name] = m.Rank
		}
	}
	rate := func(param string) float64 {
		if o.freezesDecoder() && !o.Trains(param) {
			return 4
		}
		return 6
	}
	head := float64(c.Hidden) * float64(c.Vocab)
	targetsOnly := rate(c.HeadName()) * head
	all += targetsOnly - perWeight*head
	for layer := range c.Layers {
		for half, s := range c.Sublayers(layer) {
			if layer < first {
				all -= 2 * float64(s.ContextFLOPs) * float64(o.SeqLen)
			}
			for i, l := range s.Linears {
				weights, adapter := float64(l.ActiveParams()), 6*float64(max(l.Chosen, 1)*ranks[l.Name])*float64(l.In+l.Out)
				flops := rate(l.Weight()) * weights
				if layer < first {
					flops = 2 * weights
				}
				all += adapter + flops - perWeight*weights
				if layer == c.Layers-1 && (half == 1 || i == len(s.Linears)-1) {
					targetsOnly += flops + adapter
				}
			}
		}
	}
	return tokens*all - (tokens-targets)*targetsOnly
}

// flopRates splits ModelFLOPs into those of a row without context, of a target, and of each key that a row attends to.
type flopRates struct{ row, target, key float64 }

func (o *Options) flopRates() flopRates {
	short := *o
	short.SeqLen = 0
	rates := flopRates{row: short.ModelFLOPs(1, 0), target: short.ModelFLOPs(0, 1)}
	short.SeqLen = 2 // the mean row attends to half of its sequence
	rates.key = short.ModelFLOPs(1, 0) - rates.row
	return rates
}
