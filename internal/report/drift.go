package report

import (
	"fmt"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/train/drift"
)

// driftSection shows how the replies to general prompts changed. It supports no claim, because the change may be wanted.
type driftSection struct {
	Figures, Thinking, Replay string
	Prompt, Base, Tuned       string // the most changed reply
	Remedies                  []string
}

// DriftSection returns nil if the run did not try to measure its drift.
func (r *Report) DriftSection() *driftSection {
	d := r.Drift
	if d == nil && r.DriftSkipped != "" {
		return &driftSection{Figures: "not measured: " + r.DriftSkipped}
	} else if d == nil {
		return nil
	}
	s := &driftSection{
		Figures: drift.Describe(*d), Thinking: drift.DescribeThinking(*d),
		Prompt: d.MostChanged.Prompt, Base: drift.Quote(d.MostChanged.Base), Tuned: drift.Quote(d.MostChanged.Tuned),
	}
	_, s.Remedies = drift.SplitWarning(d.Warning)
	if n := r.run.Data.ReplayExamples; n > 0 {
		own, _ := r.run.Data.Documents.Get()
		s.Replay = fmt.Sprintf("%.3g%% of the examples were the base's replies to %d other prompts",
			100*float64(n)/float64(own+int64(n)), r.run.Data.ReplayPrompts)
	}
	return s
}

// forgettingCaveats returns the warnings of replay and drift.
func (r *run) forgettingCaveats() (caveats []string) {
	if warning := r.Data.ReplayWarning; warning != "" {
		caveats = append(caveats, text.InlineRemedies(warning)+".")
	}
	if r.Drift == nil || r.Drift.Warning == "" {
		return caveats
	}
	finding, remedies := drift.SplitWarning(r.Drift.Warning)
	if len(remedies) > 0 {
		finding += `; unless you want that, see "Replies to general prompts"`
	}
	return append(caveats, "After training, "+finding+".")
}

func (s *driftSection) print(p *printer) {
	p.heading("Replies to general prompts")
	p.item("Drift", s.Figures)
	p.item("Thinking", s.Thinking)
	p.item("Replay", s.Replay)
	for _, remedy := range s.Remedies {
		p.item("Remedy", remedy)
	}
	if s.Prompt == "" {
		return
	}
	p.wrappedTable([]string{"Most changed", "Base", "Tuned"}, [][]string{{s.Prompt, s.Base, s.Tuned}})
}
