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
	expect(t, s.start(t, home+"gofsdp deploy eval runs/scans-*/adapter receipts/train.jsonl --task --min-accuracy 0.9"+flags).wait(t, 0), `task accuracy`)
}
