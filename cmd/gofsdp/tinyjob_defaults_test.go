package main

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// TestDrawnJobsWithoutOptionalKeys trains each kind of job from a file with only its model, data and objective,
// and from the file that init writes. Both must be the same job.
func TestDrawnJobsWithoutOptionalKeys(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	inGate := []string{"chats on 1", "completions on 2", "dpo on 2", "grpo on 1"}
	bases := newTwinBases(t)
	for _, kind := range jobTable[0].Values {
		for _, ranks := range []string{"1", "2"} {
			name := kind + " on " + ranks
			t.Run(name, func(t *testing.T) {
				if !slices.Contains(inGate, name) {
					testtier.Full(t)
				}
				t.Parallel()
				train := func(madeBy string) *tinyJob {
					r := newTinyJob(t, jobChoice{
						"kind": kind, "family": "qwen3", "tables": "tied", "vocabulary": "spare", "start": "local",
						"made by": madeBy, "scaling.num_workers": ranks,
					}, bases)
					r.train()
					return r
				}
				compareJobs(t, train("file"), train("init"))
			})
		}
	}
}

func compareJobs(t *testing.T, byHand, byInit *tinyJob) {
	got, want := byHand.cfg.Flatten(), byInit.cfg.Flatten()
	for _, key := range config.DerivedKeys() {
		// Only init runs the user's code, which tells it how long the prompts of episodes are, and so what they leave of a short context.
		isEstimate := (key == "data.sequence_length" || key == "train.grpo.max_completion_length") && byHand.is("kind", "tools", "episode")
		isRoom := key == "data.max_sequence_length" && !byHand.supervised() // for a written length to grow into
		task := byInit.record.Task                                          // only init turns it on for free text and pairs
		scoresText := key == "train.task.held_out" && task != nil && (!byHand.supervised() || task.Score.Text != nil)
		if got[key] != want[key] && !isEstimate && !isRoom && !scoresText {
			t.Errorf("%s is %s, and init chose %s", key, got[key], want[key])
		}
	}
	a, b := byHand.record, byInit.record
	if !reflect.DeepEqual(a.Data.Rows, b.Data.Rows) || a.Figures.Steps != b.Figures.Steps {
		t.Errorf("got the rows %v in %v steps, and with init %v in %v", a.Data.Rows, a.Figures.Steps, b.Data.Rows, b.Figures.Steps)
	}
	if byHand.stored() && fmt.Sprint(a.Figures.Loss) != fmt.Sprint(b.Figures.Loss) {
		t.Errorf("the last loss is %v, and with init %v", a.Figures.Loss, b.Figures.Loss)
	}
}
