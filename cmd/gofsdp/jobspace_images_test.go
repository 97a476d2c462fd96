package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/gofsdp/gofsdp/internal/preflight/bundle/bundletest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// TestImageJobsFitEightL4s expects init's configs to start without any remedy, and their twins to finish.
func TestImageJobsFitEightL4s(t *testing.T) {
	testtier.Full(t)
	t.Parallel()
	site := newManualSite(t)
	bases := newTwinBases(t)
	mustSucceed(t, os.WriteFile(site.binary, bundletest.Program{}.Bytes(), 0o666))
	for n, c := range []struct {
		model, weights string
		trainVision    bool
	}{
		{"Qwen2.5-VL-7B-Instruct", "all", false},
		{"Qwen2.5-VL-7B-Instruct", "lora", false},
		{"Qwen2.5-VL-32B-Instruct", "lora", false},
		{"Qwen2.5-VL-7B-Instruct", "all", true},
		{"Qwen2.5-VL-7B-Instruct", "lora", true},
		{"Qwen3.5-9B", "all", true},
		{"Qwen3.5-9B", "lora", true},
	} {
		t.Run(fmt.Sprintf("%s-%s-tower=%t", c.model, c.weights, c.trainVision), func(t *testing.T) {
			job := drawnJob{
				model: "Qwen/" + c.model, start: "hub", weights: c.weights, kind: "images", gpus: 8, trainVision: c.trainVision,
				rows: 2000, writer: rowWriter{rand.New(rand.NewPCG(1, 1)), 40, 0.5},
			}
			user := jobUser{manualReader: manualReader{site, t, t.TempDir()}, job: job, namespace: fmt.Sprint("job-", n)}
			user.writeInputs()
			if c.weights == "all" { // its checkpoints exceed the head's disk
				user.runFlags = append(user.runFlags, "--volume-claim", "results")
			}
			if obstacle := user.try(); obstacle != "" {
				t.Fatal(obstacle)
			}
			twin := newTwin(t, job, user.config(), user.plan)
			line, err := json.Marshal(twin)
			mustSucceed(t, err)
			t.Logf("twin: %s", line)
			if trainsAll := twin.Base == ""; trainsAll != (c.weights == "all") {
				t.Fatalf("init did not choose %s", c.weights)
			}
			twin.run(t, bases, "cpu")
		})
	}
}
