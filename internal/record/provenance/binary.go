package provenance

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"sync"

	"github.com/gofsdp/gofsdp/internal/record"
)

// Binary is the SHA-256 of an executable, with the identity of the file that was hashed.
type Binary struct {
	Digest record.Value[string]
	File   string // path, size and modification time; comparable only within one machine
}

// ThisBinary describes the running executable.
var ThisBinary = sync.OnceValue(func() Binary {
	path, err := os.Executable()
	if err != nil {
		return Binary{Digest: record.ValueOf("", err)}
	}
	return Binary{File: fileIdentity(path), Digest: record.ValueOf(hashFile(path))}
})

// BinaryDigest returns the SHA-256 of the running executable. If parent, which is nil or
// from this machine, describes the same file, it is not hashed again.
func BinaryDigest(parent *Binary) record.Value[string] {
	if path, err := os.Executable(); err == nil && parent != nil && parent.File != "" && parent.File == fileIdentity(path) {
		return parent.Digest
	}
	return ThisBinary().Digest
}

// fileIdentity changes when the file is rebuilt. It is empty if the file is inaccessible.
func fileIdentity(path string) string {
	info, err := os.Stat(path)
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%q %d %d", path, info.Size(), info.ModTime().UnixNano())
}

func hashFile(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	h := sha256.New()
	_, err = io.Copy(h, f)
	return fmt.Sprintf("sha256:%x", h.Sum(nil)), err
}
