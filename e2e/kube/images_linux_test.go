package kube

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// images runs the commands of the recipe for images with a small random Qwen3.5. Only the images tell the answers apart.
func (s *suite) images(t *testing.T, flags string) {
	testtier.Full(t) // loraOnGPUs fetches an adapter too, and package submit tests the upload of images
	const home, kinds = "cd ~/scans\n", 4
	base := s.laptop.Path("/root/scans/base")
	check(t, errors.Join(hubmodel.Write(base, 3), hubmodel.AddImageSupport(base)))
	var rows strings.Builder
	for i := range 6 * kinds {
		writeFile(t, s.laptop.Path(fmt.Sprintf("/root/scans/receipts/scans/%d.png", i%kinds)), string(hubmodel.PNG(12, 8, uint64(i%kinds))))
		fmt.Fprintf(&rows, `{"messages": [{"role": "user", "content": "<image>%d?"}, {"role": "assistant", "content": "%d"}], "images": ["scans/%[2]d.png"]}`+"\n", i/kinds, i%kinds)
	}
	writeFile(t, s.laptop.Path("/root/scans/receipts/train.jsonl"), rows.String())
	writeFile(t, s.laptop.Path("/root/scans/receipts/scans/unnamed.png"), "not an input")
	log := s.start(t, home+`gofsdp init scans.yaml --model ./base --data receipts/train.jsonl --lora \
			--set train.steps=150 --set train.lr=0.003 --set train.export_best=false --set train.patience=0
		gofsdp deploy run scans.yaml`+flags).wait(t, 0)
	expect(t, log, `images: 4 distinct images`, `with swapped ones`, `(?m)^adapter: +runs/scans-\S+/adapter$`, `deleted RayJob`)
	if uploaded := s.run(t, "find /volumes/pods -name unnamed.png"); uploaded != "" {
		t.Errorf("an image that no row names was uploaded: %s", uploaded)
	}
	s.run(t, home+`grep -q '<img src="data:image/jpeg' runs/*/report.html`)
	if got := s.run(t, home+`for i in 0 1 2 3; do gofsdp generate runs/*/adapter --chat --temperature 0 --image receipts/scans/$i.png -p '1?' 2>/dev/null; done`); got != "0\n1\n2\n3\n" {
		t.Errorf("the replies are %q", got)
	}
	expect(t, s.start(t, home+"gofsdp deploy eval runs/scans-*/adapter receipts/train.jsonl --task --min-accuracy 0.9 --set data.allow=leaked_rows"+flags).wait(t, 0), `task accuracy`)
}

// largeInputs trains on more than 100 MiB of images, and evaluates an adapter of more than 150 MiB.
func (s *suite) largeInputs(t *testing.T, flags string) {
	testtier.Full(t) // the gate has evaluationWithUploadInParts
	const home, images = "cd ~/large\n", 12
	base := s.laptop.Path("/root/large/base")
	check(t, errors.Join(hubmodel.Write(base, 3), hubmodel.AddImageSupport(base)))
	var rows strings.Builder
	for i := range images {
		writeFile(t, s.laptop.Path(fmt.Sprintf("/root/large/scans/%d.png", i)), string(hubmodel.PNG(3000, 3000, uint64(i))))
		fmt.Fprintf(&rows, `{"messages": [{"role": "user", "content": "<image>?"}, {"role": "assistant", "content": "%d"}], "images": ["scans/%d.png"]}`+"\n", i%2, i)
	}
	writeFile(t, s.laptop.Path("/root/large/scans.jsonl"), rows.String())
	writeFile(t, s.laptop.Path("/root/large/scans.yaml"), "{model: ./base, data: {path: [scans.jsonl], holdout: 0, sequence_length: 128}, train: {steps: 2, batch: 2, baseline: none, lora: {rank: 2}}}")
	expect(t, s.start(t, home+"gofsdp deploy run scans.yaml"+flags).wait(t, 0), `uploading 10\d MiB of inputs`, `images: 12 distinct images`, `deleted RayJob`)
	waitFor(t, "the inputs to be removed", func() bool {
		return s.run(t, "find /volumes/pods -path '*/gofsdp-uploads/*' -o -name 11.png 2>/dev/null || true") == ""
	})

	writeFile(t, s.laptop.Path("/root/large/shape/config.json"), `{"model_type": "qwen2", "vocab_size": 320, "hidden_size": 64, "intermediate_size": 7168,
		"num_hidden_layers": 2, "num_attention_heads": 1, "num_key_value_heads": 1, "max_position_embeddings": 32, "tie_word_embeddings": true}`)
	writeFile(t, s.laptop.Path("/root/large/rows.jsonl"), `{"prompt": "ab", "completion": "c"}`+"\n"+`{"prompt": "xy", "completion": "z"}`)
	writeFile(t, s.laptop.Path("/root/large/wide.yaml"), "{model: ./shape, data: {path: [rows.jsonl], holdout: 0, sequence_length: 8}, train: {steps: 2, batch: 1, baseline: none}, scaling: {device: cpu}, run: {checkpoint: {every: 'off'}}}")
	s.run(t, home+`gofsdp train wide.yaml --set run.name=base --set data.tokenizer=train --set data.vocab_size=257
		gofsdp train wide.yaml --set run.name=wide --set model=runs/base/model --set train.lora.rank=1024 --set train.lora.merge=false
		gofsdp eval runs/wide/adapter rows.jsonl --json --device cpu >local.json`)
	expect(t, s.start(t, home+"gofsdp deploy eval runs/wide/adapter rows.jsonl --json >cluster.json"+flags).wait(t, 0), `uploading 1[6-9]\d MiB of inputs`)
	s.run(t, home+"cat local.json cluster.json; grep -q loss local.json; cmp local.json cluster.json")
}
