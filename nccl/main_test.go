//go:build cgo && linux

package nccl_test

import (
	"os"
	"testing"
)

// afterAllTests runs once all tests have passed and returns the exit code. The simulator tests
// replace it with a leak check.
var afterAllTests = func() int { return 0 }

func TestMain(m *testing.M) {
	switch os.Getenv(childModeVariable) {
	case modeUniqueID:
		os.Exit(childUniqueID())
	case modeJoinWithoutGPU:
		os.Exit(joinWithoutGPU())
	}
	code := m.Run()
	if code == 0 {
		code = afterAllTests()
	}
	os.Exit(code)
}
