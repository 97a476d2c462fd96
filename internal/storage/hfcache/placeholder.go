package hfcache

import (
	"bytes"
	"errors"
)

// CheckPlaceholder returns an error if a model file's content is one of the
// stand-ins that a failed clone or download leaves.
func CheckPlaceholder(content []byte) error {
	head := bytes.ToLower(bytes.TrimSpace(content[:min(len(content), 64)]))
	switch {
	case bytes.HasPrefix(head, []byte("version https://git-lfs")):
		return errors.New(`the file is a Git LFS pointer; run "git lfs pull" in the model's directory`)
	case bytes.HasPrefix(head, []byte("<!doctype html")), bytes.HasPrefix(head, []byte("<html")):
		return errors.New("the file is a web page; download it again, from a /resolve/ URL instead of /blob/")
	}
	return nil
}
