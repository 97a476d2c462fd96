package submit

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/inputs"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/ray"
)

// explainLargeModel replaces the error of an upload that is too large because of an inference job's
// model or base. It returns other errors, and nil, as they are.
func explainLargeModel(cfg *config.Config, err error) error {
	if !errors.Is(err, errTooLarge) || !cfg.Train.Infers() {
		return err
	}
	for _, in := range inputs.List(cfg, ".") {
		size := weightBytes(in.Path)
		if in.Kind != inputs.Model && in.Kind != inputs.Base || !filepath.IsLocal(in.Path) || size < ray.MaxPackageSize/2 {
			continue
		}
		// The whole run directory tells the job how the model was trained.
		dir, name, flag := path.Clean(in.Path), path.Base(in.Path), ""
		copied, model := name, name
		if in.Kind == inputs.Base {
			flag = "--base "
		} else if inputs.RunFiles(cfg, ".") != nil && path.Dir(dir) != "." {
			dir = path.Dir(dir)
			copied, model = path.Base(dir), path.Join(path.Base(dir), name)
		}
		return fmt.Errorf("%w, and %s has %s of weights; put it where the pods can read it:\nS3:      %s, then name %ss3://BUCKET/%s\na claim: %s, then name %s/fsx/%[6]s with --volume-claim\nthe Hub: %[9]s, then name %[5]sOWNER/NAME with --hf-token-secret",
			errTooLarge, in.Path, text.Bytes(size),
			text.ShellJoin("aws", "s3", "sync", "--exclude", checkpoints, dir, "s3://BUCKET/"+copied), flag, model,
			text.ShellJoin("kubectl", "cp", dir, "POD_WITH_THE_CLAIM:/fsx/"+copied), flag,
			text.ShellJoin("hf", "upload", "--private", "OWNER/NAME", in.Path))
	}
	return err
}

func weightBytes(dir string) (size int64) {
	names, _ := fs.Glob(os.DirFS(dir), "*.safetensors")
	for _, name := range names {
		if info, err := os.Stat(filepath.Join(dir, name)); err == nil {
			size += info.Size()
		}
	}
	return size
}
