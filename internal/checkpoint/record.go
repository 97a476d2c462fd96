package checkpoint

import (
	"maps"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Describe copies what a model card needs from the record of the checkpoint's run. It keeps the counts
// of rows that m has, which are those of its own step.
func (m *Manifest) Describe(r *record.Run) {
	data := r.Data
	if m.Data != nil {
		data.Rows = m.Data.Rows
	}
	data.Sources = nil // their names are not redacted
	data.Serving = redact.Value(data.Serving)
	m.Data, m.EarlierStages = &data, r.EarlierStages
}

// Record returns what the manifest alone says of its run, as if that had exported this step.
func (m *Manifest) Record() *record.Run {
	r := &record.Run{
		ExportedStep: m.Step, Resumable: !m.Final, DatasetRevisions: map[string]string{},
		EarlierStages: m.EarlierStages, Instabilities: m.Stability.Found, GRPO: m.GRPO,
	}
	if m.Examples > 0 {
		r.Figures.Examples = record.Known(m.Examples)
	}
	if m.Origin != nil {
		r.Model = m.Origin.Model
	}
	if m.Data != nil {
		r.Data = *m.Data
	}
	for key, commit := range m.Settings {
		if name, ok := strings.CutPrefix(key, "hf://datasets/"); ok {
			r.DatasetRevisions[name] = commit
		}
	}
	if loss, ok := m.Metrics["eval_loss"]; ok && m.GRPO.Rewards != nil {
		r.Figures.HeldOutReward = record.Known(0 - loss) // never -0
	} else if ok {
		r.Figures.HeldOutLoss = record.Known(loss)
	}
	return r
}

// CardSettings returns the settings that were in effect.
func (m *Manifest) CardSettings() map[string]string {
	settings := map[string]string{}
	maps.Copy(settings, m.Settings)
	maps.Copy(settings, m.DerivedSettings)
	return settings
}
