package submit

import (
	"archive/zip"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/model"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// writeAdapter writes w/tuned, an adapter for w/models/m. $PWD in the base's name is expanded.
func writeAdapter(t *testing.T, base peft.Base) {
	t.Helper()
	source, err := model.Resolve("w/models/m")
	must(t, errors.Join(err, os.RemoveAll("w/tuned")))
	base.Name = os.ExpandEnv(base.Name)
	spec := peft.NewSpec(source.Config, 2, 4, nil)
	x := peft.Export{Spec: spec, Base: base, Tensors: peft.Initialize(spec, 1), Model: hf.Export{Config: source.Config}}
	must(t, atomicfile.WriteNewDir("the adapter", "w/tuned", x.Stream))
}

func TestUploadedAdapterFindsItsBase(t *testing.T) {
	for _, base := range []string{"$PWD/w/models/m", "./models/m", "models/m", "/moved/project/models/m"} {
		for _, inputsOnly := range []bool{false, true} {
			t.Run(base, func(t *testing.T) {
				enterProject(t)
				writeAdapter(t, peft.Base{Name: base})
				r := request(t, "model=tuned")
				if inputsOnly {
					selectInputs(&r)
				}
				_, files, err := r.prepare()
				must(t, err)
				var archive bytes.Buffer
				_, err = files.WriteZip(t.Context(), &archive)
				must(t, errors.Join(err, os.RemoveAll("w")))

				t.Chdir(t.TempDir())
				upload, err := zip.NewReader(bytes.NewReader(archive.Bytes()), int64(archive.Len()))
				must(t, err)
				must(t, os.CopyFS(".", upload))
				source, a, err := peft.Resolve("tuned", "")
				if err != nil || a == nil || !source.HasWeights || !strings.HasSuffix(source.Dir, "models/m") {
					t.Errorf("a node finds the base %+v: %v", source, err)
				}
			})
		}
	}
}

func TestChosenBaseIsUploaded(t *testing.T) {
	enterProject(t)
	writeAdapter(t, peft.Base{Name: "./absent"})
	r := request(t, "model=tuned train.lora.base_model=./models/m")
	selectInputs(&r)
	_, files, err := r.prepare()
	must(t, err)
	if !files.Contains("models/m/model.safetensors") {
		t.Error("the upload lacks the base")
	}
}

func TestCheckRejectsAdapterWithoutBase(t *testing.T) {
	enterProject(t)
	must(t, os.CopyFS("outside", os.DirFS("w/models/m")))
	const field = "tuned/adapter_config.json: base_model_name_or_path"
	for _, c := range []struct{ base, words, want string }{
		{"$PWD/outside", "", field + ": $PWD/outside is not uploaded with the adapter"},
		{"../outside", "", field + ": ../outside is not in the upload"},
		{"./absent", "", field + ": ./absent does not exist"},
		{"", "", field + " is empty"},
		{"$PWD/w/runs/a/model", "", field + ": the upload lacks weights of runs/a/model"},
		{"./models/m", "--exclude=models", field + ": models/m is not in the upload"},
		{"./models/m", "--exclude=models/m/model.safetensors", field + ": the upload lacks weights of models/m"},
		{"./models/m", "--exclude=adapter_model.*", "the upload has no adapter_model.safetensors in tuned"},
		{"./models/m", "train.lora.base_model=./absent", "train.lora.base_model: ./absent does not exist"},
		{"./models/m", "data.sequence_length=8192", "models/m has 4096 positions"},
		{"./models/m", "train.lora.rank=3", "train.lora.rank: 3 differs from 2"},
	} {
		writeAdapter(t, peft.Base{Name: c.base})
		err := request(t, "model=tuned "+c.words).Check()
		wantError(t, err, exit.Usage, os.ExpandEnv(c.want))
		if err != nil && strings.Contains(err.Error(), "\n") {
			t.Errorf("%+v: more than one error:\n%v", c, err)
		}
	}
}

func TestCheckAcceptsAdapterWithRemoteBase(t *testing.T) {
	enterProject(t)
	cached := "hub/models--owner--name/snapshots/" + strings.Repeat("a", 40)
	must(t, os.CopyFS(cached, os.DirFS("w/models/m")))
	must(t, os.CopyFS("volume", os.DirFS("w/models/m")))
	absolute, err := filepath.Abs("w/tuned")
	must(t, err)
	for _, c := range []struct{ model, base, warning string }{
		{"tuned", "owner/name", ""},
		{"tuned", "s3://bucket/base", ""},
		{"tuned", "$PWD/" + cached, ""},
		{absolute, "$PWD/volume", ""},
		{"tuned", "/fsx/base", "/fsx/base is not on this machine"},
	} {
		writeAdapter(t, peft.Base{Name: c.base})
		var got strings.Builder
		r := request(t, "")
		r.Config.Model, r.Warn = c.model, &got
		err := r.Check()
		if err != nil || !strings.Contains(got.String(), c.warning) || strings.Contains(got.String(), "warning:") != (c.warning != "") {
			t.Errorf("%+v: error %v and warnings %q", c, err, &got)
		}
	}
}
