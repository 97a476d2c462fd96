package submit

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/ray"
)

func writeImageRow(t *testing.T, name, question, image string) {
	writeFile(t, "w/"+name, fmt.Appendf(nil, `{"messages": [{"role": "user", "content": %q}, {"role": "assistant", "content": "A"}], "image": %q}`, question, image))
}

func TestUploadHasTheImagesThatRowsName(t *testing.T) {
	enterProject(t)
	for _, name := range []string{"set/a.png", "set/b.png", "set/unused.png", "images/b.png"} {
		writeFile(t, "w/"+name, nil)
	}
	writeImageRow(t, "set/tag.jsonl", "<image>", "a.png")
	writeImageRow(t, "set/plain.jsonl", "Q", "b.png")
	for words, want := range map[string]string{
		"data.path=set/tag.jsonl":                                "set/a.png",
		"data.path=set/plain.jsonl":                              "",
		"data.path=set/*.jsonl data.images.column=image":         "set/a.png set/b.png",
		"data.path=set data.images.column=image":                 "set/a.png set/b.png set/unused.png",
		"train.task.path=set/tag.jsonl":                          "set/a.png",
		"data.path=set/tag.jsonl data.images.root=images":        "images/a.png",
		"data.path=s3://bucket/a.jsonl data.images.root=images":  "images/a.png images/b.png",
		"data.path=set/tag.jsonl data.images.root=/fsx/images":   "",
		"data.path=set/tag.jsonl data.images.root=s3://bucket/a": "",
	} {
		r := request(t, words)
		selectInputs(&r)
		_, files, err := r.prepare()
		if err != nil {
			t.Fatalf("%s: %v", words, err)
		}
		got := slices.DeleteFunc(slices.Sorted(maps.Keys(files.Below("."))), func(name string) bool { return filepath.Ext(name) != ".png" })
		if strings.Join(got, " ") != want {
			t.Errorf("%s uploads %q, want %q", words, got, want)
		}
	}
}

func TestUploadHasOnlyHiddenFilesThatTheConfigNames(t *testing.T) {
	enterProject(t)
	for _, name := range []string{".set/a.png", ".set/.key", ".pictures/a.png", ".ssh/id_ed25519", "set/.token.jsonl"} {
		writeFile(t, "w/"+name, nil)
	}
	writeImageRow(t, ".set/rows.jsonl", "<image>", "a.png")
	writeImageRow(t, "set/rows.jsonl", "Q", "a.png")
	writeImageRow(t, "key.jsonl", "<image>", ".ssh/id_ed25519")
	for _, selection := range []func(*Request){func(*Request) {}, selectInputs} {
		for words, want := range map[string]string{
			"data.path=set":              "",
			"data.path=set/*":            "",
			"data.path=set/.token.jsonl": "set/.token.jsonl",
			"data.path=.set":             ".set/a.png .set/rows.jsonl",
			"data.path=.set/rows.jsonl data.images.root=.pictures": ".pictures/a.png .set/rows.jsonl",
		} {
			r := request(t, words)
			selection(&r)
			var log strings.Builder
			r.Warn = &log
			_, files, err := r.prepare()
			if err != nil {
				t.Fatalf("%s: %v", words, err)
			}
			got := slices.DeleteFunc(slices.Sorted(maps.Keys(files.Sizes())), func(name string) bool { return !bundle.IsHidden(name) })
			if strings.Join(got, " ") != want || words == "data.path=set" && !strings.Contains(log.String(), "set/.token.jsonl") {
				t.Errorf("%s uploads %q, want %q; the log is %q", words, got, want, &log)
			}
		}
		r := request(t, "data.path=key.jsonl")
		selection(&r)
		wantError(t, r.Check(), exit.Usage, `a row names the hidden image ".ssh/id_ed25519"`)
	}
}

func TestCheckExplainsImagesThatCannotBeUploaded(t *testing.T) {
	enterProject(t)
	writeImageRow(t, "rows.jsonl", "<image>", "images/a.png")
	wantError(t, request(t, "--exclude=images").Check(), exit.Usage, `the image "images/a.png" is not in the upload`)

	err := request(t, "").explainLargeInputs(inputs.Files{"images/a.png": ray.MaxPackageSize}, errTooLarge, errTooLarge, "")
	if !strings.Contains(err.Error(), " w s3://BUCKET\nThen add --set data.images.root=s3://BUCKET\n") {
		t.Errorf("got %v", err)
	}

	absolute, _ := filepath.Abs("w/images/a.png")
	writeImageRow(t, "rows.jsonl", "<image>", absolute)
	wantError(t, request(t, "").Check(), exit.Usage, "by its absolute path")
}

func TestCheckRejectsTrainedTowerWithoutImagesOrTower(t *testing.T) {
	enterProject(t)
	const settings = "train.vision.train=true model=owner/uncached"
	writeImageRow(t, "rows.jsonl", "Q", "images/a.png")
	wantError(t, request(t, settings).Check(), exit.Usage, "no training row has an image")
	if err := request(t, settings+" data.path=[rows.jsonl,s3://bucket/more.jsonl]").Check(); err != nil {
		t.Errorf("with rows that only the cluster reads: %v", err)
	}
	writeImageRow(t, "rows.jsonl", "<image>", "images/a.png")
	if err := request(t, settings).Check(); err != nil {
		t.Error(err)
	}
	wantError(t, request(t, settings+" model=tiny").Check(), exit.Usage, "tiny has no vision encoder")
}
