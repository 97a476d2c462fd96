package kube

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/generalprompts"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// trainedTower trains all weights of a narrow Qwen2.5-VL-7B on eight simulated GPUs, with the config of init --train-vision
// and the layout that auto chooses for the real one on L4s. Its base first learns to stop, which keeps generation short.
func (s *suite) trainedTower(t *testing.T) {
	testtier.Full(t)
	const home, images = "cd ~/tower\n", 4
	dir := s.laptop.Path("/root/tower")
	shape, _ := model.Builtin("qwen2.5-vl-7b")
	check(t, hubmodel.WriteTwin(dir+"/random", shape, 16, slices.Repeat(append(generalprompts.Probes(), generalprompts.Replay()...), 2)))
	var rows []string
	for i := range 32 {
		writeFile(t, fmt.Sprintf("%s/%d.png", dir, i%images), string(hubmodel.PNG(12, 8, uint64(i%images))))
		rows = append(rows, fmt.Sprintf(`{"messages": [{"role": "user", "content": [{"type": "image", "image": "%d.png"}, {"type": "text", "text": "%d?"}]}, `+
			`{"role": "assistant", "content": "%[1]d"}]}`, i%images, i/images))
	}
	writeFile(t, dir+"/held-out.jsonl", strings.Join(rows[:8], "\n"))
	writeFile(t, dir+"/rows.jsonl", strings.Join(rows[8:], "\n"))
	s.run(t, home+`printf '{"messages": [{"role": "user", "content": "%s?"}, {"role": "assistant", "content": "1"}]}\n' {1..60} >base.jsonl
		echo '{model: random, data: {path: [base.jsonl], sequence_length: 64, holdout: 0},
  train: {steps: 20, batch: 1, lr: 0.01, baseline: none, export: bf16}, scaling: {threads: 1}}' >base.yaml
		gofsdp train base.yaml; mv runs/*/model base; rm -r runs random`)
	log := s.start(t, home+`gofsdp init tower.yaml --model ./base --data rows.jsonl --train-vision \
			--set data.validation=held-out.jsonl --set train.steps=3 --set train.lr=0.005
		gofsdp deploy run tower.yaml --name tower --set scaling.device=sim --strategy pipeline \
			--set scaling.sharding.offload=optimizer --set train.micro_batch=1`+simulatedEFA).wait(t, 0)
	expect(t, log, `8 ranks as 1x8 \(pipeline\), each on `, `the vision encoder is trained at a peak learning rate of 0.001\n`, `deleted RayJob`)
	s.awaitNoPods(t, "tower")

	export := strings.TrimSpace(s.run(t, home+"echo runs/*/model"))
	const patches = "visual.patch_embed.proj.weight" // the last to get its gradient
	original := tensorBytes(t, dir+"/base", patches)
	if got := tensorBytes(t, filepath.Join(dir, export), patches); got == original || len(got) != len(original) {
		t.Errorf("%s was not trained, or has another type", patches)
	}
	losses := regexp.MustCompile(`step \d+ +held-out loss (\S+)`).FindAllStringSubmatch(log, -1)
	want, err := strconv.ParseFloat(losses[len(losses)-1][1], 64)
	check(t, err)
	got := lossInTransformers(t, dir, export, "held-out.jsonl")
	t.Logf("held-out loss: %s before training, %g after it, %g in transformers", losses[0][1], want, got)
	if math.Abs(got-want) > 0.01*want { // the GPUs compute in bf16
		t.Error("the export's loss differs from the run's")
	}
}

func tensorBytes(t *testing.T, dir, name string) string {
	files, err := safetensors.OpenDir(dir)
	check(t, err)
	defer files.Close()
	tensor, _ := files.Tensor(name)
	return string(tensor.Data)
}

// lossInTransformers evaluates an export on chats with images. Both paths are relative to dir.
func lossInTransformers(t *testing.T, dir, export, rows string) float64 {
	script, err := filepath.Abs("../../tools/golden/chat/imageloss.py")
	check(t, err)
	python := exec.Command(os.Getenv("GOFSDP_PYTHON"), script, export, rows)
	python.Dir = dir
	python.Env = append(os.Environ(), "HF_HUB_OFFLINE=1", "HF_HUB_DISABLE_TELEMETRY=1", "PYTHONPATH="+os.Getenv("GOFSDP_PIXELS"))
	python.Stderr = t.Output()
	out, err := python.Output()
	check(t, err)
	loss, err := strconv.ParseFloat(strings.TrimSpace(string(out)), 64)
	check(t, err)
	return loss
}
