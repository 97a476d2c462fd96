package report

import "fmt"

// lossRose reports whether an earlier step had a clearly lower held-out loss than the last.
func (r *run) lossRose() bool { return 0 < r.BestStep && r.BestStep < r.steps() }

// exportedBest reports whether that step was exported. The record's results then describe it.
func (r *run) exportedBest() bool { return r.lossRose() && r.ExportedStep == r.BestStep }

// exportedWeights names the weights that the record's results describe.
func (r *run) exportedWeights() string {
	if r.exportedBest() {
		return fmt.Sprintf("step %d, chosen as the best", r.BestStep)
	}
	return "final weights"
}

// salvageNote returns a sentence to append to the evidence, if a run that diverged exported its best step.
func (r *run) salvageNote() string {
	if r.BestStep == 0 || r.ExportedStep != r.BestStep {
		return ""
	}
	best := "lowest held-out loss"
	if r.isGRPO() {
		best = "highest held-out reward"
	}
	return fmt.Sprintf(" Step %d, which had the %s, was exported.", r.BestStep, best)
}

// bestStepNote returns a sentence to append to the evidence, if the held-out loss rose.
func (r *run) bestStepNote() string {
	worsened := "loss rose"
	if r.isGRPO() {
		worsened = "reward fell"
	}
	switch {
	case r.exportedBest():
		return fmt.Sprintf(" The held-out %s after step %d of %d, so step %[2]d was exported; "+
			"a step chosen on held-out data looks slightly better there than it is.", worsened, r.BestStep, r.steps())
	case r.lossRose():
		return fmt.Sprintf(" The held-out %s after step %d, but step %d was exported.", worsened, r.BestStep, r.steps())
	}
	return ""
}
