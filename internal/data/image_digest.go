package data

import (
	"crypto/sha256"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

// imageDigest is what an ImageTable needs of a file, whatever its settings.
type imageDigest struct {
	hash          [sha256.Size]byte
	width, height int
}

func digestImage(content []byte) (d imageDigest, err error) {
	d.hash = sha256.Sum256(content)
	d.width, d.height, err = pixels.Size(content)
	return d, err
}

// fileDigests maps a path to its fileDigest. A command opens its data up to five times, to derive settings and to
// find its cache, and would hash every photo each time. An image that changes unnoticed fails in imageFile.read.
var fileDigests sync.Map

type fileDigest struct {
	imageDigest
	info fs.FileInfo
}

// timestampResolution is that of the coarsest file systems. A newer file may change again and keep its time.
const timestampResolution = 2 * time.Second

// digestImageFile reads an image file, unless this process has done so since it last changed.
func digestImageFile(path string) (imageDigest, error) {
	info, err := os.Stat(path)
	if err != nil {
		return imageDigest{}, err
	}
	if value, ok := fileDigests.Load(path); ok {
		known := value.(fileDigest)
		if os.SameFile(known.info, info) && known.info.Size() == info.Size() && known.info.ModTime().Equal(info.ModTime()) {
			return known.imageDigest, nil
		}
	}
	settled := time.Since(info.ModTime()) > timestampResolution
	content, err := pixels.ReadFile(path)
	if err != nil {
		return imageDigest{}, err
	}
	digest, err := digestImage(content)
	if err == nil && settled {
		fileDigests.Store(path, fileDigest{digest, info})
	}
	return digest, err
}
