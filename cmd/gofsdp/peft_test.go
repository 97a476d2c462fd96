package main

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
)

// TestCommandsAgainstPEFT runs the sessions in which transformers and PEFT take part.
func TestCommandsAgainstPEFT(t *testing.T) {
	if os.Getenv("GOFSDP_PYTHON") == "" || os.Getenv("GOFSDP_PEFT") == "" {
		t.Skip("needs transformers and PEFT: run make test-peft")
	}
	runScripts(t, "testdata/peft")
}

func TestVideosAgainstTransformers(t *testing.T) {
	if os.Getenv("GOFSDP_PYTHON") == "" || os.Getenv("GOFSDP_PIXELS") == "" {
		t.Skip("needs transformers: run make test-huggingface")
	}
	runScripts(t, "testdata/transformers")
}

// runPython implements "python SCRIPT ARG...", for the scripts in tools/golden.
func runPython(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 1, "python SCRIPT ARG...")
	script, err := filepath.Abs(filepath.Join("../../tools/golden", args[0]))
	ts.Check(err)
	path := os.Getenv("GOFSDP_PEFT") + ":" + filepath.Join(filepath.Dir(script), "../chat")
	readsImages := slices.Contains([]string{"images.py", "kinds.py", "tower.py", "qwen25vl.py", "parts.py", "videos.py"}, filepath.Base(script))
	if readsImages || strings.HasSuffix(args[len(args)-1], ".png") { // the others must work without Pillow and torchvision
		path += ":" + os.Getenv("GOFSDP_PIXELS")
	}
	ts.Setenv("PYTHONPATH", path)
	ts.Setenv("HF_HUB_DISABLE_TELEMETRY", "1")
	ts.Setenv("HF_HUB_DISABLE_PROGRESS_BARS", "1")
	ts.Check(ts.Exec(os.Getenv("GOFSDP_PYTHON"), append([]string{script}, args[1:]...)...))
}

// wantLoss implements "loss FILE": eval has just printed the number in FILE, to its last digit but one.
func wantLoss(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 1, "loss FILE")
	want, err := strconv.ParseFloat(strings.TrimSpace(ts.ReadFile(args[0])), 64)
	ts.Check(err)
	var got float64
	if _, err := fmt.Sscanf(ts.ReadFile("stdout"), "loss %g", &got); err != nil || math.Abs(got-want) > 1.5e-4 {
		ts.Fatalf("eval printed %q, want the loss %g", ts.ReadFile("stdout"), want)
	}
}
