package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/bundle/bundletest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// TestQwen25VLJobsFitEightL4s expects init's configs to start without any remedy, and their twins to finish.
func TestQwen25VLJobsFitEightL4s(t *testing.T) {
	testtier.Full(t)
	t.Parallel()
	site := newManualSite(t)
	bases := newTwinBases(t)
	mustSucceed(t, os.WriteFile(site.binary, bundletest.Program{}.Bytes(), 0o666))
	for n, c := range []struct{ size, weights string }{{"7B", "all"}, {"7B", "lora"}, {"32B", "lora"}} {
		t.Run(c.size+"-"+c.weights, func(t *testing.T) {
			job := drawnJob{
				model: "Qwen/Qwen2.5-VL-" + c.size + "-Instruct", start: "hub", weights: c.weights, kind: "images", gpus: 8,
				rows: 2000, writer: rowWriter{rand.New(rand.NewPCG(1, 1)), 40, 0.5},
			}
			user := jobUser{manualReader: manualReader{site, t, t.TempDir()}, job: job, namespace: fmt.Sprint("job-", n)}
			user.writeInputs()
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
