package safetensors

import (
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"
)

// Align is the boundary at which the data of a written file begins: a cache
// line, and enough for every vector instruction. Tensors follow each other
// without gaps, as the format demands; those whose sizes are multiples of Align
// keep it.
const Align = 64

// Header returns the bytes that precede the data in a file with these tensors. To write the file, follow it with each
// tensor's bytes in order. metadata may be nil; transformers wants "format": "pt". The error names all invalid entries.
func Header(entries []Entry, metadata map[string]string) ([]byte, error) {
	seen, tensors := map[string]bool{}, make([]placed, len(entries))
	var mistakes []error
	var end int64
	for i, e := range entries {
		bad := func(format string, args ...any) {
			mistakes = append(mistakes, fmt.Errorf("tensor %q: "+format, append([]any{e.Name}, args...)...))
		}
		if seen[e.Name] {
			bad("given twice")
		}
		seen[e.Name] = true
		if e.Name == metadataKey {
			bad("the format reserves this name")
		}
		if !utf8.ValidString(e.Name) {
			bad("the name is not UTF-8")
		}
		if !e.DType.valid() {
			bad("no such dtype: %s", e.DType)
			continue
		}
		size, err := e.Size()
		if err != nil {
			bad("%w", err)
			continue
		}
		begin := end
		// 2^30 leaves room for the header, so that offsets in the file fit too.
		if end += size; end < 0 || end > 1<<63-1-1<<30 {
			bad("the file would be more than 2^63 bytes")
			break
		}
		shape := slices.Clone(e.Shape)
		tensors[i] = placed{Entry: Entry{e.Name, e.DType, shape}, begin: begin, end: end}
	}
	for key, value := range metadata {
		if !utf8.ValidString(key) || !utf8.ValidString(value) {
			mistakes = append(mistakes, fmt.Errorf("metadata %q is not UTF-8", key))
		}
	}
	if len(mistakes) > 0 {
		return nil, errors.Join(mistakes...)
	}
	return formatHeader(tensors, metadata, Align)
}
