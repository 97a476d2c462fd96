package train

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// Package recipe compares this loss with LLaMA-Factory's and TRL's.
func TestExampleMeansDoNotDependOnPackingOrRanks(t *testing.T) {
	testtier.Long(t)
	w := sharingWork(t)
	w.Train.MicroBatch, w.Train.Batch = 1, 1
	w.Train.Batch = open(t, w).Data.Train.Packs()
	perToken, _ := chatGradient(t, w, 1, 1)

	w.Train.LossMean = "examples"
	loss, gradient := chatGradient(t, w, 1, 1)
	if math.Abs(loss/perToken-1) < 1e-4 {
		t.Errorf("the loss %g is the mean over tokens", loss)
	}
	w.Data.SharePrefixes = true // which the setting overrides
	w.Train.Batch, w.Train.MaxExamplesPerStep = 24, 24
	checkChatGradients(t, w, loss, gradient)
}
