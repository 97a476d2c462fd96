package fsdp

// With Options.SkipPadding, a micro-batch may be mostly padding, so the blocks run only on the rows
// before its trailing padding. Their activations are undefined beyond those rows. The gradient of the
// residual stream is zero there, as the embedding needs, because the last block scatters it into all
// rows and the others update it in place.
//
// GPUs run all rows, because they would need kernel arguments and CUDA graphs for every length. So do
// a Pipeline's stages, whose hosts do not see each other's batches.

// inBlock marks the steps that emit emits as able to skip padding.
func (b *builder) inBlock(emit func()) {
	b.padded = b.plan.SkipPadding || b.plan.VariableBatch
	emit()
	b.padded = false
}

// canSkipPadding reports whether the device allows an operation to be replaced between runs.
func (e *Engine) canSkipPadding() bool {
	_, lists := e.queues[Computing].(batchLauncher)
	return !lists && e.dev.Info().Kind == "cpu"
}

// usedRows returns how many rows of the staged batch b the blocks must compute: whole sequences, or a
// prefix of the first that cuts no subtree. They include the rows of the row-count bucket.
func (e *Engine) usedRows(b Batch) int {
	p, n := e.Plan, len(b.IDs)
	if p.SharePrefixes && b.End == nil {
		return n // feed extends every subtree to the end of its sequence
	}
	for n > p.bucketSize(e.bucket) && b.Targets[n-1] < 0 {
		n--
	}
	if n > p.SeqLen {
		return roundUp(n, p.SeqLen)
	}
	for row := 0; b.End != nil && row < n; row++ {
		n = max(n, int(b.End[row]))
	}
	return n
}

// skipPadding makes a program's blocks run on the first n rows. It creates the operations anew, since
// binding all blocks for every length would take more memory than a small model's activations. Scratch
// operands keep their full size.
func (e *Engine) skipPadding(prog *Program, n int) {
	if e.bound[prog] == nil {
		return
	}
	p, ops := e.Plan, e.bound[prog].ops
	for i := range ops {
		if o := &ops[i]; o.onAllRows != nil {
			o.Op = truncate(o.onAllRows, n, p.Seqs*p.SeqLen)
		}
	}
}
