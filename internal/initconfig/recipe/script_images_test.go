package recipe_test

import (
	"encoding/json"
	"errors"
	"math"
	"os"
	"os/exec"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestScriptImagesMatchTheProcessor(t *testing.T) {
	testtier.Full(t)
	recorder := enterScripts(t, "latest")
	cfg, err := importScript(t, "python image_forms.py")
	must(t, err)
	run(t, exec.CommandContext(t.Context(), "python", recorder, "step.json", "image_forms.py"))
	var want struct{ Loss, Norm float64 }
	content, err := os.ReadFile("step.json")
	must(t, errors.Join(err, json.Unmarshal(content, &want)))
	got, _ := trainFirstStep(t, cfg)
	if !(math.Abs(got.Loss/want.Loss-1) < 1e-5 && math.Abs(got.Norm/want.Norm-1) < 1e-4) {
		t.Errorf("got the loss %.6f and the norm %.6f; the trainer has %+v", got.Loss, got.Norm, want)
	}
}

func TestScriptWithAdaptersOnPartOfTheEncoder(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	got, err := importScript(t, "python images.py --lora")
	must(t, err)
	wantImport(t, got, map[string]string{
		"train.lora.targets": "[q_proj]", "train.vision.train": "true",
		"train.freeze": "[visual.blocks.*.attn visual.blocks.*.mlp.linear_fc2 visual.deepstack_merger_list.0.linear_fc2 visual.merger.linear_fc2]",
	})
	trainFirstStep(t, got)
}
