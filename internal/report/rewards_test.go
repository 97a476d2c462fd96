package report

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestPreferenceClaim(t *testing.T) {
	const metrics = `step,loss,tokens_per_second,eval_loss,eval_bits_per_byte,rewards/margins,rewards/accuracies,eval_rewards/margins,eval_rewards/accuracies
1,0.693,100,,,0,0,,
2,0.6,100,,,-0.5,0.75,,
2,,,0.5,1.5,,,0.4,0.7
`
	for _, c := range []struct {
		accuracy      record.Value[float64]
		pairs, leaked int
		want          Status
		evidence      string
	}{
		{record.Known(0.7), 100, 0, shown, "70.0% on 100 held-out pairs (95% interval: 60.4% to 78.1%; chance: 50%), with a mean margin of 0.400"},
		{record.Known(0.7), 10, 0, notShown, "39.7% to 89.2%"},
		{record.Known(0.9), 100, 5, notShown, "Training included 5 of 100 held-out pairs"},
		{record.Value[float64]{}, 100, 0, notTested, "final evaluation"},
	} {
		f := newFixture()
		f.steps = 2
		f.Figures.HeldOutRewardAccuracy = c.accuracy
		f.Figures.HeldOutRewardMargin = record.Known(0.4)
		f.Data.HeldOutDocuments, f.Data.LeakedHeldOutRows = record.Known(int64(c.pairs)), c.leaked
		files := f.files(t)
		files[metricsFile].Data = []byte(metrics)
		r := reportOf(t, files)
		for _, claim := range r.Claims {
			if claim.ID == "learning" && (claim.Status != c.want || !strings.Contains(claim.Evidence, c.evidence)) {
				t.Errorf("got %+v, want %s with %q", claim, c.want, c.evidence)
			}
		}
		page, err := r.html()
		must(t, err)
		wantText(t, string(page)+r.Results[0].Unit, ">rewards/margins<", ">rewards/accuracies<", "nats/pair")
	}
}

func TestPreferenceClaimWithoutReferenceNeedsAGain(t *testing.T) {
	r := &run{config: map[string]string{"train.dpo.loss_type": "simpo"}}
	r.Figures.HeldOutRewardAccuracy = record.Known(0.8)
	r.Data.HeldOutDocuments = record.Known[int64](100)
	for first, want := range map[point]Status{{0, 0.6}: shown, {0, 0.78}: notShown, {5, 0.6}: notTested} {
		r.accuracy.heldOut = series{first, {10, 0.8}}
		if got := r.preferenceClaim(); got.Status != want {
			t.Errorf("after %+v: got %+v, want %s", first, got, want)
		}
	}
}
