// Package upload moves the inputs that exceed Ray's limit: from the client to the head's disk, and from there to
// the nodes. The files are concatenated and cut into parts that are named by their SHA-256, so an upload can
// continue with the missing ones. The package knows neither Ray nor Kubernetes.
package upload

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/gofsdp/gofsdp/internal/base/exit"
)

const (
	// MaxBytes is the limit of an upload. Allocated GPUs wait for it.
	MaxBytes = 4 << 30
	// ManifestFile is the manifest's name in a job's working directory.
	ManifestFile = ".gofsdp/parts.json"

	partSize = 4 << 20
	parallel = 4
)

// File is an input.
type File struct {
	Name string // slash-separated, in the job's working directory
	Size int64
	Mode fs.FileMode
	Path string `json:"-"` // on the client
}

// Manifest describes an upload.
type Manifest struct {
	Dir   string // of the parts on the head
	Files []File
	Parts []string
}

// NewManifest reads and hashes the files.
func NewManifest(ctx context.Context, dir string, files []File) (*Manifest, error) {
	m := &Manifest{Dir: dir, Files: files}
	return m, m.eachPart(func(_ int, part []byte) error {
		m.Parts = append(m.Parts, digest(part))
		return ctx.Err()
	})
}

// ReadManifest returns the manifest in the working directory, or nil if the job has none.
func ReadManifest() (m *Manifest, _ error) {
	content, err := os.ReadFile(ManifestFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err == nil {
		err = json.Unmarshal(content, &m)
	}
	return m, err
}

// Size returns the total bytes of files.
func Size(files []File) (size int64) {
	for _, f := range files {
		size += f.Size
	}
	return size
}

func digest(part []byte) string { return fmt.Sprintf("%x", sha256.Sum256(part)) }

var errChanged = exit.User(errors.New("an input changed while it was uploaded; repeat the command when the files are complete"))

// eachPart reads the client's files. visit must not keep the part.
func (m *Manifest) eachPart(visit func(index int, part []byte) error) error {
	part, index := make([]byte, 0, partSize), 0
	add := func(f File) error {
		r, err := os.Open(f.Path)
		if err != nil {
			return exit.User(err)
		}
		defer r.Close()
		for left := f.Size; left > 0; {
			n, err := io.ReadFull(r, part[len(part):min(int64(len(part))+left, partSize)])
			if err != nil {
				return fmt.Errorf("%s: %w: %w", f.Name, err, errChanged)
			}
			part = part[:len(part)+n]
			left = left - int64(n)
			if len(part) == partSize {
				if err := visit(index, part); err != nil {
					return err
				}
				part, index = part[:0], index+1
			}
		}
		return nil
	}
	for _, f := range m.Files {
		if err := add(f); err != nil {
			return err
		}
	}
	if len(part) == 0 {
		return nil
	}
	return visit(index, part)
}
