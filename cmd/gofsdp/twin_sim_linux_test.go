//go:build sim && cgo

package main

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestTwinsFinishOnSimulatedGPUs(t *testing.T) {
	testtier.Full(t)
	runTwins(t, "testdata/twins/sim.jsonl", "sim")
}
