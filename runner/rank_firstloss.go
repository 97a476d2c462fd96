package runner

import (
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
)

const (
	// randomLossShare is the fraction of a uniform guess's loss that no working model reaches on text.
	randomLossShare = 0.85
	// shortAnswerTokens is the length below which a working model may be that surprised by an answer.
	shortAnswerTokens = 8
)

// firstLossCheck warns if pretrained weights predict the data no better than random ones, which
// means that they are not computed or tokenized as they were trained.
type firstLossCheck struct{ *preparedRank }

func (firstLossCheck) Evaluated(int, train.Evaluation) error { return nil }

func (c firstLossCheck) Step(s record.StepReport) error {
	if s.Step > 1 || c.cfg.Train.Generates() || c.rec.Model.Weights != "loaded" ||
		c.cfg.Data.Random() || c.cfg.Data.Tokenizer == data.TokenizerTrain || c.run.Data.Train.HasPairs() {
		return nil
	}
	if len(c.cfg.Train.NewTokens) > 0 { // the model cannot predict them yet
		return nil
	}
	if warning := firstLossWarning(s, c.run.Model.Config.Vocab); warning != "" {
		c.printf("warning: %s\n", warning)
	}
	return nil
}

// firstLossWarning returns "" if the loss of a first step is that of a working model.
func firstLossWarning(s record.StepReport, vocab int) string {
	uniform := math.Log(float64(vocab))
	if !(s.Loss >= randomLossShare*uniform) {
		return ""
	}
	warning := fmt.Sprintf("the first loss, %.2f, is near or above the %.2f of random weights, although the model is pretrained; check that its weights, config.json and tokenizer belong together, and that gofsdp generate gives sensible text", s.Loss, uniform)
	if s.Targets < shortAnswerTokens*s.Examples {
		warning += " (if it does, the cause is only that the answers are very short)"
	}
	return warning
}
