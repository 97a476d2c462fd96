package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/testutil/testvideo"
)

// videoFiles trains on MP4 files, with no PyAV on the client or the nodes. It compares the losses with one rank's.
func (s *suite) videoFiles(t *testing.T) {
	testtier.Full(t) // package submit tests the job's packages and upload
	wheels := requireEnv(t, "GOFSDP_VIDEO_WHEELS")
	testvideo.Need(t)
	for _, node := range append([]*testcluster.Node{s.head, s.client}, s.workers...) {
		if node.Command("python3", "-c", "import av").Run() == nil {
			t.Fatalf("%s has PyAV already", node.Name)
		}
		check(t, os.CopyFS(node.Path("/root/wheels"), os.DirFS(wheels))) // the nodes reach no index
	}
	project := s.client.Path("/root/project")
	check(t, errors.Join(hubmodel.WriteVL(project+"/watcher", "qwen3_vl"), hubmodel.AddImageSupport(project+"/watcher")))
	var clips []testvideo.File
	var rows strings.Builder
	for i := range 12 {
		clip := testvideo.File{Path: fmt.Sprintf("%s/clip-%d.mp4", project, i), Width: 16, Height: 16, Rate: 4}
		for frame := range 8 + i {
			clip.Frames = append(clip.Frames, bytes.Repeat([]byte{byte(20 * i), byte(12 * frame), 90}, 16*16))
		}
		clips = append(clips, clip)
		const row = `{"messages": [{"role": "user", "content": "<video>?"}, {"role": "assistant", "content": "%d"}], "videos": [%q]}` + "\n"
		fmt.Fprintf(&rows, row, i, filepath.Base(clip.Path))
	}
	testvideo.Encode(t, clips...)
	writeFile(t, s.client, "/root/project/clips.jsonl", rows.String())

	job := s.submit(t, "video.yaml", "--env=PIP_NO_INDEX=1", "--env=PIP_FIND_LINKS=/root/wheels")
	job.await(t, "Ray first installs PyAV")
	job.expect(t, 0)

	program, err := filepath.Abs("../../bin/gofsdp")
	check(t, err)
	local := t.TempDir()
	train := exec.Command(program, "train", "video.yaml", "--nodes=1", "--ranks=1",
		"--set=run.storage_path="+local, "--set=run.name=one", "--set=data.cache_dir="+t.TempDir())
	train.Dir = project
	start(t, train).expect(t, 0)
	got, want := losses(t, s.head.Path(runDir(t))), losses(t, local+"/one")
	t.Logf("losses on Ray %v, on one rank %v", got, want)
	if len(got) != 3 || !slices.EqualFunc(got, want, func(a, b float64) bool { return math.Abs(a-b) <= lossTolerance*b }) {
		t.Errorf("want three losses that agree within %g", lossTolerance)
	}
}
