package submit

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/bundle"
	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/inputs"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/ray"
)

// checkImages verifies that the job will find the images that the uploaded rows name.
func checkImages(cfg *config.Config, dir string, files *bundle.Bundle) error {
	for _, name := range inputs.Images(cfg, dir) {
		switch status, found := files.Below(name)[name]; {
		case filepath.IsAbs(name):
			return fmt.Errorf("a row names the image %q by its absolute path, which the cluster does not have; write it relative to the data file", name)
		case !found || status != bundle.Included:
			return fmt.Errorf("the image %q is not in the upload; it must be inside the working directory, and outside --exclude", name)
		}
	}
	return nil
}

// explainLargeImages replaces the error of an upload that is too large because of its images. It returns
// other errors, and nil, as they are.
func explainLargeImages(cfg *config.Config, dir string, err error) error {
	if !errors.Is(err, errTooLarge) {
		return err
	}
	var size int64
	names := inputs.Images(cfg, dir)
	for _, name := range names {
		if info, err := os.Stat(filepath.Join(dir, name)); err == nil {
			size += info.Size()
		}
	}
	if size < ray.MaxPackageSize/2 {
		return err
	}
	return fmt.Errorf("%w, and the rows name %s of %s; copy the folder that their paths start at to where the pods can read it:\n"+
		"S3:      aws s3 sync FOLDER s3://BUCKET/images, then --set data.images.root=s3://BUCKET/images\n"+
		"a claim: kubectl cp FOLDER POD_WITH_THE_CLAIM:/fsx/images, then --set data.images.root=/fsx/images with --volume-claim",
		errTooLarge, text.Count(len(names), "image"), text.Bytes(size))
}
