package runner

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/eval/verdict"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/losswatch"
	"github.com/gofsdp/gofsdp/internal/train"
)

// stabilityCheck reports an exploding loss or collapsing chosen answers as they happen. Every rank
// runs it on the same losses, so any of them can supply a checkpoint's state.
type stabilityCheck struct {
	*preparedRank
	console *train.Console
}

func (r *preparedRank) newStabilityCheck(console *train.Console) train.Reporter {
	if r.cfg.Train.UsesRewards() { // its loss says nothing about the model
		return r.newRewardCheck(console)
	}
	set := r.run.Data.Train
	r.losses.Vocab = r.run.Model.Config.Vocab
	r.losses.DPO = set.HasPairs()
	r.losses.NoReference = set.HasPairs() && !r.cfg.Train.HasReferencePass()
	r.losses.Text = set.IsPlainText()
	r.losses.Replay = r.cfg.Data.Replay > 0
	return stabilityCheck{r, console}
}

func (c stabilityCheck) Step(s record.StepReport) error {
	if s.Targets > 0 && c.losses.Train(c.sample(s.Step-1, s.Loss, cmp.Or(s.Examples, c.run.Work.Train.Batch), s.Rewards)) {
		return c.announce()
	}
	return nil
}

func (c stabilityCheck) Evaluated(step int, e train.Evaluation) error {
	if c.losses.HeldOut(c.sample(step, e.Loss, c.run.Data.HeldOut.Documents(), e.Rewards)) {
		return c.announce()
	}
	return nil
}

func (c stabilityCheck) sample(step int, loss float64, examples int, r record.PairRewards) losswatch.Sample {
	s := losswatch.Sample{Step: step, Loss: loss, Examples: examples}
	if r.Pairs > 0 {
		s.Loss, s.Accuracy = -r.ChosenLogProb/r.ChosenTokens, r.Accuracy
	}
	if r.Pairs > 0 && c.cfg.Train.HasReferencePass() {
		s.Reference = (r.Chosen/c.cfg.Train.DPO.Beta - r.ChosenLogProb) / r.ChosenTokens
	}
	return s
}

func (c stabilityCheck) announce() error {
	c.rec.Instabilities = slices.Clone(c.losses.Found)
	c.outErr = cmp.Or(c.outErr, c.console.End())
	if last := c.losses.Found[len(c.losses.Found)-1]; last.RecoveredStep > 0 {
		c.printf("note: training recovered after step %d\n", last.RecoveredStep)
	} else {
		c.printf("warning: %s%s\n", losswatch.Describe(last), text.Remedies(losswatch.Advice(last)...))
	}
	return c.send(event{Record: &c.rec})
}

func (r *preparedRank) saveStability(s *savedState) {
	s.Stability = r.losses
	s.Stability.Found = slices.Clone(r.losses.Found)
}

func (r *preparedRank) restoreStability(m *checkpoint.Manifest, _ tensorReader, _ *train.Resume) {
	r.losses, r.rec.Instabilities = m.Stability, m.Stability.Found
	r.losses.Found = slices.Clone(r.losses.Found)
	if r.spec.Resume.hasOtherData(r.run) {
		r.losses.NewData()
	}
}

// recordLosses gives the verdict what only the run knows of its losses.
func (r *preparedRank) recordLosses() {
	l := record.LossCheck{PairAccuracyBefore: r.losses.StartAccuracy}
	if r.cfg.Train.Supervised() {
		l = record.LossCheck{Before: r.losses.Start, Spike: r.losses.Spike(), ClassEntropy: r.run.Data.ClassEntropy()}
		l.AnswerTokens, l.Guessed = r.run.ShortAnswers()
	}
	r.rec.Losses = l
}

// checkVerdict fails the run on rank 0 if its export is ruined. The files are kept. It is collective.
func (r *preparedRank) checkVerdict(sum train.Summary) error {
	if err := r.env.Barrier(); err != nil || r.start.Rank != 0 { // the error must not abort a peer's last collective
		return err
	}
	sum.Figures(&r.rec, 0, 0)
	r.recordLosses()
	v := verdict.Of(&r.rec)
	if v.Kind != verdict.Ruined {
		return nil
	}
	return exit.WithCause(fmt.Errorf("the exported weights are probably damaged, because %s%s", v.Reason, text.Remedies(v.Next...)), exit.CauseUnstable)
}

// isNotFinite reports whether a gradient or the held-out loss ended training, as they do on all ranks at once.
func isNotFinite(err error) bool {
	return err != nil && exit.Cause(exit.Failure, err) == exit.CauseNotFinite
}

// salvageBest prepares the export of a run that diverged. It is collective, and ignores a stop
// request, because the best step may be in no checkpoint.
func (r *preparedRank) salvageBest(ctx context.Context, sum train.Summary) (train.Summary, error) {
	r.rec.Instabilities = append(slices.Clone(r.losses.Found), record.Instability{Kind: losswatch.NotFinite, Step: sum.Steps})
	if sum.Best == 0 {
		return sum, nil
	}
	r.timePhase(progress.Evaluation)
	if err := r.env.Barrier(); err != nil { // a peer's last save must not count against the next collective
		return sum, err
	}
	return r.run.RestoreBest(context.WithoutCancel(ctx), sum, r.printLine)
}
