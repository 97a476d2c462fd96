package rayjob

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func writeSparse(t *testing.T, name string, size int64) {
	check(t, errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(fatalLine), 0o666), os.Truncate(name, size)))
}

// TestUploadSizeAndDisksUseOneList adds large files that the job does not read or that the user excludes.
func TestUploadSizeAndDisksUseOneList(t *testing.T) {
	testtier.Long(t)
	writeAdapter, _ := enterAdapterProject(t)
	writeAdapter("tuned", "./base")
	writeSparse(t, "base/LICENSE", 1)
	writeSparse(t, "set/a.jsonl", 20<<20)
	type outcome struct {
		files, disks string
		bytes        int64
	}
	observe := func(exclude ...string) outcome {
		r := localRequest(t, "model=tuned data.path=set")
		r.Exclude = exclude
		r.localFiles = workload.LocalFiles(r.Config, r.Render, exclude)
		m, err := render(t.Context(), r)
		check(t, err)
		upload, err := bundle.New(submission(m.job, r).Files)
		check(t, err)
		if !maps.Equal(upload.Sizes(), r.localFiles) {
			t.Errorf("the upload has %v, but %v were measured", upload.Sizes(), r.localFiles)
		}
		manifest, err := m.rayJob.MarshalJSON()
		check(t, err)
		return outcome{
			files: strings.Join(slices.Sorted(maps.Keys(upload.Sizes())), " "),
			disks: strings.Join(regexp.MustCompile(`"ephemeral-storage":"\w+"`).FindAllString(string(manifest), -1), " "),
			bytes: workload.UploadBytes(r.localFiles, r.Render),
		}
	}
	want := observe()
	for name := range strings.FieldsSeq("base/LICENSE base/config.json base/model.safetensors tuned/adapter_model.safetensors set/a.jsonl") {
		if !strings.Contains(want.files, name) {
			t.Errorf("%s is not among %s", name, want.files)
		}
	}
	for name := range strings.FieldsSeq(`base/onnx/model.onnx base/consolidated.safetensors base/pytorch_model.bin
		tuned/checkpoint-500/adapter_model.safetensors tuned/optimizer.pt set/raw.tar set/old/b.jsonl`) {
		writeSparse(t, name, 40<<30)
	}
	if got := observe("set/old"); got != want || want.bytes < 20<<20 {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := observe(); got.bytes != want.bytes+40<<30 || got.disks == want.disks {
		t.Errorf("without --exclude: got %+v", got)
	}
}
