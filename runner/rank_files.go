package runner

import (
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/record"
)

// filePartBytes keeps an event far below the limit of a control message.
const filePartBytes = 1 << 20

// filePart is a piece of a file that rank 0 has made for the run directory.
type filePart struct {
	Name        string
	First, Last bool
	Content     []byte
}

// sendFile has the launcher write a file that is not empty.
func (r *rank) sendFile(name string, content []byte) error {
	parts := slices.Collect(slices.Chunk(content, filePartBytes))
	for i, part := range parts {
		if err := r.send(event{File: &filePart{name, i == 0, i == len(parts)-1, part}}); err != nil {
			return err
		}
	}
	return nil
}

// collectFile writes the file once it is complete.
func (c *coordinator) collectFile(part *filePart) {
	if part.First {
		c.partialFile = nil
	}
	c.partialFile = append(c.partialFile, part.Content...)
	if part.Last {
		c.writeFile(filepath.Base(part.Name), c.partialFile)
		c.partialFile = nil
	}
}

// writeFile only warns of a failure, which must not cost the run.
func (c *coordinator) writeFile(name string, content []byte) {
	if err := record.WriteFileAtomic(filepath.Join(c.dir.Path(), name), content, 0o666); err != nil {
		c.warnf("%s was not written: %s", name, oneLine(err))
	}
}
