package submit

import (
	"fmt"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
)

// checkImages verifies that the job will find the images and videos that the uploaded rows name.
func checkImages(images []string, files *bundle.Bundle) error {
	for _, name := range images {
		medium := "image"
		if videofile.HasExtension(name) {
			medium = "video"
		}
		switch status, found := files.Below(name)[name]; {
		case filepath.IsAbs(name):
			return fmt.Errorf("a row names the %s %q by its absolute path, which the cluster does not have; write it relative to the data file", medium, name)
		case filepath.IsLocal(name) && bundle.IsHidden(name) && !found:
			return fmt.Errorf("a row names the hidden %s %q, which is not uploaded; rename it, or give its folder as data.images.root", medium, name)
		case status == bundle.Hidden:
			return fmt.Errorf("the %s %q is a link to a hidden path; to upload it, pass --include %s", medium, name, text.ShellJoin(name))
		case !found || status != bundle.Included:
			return fmt.Errorf("the %s %q is not in the upload; it must be inside the working directory, and outside --exclude", medium, name)
		}
	}
	return nil
}
