package inputs

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/config"
)

// SmallUpload is the size below which inputs always fit in Ray's package, beside the binary.
const SmallUpload = 16 << 20

// Size returns the bytes at or below these slash-separated names in dir. Each file counts once.
func Size(dir string, names []string) (size int64) {
	counted := map[string]bool{}
	for _, root := range names {
		_ = fs.WalkDir(os.DirFS(dir), root, func(name string, _ fs.DirEntry, _ error) error { // packaging reports unreadable files
			info, err := os.Stat(filepath.Join(dir, name))
			if err == nil && !info.IsDir() && !counted[name] && !strings.Contains(strings.TrimPrefix(name, root), "/.") {
				size, counted[name] = size+info.Size(), true
			}
			return nil
		})
	}
	return size
}

// LargeUpload returns the size of the config's inputs in the current directory, or 0 if it is below SmallUpload.
func LargeUpload(cfg *config.Config) int64 {
	if size := Size(".", Upload(cfg, ".")); size >= SmallUpload {
		return size
	}
	return 0
}
