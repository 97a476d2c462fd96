package initconfig

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/progress"
)

func TestMain(m *testing.M) {
	progress.Muted.Store(true)
	m.Run()
}

// The limits that the README of package defaults states.
const (
	minExampleSteps, minTextSteps                              = 30, 20
	minGRPOSteps, targetGRPOSteps                              = 50, 200
	directLength, smallModelLength, thinkingLength, turnLength = 32, 256, 2048, 192
	maxPromptHoldout                                           = 0.1
	maxSamples                                                 = 4

	aliasesKey, answerPatternKey = "train.task.aliases", "train.task.answer_pattern"
)
