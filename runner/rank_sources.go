package runner

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
)

// initialLosses is a train.Reporter that keeps the held-out loss of each of data.sources at step 0.
type initialLosses []train.SourceLoss

func (*initialLosses) Step(record.StepReport) error { return nil }

func (l *initialLosses) Evaluated(step int, e train.Evaluation) error {
	if step == 0 && e.Sources != nil {
		*l = e.Sources
	}
	return nil
}

func (r *preparedRank) saveSources(s *savedState) {
	if r.sourcesBefore != nil {
		s.SourcesBefore, _ = json.Marshal(r.sourcesBefore) // its numbers are finite
	}
}

// restoreSources drops losses that were measured on other data.
func (r *preparedRank) restoreSources(m *checkpoint.Manifest, _ tensorReader, _ *train.Resume) {
	if m.DataFingerprint != r.run.Data.Fingerprint || json.Unmarshal(m.SourcesBefore, &r.sourcesBefore) != nil {
		r.sourcesBefore = nil
	}
}

// reportSources records and prints each source's loss with the initial and the exported weights.
func (r *preparedRank) reportSources(_ context.Context, sum train.Summary) error {
	if r.run.Data.HeldOut.Sources() == 0 && len(r.run.Data.Sources()) > 1 {
		r.printLine("note: there is no held-out loss by source, because data.validation replaces the sources' held-out rows")
	}
	if sum.HeldOut.Sources == nil || r.rec.Data.Sources == nil {
		return nil
	}
	after, sources := sum.HeldOut.Sources, slices.Clone(r.rec.Data.Sources)
	// Moving a file to the next source keeps the fingerprint.
	sameRows := slices.EqualFunc(r.sourcesBefore, after, func(a, b train.SourceLoss) bool { return a.Targets == b.Targets })
	for i, s := range after {
		if s.Targets == 0 {
			continue
		}
		sources[i].HeldOutTokens = s.Targets
		sources[i].HeldOutLoss = &s.Loss
		if sameRows {
			sources[i].HeldOutLossBefore = &r.sourcesBefore[i].Loss
		}
	}
	r.rec.Data.Sources = sources
	for _, table := range score.SourceTables(sources, r.run.Data.HeldOut.HasPairs()) {
		table.Print(r.printLine)
	}
	return nil
}
