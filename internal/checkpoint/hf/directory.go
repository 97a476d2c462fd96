package hf

import (
	"io"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
)

// WriteHuggingFace writes the files of [StreamHuggingFace] to a new directory,
// whose parent must exist.
//
// The directory appears atomically: the files are written and synced in a hidden
// sibling directory, which is then renamed. A killed process can leave that one
// behind; it is safe to delete.
func WriteHuggingFace(dir string, x Export) error {
	return atomicfile.WriteNewDir("the model", dir, func(create func(string) (io.WriteCloser, error)) error {
		return StreamHuggingFace(create, x)
	})
}
