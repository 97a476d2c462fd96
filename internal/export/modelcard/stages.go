package modelcard

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/verdict"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/losswatch"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

var datasetLinkPattern = "\\[`(" + idPattern + ")`\\]\\(" + regexp.QuoteMeta(hubURL) + "datasets/" + idPattern + `\)`

// The lines of a card that a later card repeats. Text that a user has added is left behind.
var (
	stageHeading = lazyregexp.New(`^## (Stage \d+|Data)$`)
	settingRow   = lazyregexp.New("^\\| `([\\w.]+)` \\| `(\\w[\\w.+ -]*)` \\|$")
	resultLine   = lazyregexp.New(`^(These are the weights of step|- It ended with step|- Held-out|- Task accuracy|- Task score:|- Warning:|- Verdict:|- This stage resumed) [\w .,:;%()+-]*$`)
	datasetLink  = lazyregexp.New(datasetLinkPattern)
	dataLine     = lazyregexp.New("^Trained on ([\\w .,:;'`()-]|" + datasetLinkPattern + ")*$")
)

// ReadStages returns the training that gofsdp's cards record for a model, or for an adapter on it.
// Either directory may be empty.
func ReadStages(modelDir, adapterDir string) []record.Stage {
	for _, dir := range []string{adapterDir, modelDir} { // an adapter's card includes the stages of its base
		if dir == "" {
			continue
		}
		if t, ok := ReadTraining(dir); ok {
			return t.stages()
		}
	}
	return nil
}

// LastStage returns the stage that Describe was called for.
func (t Training) LastStage() record.Stage {
	all := t.stages()
	return all[len(all)-1]
}

func (t Training) stages() (all []record.Stage) {
	for line := range strings.SplitSeq(t.sections, "\n") {
		if stageHeading.MatchString(line) {
			all = append(all, record.Stage{Settings: map[string]string{}})
		}
		if all == nil {
			continue
		}
		switch s, row := &all[len(all)-1], settingRow.FindStringSubmatch(line); {
		case row != nil && slices.Contains(shownSettings, row[1]):
			s.Settings[row[1]] = row[2]
		case resultLine.MatchString(line):
			s.Results = append(s.Results, strings.Replace(line, "These are the weights of", "- It ended with", 1))
		case s.Data == "" && dataLine.MatchString(line):
			s.Data = line
			for _, link := range datasetLink.FindAllStringSubmatch(line, -1) {
				s.Datasets = append(s.Datasets, link[1])
			}
		}
	}
	return all
}

// describeEarlier returns a section for each stage, and collects their Hub datasets.
func (t *Training) describeEarlier(stages []record.Stage) (out string) {
	for i, s := range stages {
		out += fmt.Sprintf("\n## Stage %d\n\n%s\n\n%s\n%s\n", i+1, s.Data, formatSettings(s.Settings), strings.Join(s.Results, "\n"))
		for _, id := range s.Datasets {
			if !slices.Contains(t.datasets, id) {
				t.datasets = append(t.datasets, id)
			}
		}
	}
	if out != "" {
		out += fmt.Sprintf("\nThe sections below describe stage %d, the last.\n", len(stages)+1)
	}
	return out
}

// resumedStep returns the step after which a run's last stage took over a schedule, or 0.
func resumedStep(r *record.Run) int {
	if len(r.EarlierStages) == 0 {
		return 0
	}
	return r.EarlierStages[len(r.EarlierStages)-1].ResumedStep
}

// caveats returns list items on what the settings and the held-out loss do not show.
func caveats(r *record.Run) (out string) {
	if step := resumedStep(r); step > 0 {
		out += fmt.Sprintf("- This stage resumed the previous one after step %d, so the weights had %s with its data and settings.\n", step, text.Count(max(r.ExportedStep-step, 0), "step"))
	}
	for _, i := range r.Instabilities {
		if i.Kind == losswatch.NotFinite {
			out += "- Warning: " + losswatch.Describe(i) + ".\n"
		}
	}
	return out
}

const ruinPrefix = "- Warning: the weights are probably damaged, because "

// verdictLine returns the last item of the results. It is "" for a first stage that has no score to judge.
func verdictLine(r *record.Run) string {
	switch v := verdict.Of(r); {
	case v.Kind == verdict.Ruined:
		return ruinPrefix + v.Reason + ".\n"
	case r.Outcome.State == "" || r.Outcome.State == record.Running || v.Kind == verdict.Unknown && !v.Leaked && r.EarlierStages == nil:
		return ""
	default:
		return fmt.Sprintf("- Verdict: %s.\n", v)
	}
}

// RuinWarning returns a clause if the verdict on the last of a model's stages was that it is ruined, and otherwise "".
func RuinWarning(stages []record.Stage) string {
	if len(stages) == 0 {
		return ""
	}
	for _, line := range stages[len(stages)-1].Results {
		if reason, found := strings.CutPrefix(line, ruinPrefix); found {
			return "the model's weights are probably damaged, because " + strings.TrimSuffix(reason, ".")
		}
	}
	return ""
}

// RuinWarningIn is RuinWarning for the card among the files of an export.
func RuinWarningIn(files map[string][]byte) string {
	return RuinWarning(Training{sections: string(files[hfcache.CardFile])}.stages())
}
