// Package samplelimit holds the limits on the length and the time of train.sample, which a
// run enforces and the planner prices.
package samplelimit

const (
	// Rule describes Seconds to the user.
	Rule = "a tenth of the training time or one minute, whichever is more"
	// LongReplyTokens bounds how far a long expected reply raises train.sample.tokens.
	LongReplyTokens = 256
	// baseShare is less than half, so that the tuned replies can reach the base replies' length
	// even if training was somewhat faster than predicted.
	baseShare = 0.45
)

// ReplyTokens returns the longest reply to a held-out prompt. configured is train.sample.tokens.
func ReplyTokens(configured, expected int) int {
	return max(configured, min(2*expected, LongReplyTokens))
}

// Seconds returns the time that all samples of a run may take.
func Seconds(trainingSeconds float64) float64 { return max(trainingSeconds/10, 60) }

// Shares divides Seconds among the rounds of generation.
type Shares struct {
	Base, Tuned float64 // train.sample.held_out, before and after training
	Prompts     float64 // all of train.sample.prompts
}

// Split returns the shares of a run with these numbers of held-out and configured prompts.
func Split(trainingSeconds float64, heldOut, prompts int) (s Shares) {
	total := Seconds(trainingSeconds)
	if heldOut == 0 {
		return Shares{Prompts: total}
	}
	if prompts > 0 {
		s.Prompts = total / 3
	}
	s.Base = baseShare * (total - s.Prompts)
	s.Tuned = total - s.Prompts - s.Base
	return s
}
