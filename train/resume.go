package train

import (
	"maps"
	"slices"

	"github.com/gofsdp/gofsdp/checkpoint"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/modelfile/adapter"
)

// Resume is the state from which a run continues.
type Resume struct {
	Summary    Summary // of the completed steps
	TaskBefore []byte  // from Run.TaskBefore
	Best       []byte  // from Run.Best
	// BaseReplies is from Run.BaseReplies.
	BaseReplies []byte
	// Read fills dst with a parameter's saved state, starting at element first.
	Read func(s fsdp.State, param string, first int, dst []float32) error
	// Fresh says that the run began with random weights; see Settings.ExportRounding.
	Fresh bool
	// Layout is from Run.Layout. If it needs its source, the run's model must have its weights.
	Layout checkpoint.Layout
	// HasComputeWeights says that Read also has fsdp.ComputeWeights.
	HasComputeWeights bool
	// ReadReference fills dst with what Run.Reference returned. Only DPO calls it.
	ReadReference func(dst []float32) error
	// NewPairs says that a DPO run continues on other pairs, for which the saved reference is of no use.
	// Start then loads the initial weights, and Run.ComputeReference calls Read after its pass.
	NewPairs bool
}

// restoresAtStart reports whether Start loads the saved state.
func (r *Run) restoresAtStart() bool { return r.Resume != nil && !r.Resume.NewPairs }

// replaceInitialWeights loads the saved state into a started run. It is collective.
func (r *Run) replaceInitialWeights() error {
	if err := r.restore(fsdp.MasterWeights, r.resumedWeights()); err != nil {
		return err
	}
	if err := r.barrier(); err != nil {
		return err
	}
	if err := r.Engine.Refresh(); err != nil {
		return err
	}
	return r.restoreOptimizer()
}

// restore loads this rank's part of a saved state into the state s.
func (r *Run) restore(s, saved fsdp.State) error {
	buffer := make([]float32, pieceLen)
	for _, p := range r.Plan.Trainable() {
		if err := r.restoreTensor(s, saved, p.Name, buffer); err != nil {
			return err
		}
	}
	return nil
}

// resumedWeights returns the saved state from which Refresh derives the compute weights.
func (r *Run) resumedWeights() fsdp.State {
	if r.Resume.HasComputeWeights && slices.Contains(r.Plan.States(), fsdp.ComputeWeights) {
		return fsdp.ComputeWeights
	}
	return fsdp.MasterWeights
}

// restoreTensor reads into the engine's memory, or through buffer if that is on a GPU.
func (r *Run) restoreTensor(s, saved fsdp.State, param string, buffer []float32) error {
	first, n := r.Engine.Owned(param)
	inPlace := r.Engine.HostState(s, param)
	for at := 0; at < n; at += len(buffer) {
		values := buffer[:min(len(buffer), n-at)]
		if inPlace != nil {
			values = inPlace[at : at+len(values)]
		}
		err := r.Resume.Read(saved, param, first+at, values)
		if err == nil && inPlace == nil {
			err = r.Engine.WriteState(s, param, first+at, values)
		}
		if err != nil {
			return err
		}
		r.tick()
	}
	return nil
}

// restoreOptimizer completes a resume once the compute weights are in place. It is collective.
func (r *Run) restoreOptimizer() error {
	if r.Plan.Optimizer.Stochastic {
		if err := r.replayRounding(); err != nil {
			return err
		}
	}
	for _, s := range r.resumedStates() {
		saved := s
		if s == fsdp.SnapshotComputeWeights && !r.Resume.HasComputeWeights { // the checkpoint is not compressed
			saved = fsdp.SnapshotWeights
		}
		if err := r.restore(s, saved); err != nil {
			return err
		}
	}
	if err := r.reference.restore(r.Resume); err != nil {
		return err
	}
	return r.barrier()
}

// replayRounding recreates the stochastically rounded bf16 weights, which are not saved.
// They depend only on the master weights and the step number, so repeating the last
// update with a zero gradient and learning rate gives the same bits.
func (r *Run) replayRounding() error {
	b := newBatch(r.Plan.Seqs, r.Plan.SeqLen)
	for i := range r.Plan.Seqs {
		b.pack(i).Pad(0, 0)
	}
	for m := range r.Plan.MicroBatches {
		if err := r.Engine.MicroBatch(b.Batch, 1, m == 0); err != nil {
			return err
		}
	}
	if _, err := r.Engine.Agree(0, false); err != nil {
		return err
	}
	return r.Engine.Update(fsdp.Hyper{Step: r.Resume.Summary.Steps})
}

// Companions returns the files that a checkpoint has beside its tensors, by name: those of an
// export, and the configuration of a LoRA run's adapter.
func (r *Run) Companions() (map[string][]byte, error) {
	x := checkpoint.Export{Config: r.Model.Config}
	if err := r.exportTokenizer(&x); err != nil {
		return nil, err
	}
	files, err := x.Companions()
	if spec := r.Plan.Adapter; spec != nil && err == nil {
		maps.Copy(files, adapter.ConfigFiles(spec, r.base(), r.Model.Config, false)) // tensors are saved under their plain names
	}
	return files, err
}
