package recipe_test

import (
	"encoding/json"
	"image/color"
	"image/png"
	"os"
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestScriptChangesToGRPOAreCarriedOrRefused(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	keys, _ := wantRefusals(t, "changed_rl.py")
	got, err := importScript(t, "python changed_rl.py", keys...)
	must(t, err)
	wantImport(t, got, map[string]string{
		"train.grpo.reward_weights": "[0.1 2 1]", "train.grpo.epsilon": "0.1", "train.grpo.epsilon_high": "0.2",
		"train.grpo.temperature": "0.5", "train.grpo.top_p": "1", "train.grpo.loss_type": "dapo", "train.lr": "0.003",
	}, "loss_type: the script changes it after the trainer has copied it")
	trainFirstStep(t, got) // it reads the image that the script names by a relative path

	rows, err := os.Open("run-rows/train.jsonl")
	must(t, err)
	defer rows.Close()
	var first struct{ Image string }
	must(t, json.NewDecoder(rows).Decode(&first))
	file, err := os.Open(filepath.Join("run-rows/images", first.Image))
	must(t, err)
	defer file.Close()
	picture, err := png.Decode(file)
	must(t, err)
	if pixel := picture.At(0, 0); color.Gray16Model.Convert(pixel) != color.White {
		t.Errorf("a transparent pixel is %v, want white", pixel)
	}
}

func TestScriptChangesToDPOAreCarried(t *testing.T) {
	for _, release := range []string{"0.22", "0.12"} { // GRPO's test has the newest
		t.Run(release, func(t *testing.T) {
			testtier.Full(t)
			enterScripts(t, release)
			got, err := importScript(t, "python changed_dpo.py")
			must(t, err)
			wantImport(t, got, map[string]string{"train.dpo.beta": "0.7"}, "label_smoothing: the script changes it after")
		})
	}
}
